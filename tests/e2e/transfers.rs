//! Games on their way between nodes and clients: at a rate limit, through other nodes, and while a holder is away.

use std::fs;
use std::path::{Path, PathBuf};

use riftmesh_base::JobId;
use riftmesh_learning::games::segment::Segment;
use serde_json::{Value, json};

use crate::clients::{lone_voter, run, run_with};
use crate::command::{Folder, assert_has};
use crate::games::write_segment;
use crate::machine::{Machine, wait};

/// Starts a voter and a worker that only trains, and writes four files of one game each into `a` and into `b`.
fn start() -> [Machine; 2] {
    let folder = Folder::new();
    let voter = lone_voter(&folder, &[]);
    let worker = voter.add_worker("w", "--slots 1 --kinds train");
    run(
        &voter,
        "selfplay square8_2p --games 1 --simulations 2 --out played",
        0,
    );
    let mut played = files(&folder.join("played"));
    played.retain(|path| path.extension().is_some_and(|kind| kind == "segment"));
    let mut segment = Segment::read(&played[0]).unwrap();
    for (job, name) in (1..).zip(["a", "b"].repeat(4)) {
        segment.header.job = JobId(job);
        write_segment(&segment, &folder.join(&format!("{name}/{job}")));
    }
    wait("the worker", &[&voter, &worker], || {
        (voter.ask("/v1/queue")?["sessions"] == 1).then_some(())
    });
    [voter, worker]
}

/// Returns the files below a folder.
fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| files(&entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn blobs(node: &Machine) -> Vec<PathBuf> {
    files(&node.dir.join("data/blobs"))
}

#[test]
fn commands_of_many_requests_wait_at_a_rate_limit() {
    let [voter, _worker] = start();
    let key = run(&voter, "key create --scope admin --rate 3/s", 0);
    let key = [("RIFTMESH_KEY", key.lines().next().unwrap())];
    assert_has(&run_with(&voter, &key, "data push a b", 0), "8 games added");
    assert_has(
        &run_with(&voter, &key, "data pull square8_2p --out pulled", 0),
        "8 games",
    );
    let key = run(&voter, "key create --scope read --rate 1/s", 0);
    let key = [("RIFTMESH_KEY", key.lines().next().unwrap())];
    run_with(&voter, &key, "events tail --since 1h --count 1", 0);
    let key = run(&voter, "key create --scope read --rate 1/d", 0);
    let key = [("RIFTMESH_KEY", key.lines().next().unwrap())];
    run_with(&voter, &key, "leader", 0);
    assert_has(
        &run_with(&voter, &key, "status --wait quorum --timeout 1s", 3),
        "gave up after",
    );
}

fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes[40] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_node_keeps_no_games_that_it_only_reads_and_missing_ones_are_named() {
    let [voter, worker] = start();
    run(&voter, "data push a b", 0);
    let whole = run(&worker, "data pull square8_2p --out whole", 0);
    assert!(
        whole.starts_with("8 games") && !whole.contains("warning"),
        "{whole}"
    );
    wait("an empty store", &[&worker], || {
        blobs(&worker).is_empty().then_some(())
    });

    let diagnosis = run(&worker, "diagnose --out diagnosis.tar.gz", 0);
    assert_has(&diagnosis, "through w, for at most 25 s");
    assert_has(&diagnosis, "warning: a worker");

    let file = blobs(&voter).remove(0);
    flip_a_bit(&file);
    let lost = run(&worker, "data pull square8_2p --out lost", 1);
    assert_has(&lost, "left out 1 of the cluster's 8 games");
    assert_has(&lost, "could not be downloaded");

    fs::remove_file(file).unwrap();
    // Only a sweep notices a file that was deleted within seconds of its arrival.
    run(&voter, "config set blobs.keep-unnamed 4s", 0);
    wait("the report of the loss", &[&voter], || {
        (voter.ask("/v1/data/square8_2p")?.as_array()?.len() == 7).then_some(())
    });
    let part = run(&voter, "data pull square8_2p --out part --json", 1);
    assert_has(&part, "left out 1 of the cluster's 8 games");
    assert_has(&part, r#""unavailable""#);
}

#[test]
fn a_listed_window_waits_while_most_of_it_is_unavailable() {
    let [voter, worker] = start();
    run(&voter, "data push a b", 0);
    // The voter would notice files that are missing, and leave them out of the window.
    let files = blobs(&voter);
    files[..5].iter().for_each(|file| flip_a_bit(file));
    let payload = json!({
        "do": "train", "seed": 1, "shape": "tiny", "parent": null, "steps": 1, "batch": 8, "rows": 0,
        "segments": [], "list": {"last": 8, "rows": 1_000_000},
    });
    run(
        &voter,
        &format!("job submit --configuration square8_2p --payload {payload}"),
        0,
    );
    wait("a failed download", &[&worker], || {
        worker.log().find("are unavailable")
    });
    files[..5].iter().for_each(|file| flip_a_bit(file));
    wait("a model", &[&voter, &worker], || {
        voter.ask("/v1/models")?.as_array()?.first().map(drop)
    });
    run(&voter, "model export latest:square8_2p --out net", 0);
    let manifest: Value =
        serde_json::from_slice(&fs::read(voter.folder.join("net/manifest")).unwrap()).unwrap();
    assert_eq!(manifest["data"]["games"], 8);
}
