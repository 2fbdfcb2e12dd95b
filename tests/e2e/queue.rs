//! Tests of user-submitted jobs: scheduling terms, preemption and history.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use riftmesh::orders::{Order, OrderId};
use riftmesh_base::{BlobHash, Millis};
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::reply::Reply;
use serde_json::Value;

use crate::command::{Shell, assert_has, stderr};
use crate::join::ManualCluster;
use crate::serve::server::write_network;

fn job(cluster: &ManualCluster, id: &str) -> Value {
    cluster.ask(&format!("/v1/jobs/{id}")).unwrap_or_default()
}

/// Returns the name of a job's state, without the details of a lease.
fn state(cluster: &ManualCluster, id: &str) -> String {
    let job = job(cluster, id);
    let held = job["state"].get("leased").map(|_| "leased");
    let named = held.or_else(|| job["state"].as_str());
    named.unwrap_or_default().to_owned()
}

fn progress(cluster: &ManualCluster, id: &str) -> Option<u64> {
    let job = job(cluster, id);
    let held = job["state"].get("leased").is_some();
    job["progress"][0].as_u64().filter(|done| held && *done > 0)
}

const SELFPLAY: &str = r#"{"do":"selfplay","beginner":"heuristic","seed":7,"games":4000,"simulations":16,"shape":"tiny"}"#;
const MATCH: &str = r#"{"do":"evaluate","seed":7,"shape":"tiny","candidate":"heuristic","opponent":"random","games":4}"#;

fn submit(payload: &str, terms: &str) -> String {
    format!("job submit --configuration hex8_2p --payload {payload} {terms}")
}

fn blobs(cluster: &ManualCluster) -> BTreeSet<PathBuf> {
    let files = |dir: PathBuf| {
        std::fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let shards = files(cluster.worker.dir.join("data/blobs"));
    shards.flat_map(files).collect()
}

/// Writes an unreferenced blob with an old modification time into the worker's store.
fn write_old_blob(cluster: &ManualCluster, bytes: &[u8]) -> PathBuf {
    let path = cluster.worker.blob(BlobHash::of(bytes));
    std::fs::write(&path, bytes).unwrap();
    let file = std::fs::File::open(&path).unwrap();
    file.set_modified(UNIX_EPOCH).unwrap();
    path
}

/// An order sent through the client and repeated with its id on the command line, at another node, is deduplicated.
fn check_order_deduplication(cluster: &ManualCluster) {
    let acquire = Order::Lock(LockVerb::Acquire {
        name: "gate".to_owned(),
        owner: "ana".to_owned(),
        ttl: Millis::from_secs(600),
    });
    let id = OrderId::new(4_711, &acquire);
    let given = cluster.voters[1].client().order(id, &acquire).unwrap();
    let Reply::Locked { token, .. } = given.answer.reply else {
        panic!("{given:?}");
    };
    let typed = "lock acquire gate --by ana --for 10m";
    let again = cluster.run(&format!("{typed} --repeat {id}"));
    assert_eq!(again, token.to_string());
    cluster.refuses(typed, 1, "is held by ana");
    let other = format!("job cancel j1 --repeat {id}");
    cluster.refuses(&other, 1, "belongs to another order");
    let reject = format!("model reject latest --reason worse --repeat {id}");
    cluster.refuses(&reject, 1, "name it by its hash");
}

/// Exporting `model` from any voter yields exactly the files in `net`, and never overwrites existing files.
fn check_model_export(cluster: &ManualCluster, model: &str, net: &str) {
    let home = tempfile::tempdir().unwrap();
    let read = |folder: &Path| {
        ["manifest", "weights"].map(|file| std::fs::read(folder.join(file)).unwrap())
    };
    for (voter, wanted) in cluster.voters.iter().zip([model, "latest", "1"]) {
        let out = home.path().join(&voter.name);
        let export = format!("model export {wanted} --out {}", out.display());
        voter.run(&export);
        assert!(read(&out) == read(Path::new(net)), "{export}");
        assert_has(&stderr(&voter.output(&export)), "is not overwritten");
    }
    let none = "model export champion --out none";
    cluster.refuses(none, 1, "no model is the champion yet");
    assert!(!cluster.voters[0].folder.join("none").exists());
}

/// Importing a local network creates one candidate however often it is repeated, and the other voters fetch copies. No
/// worker is running yet.
fn check_model_import(cluster: &ManualCluster) {
    let work_dir = tempfile::tempdir().unwrap();
    let network = |configuration| write_network(work_dir.path(), configuration);
    let net = network("hex8_2p");
    let import = format!("model import {net}");
    let entered = cluster.run(&import);
    assert!(entered.contains("is a candidate for hex8_2p"), "{entered}");
    let again = cluster.run(&import);
    assert!(again.contains("knows"), "{again}");
    let model = entered.split(' ').next().unwrap();
    check_model_export(cluster, model, &net);
    let manifest = Path::new(&net).join("manifest");
    let text = std::fs::read_to_string(&manifest).unwrap();
    std::fs::write(&manifest, format!("\u{feff}{text}")).unwrap();
    assert_eq!(cluster.run(&import), again);
    cluster.wait("all voters have it", || {
        let known = cluster.ask(&format!("/v1/models/{model}"))?;
        (known["entry"]["holders"].as_array()?.len() == cluster.voters.len()).then_some(())
    });
    cluster.run(&format!("model reject {model} --reason test"));

    let foreign = format!("model import {}", network("square8_2p"));
    cluster.refuses(&foreign, 1, "does not learn square8_2p");
    std::fs::write(work_dir.path().join("hex8_2p/weights"), "no weights").unwrap();
    cluster.refuses(&import, 1, "is damaged or incomplete");
}

/// An urgent job preempts the long job in the only slot, which later resumes from its checkpoint. Finished jobs appear
/// in the history, and the checkpoint is garbage collected.
#[test]
fn preempted_job_resumes_from_checkpoint() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let token = cluster.token("--expires 1h");
    cluster.run("config set blobs.keep-unnamed 3s");
    check_order_deduplication(&cluster);
    check_model_import(&cluster);
    cluster.refuses("config set learning.shape huge", 1, "expected tiny");
    cluster
        .worker
        .start(&seeds, &format!("--join {token} --slots 1"));
    cluster.voters[0].until_success(&submit(SELFPLAY, "--priority 200 --gives-way"));
    cluster.voters[0].wait_for_newest_level();
    let twice = submit(SELFPLAY, "--key same --after j1");
    cluster.refuses(&submit(SELFPLAY, "--after j9999"), 1, "j9999");
    assert_eq!(cluster.run(&twice), cluster.run(&twice), "one key, one job");

    let too_long = cluster.voters[0]
        .client()
        .get::<Value>("/v1/jobs?limit=1001");
    let too_long = too_long.unwrap_err().to_string();
    assert!(too_long.contains("at most 1000 jobs"), "{too_long}");
    let longs = cluster.ask("/v1/jobs?kind=selfplay&limit=1000").unwrap();
    let is_long = |job: &&Value| job["spec"]["priority"] == 200;
    let long = longs.as_array().unwrap().iter().find(is_long).unwrap();
    let long = long["id"].as_str().unwrap().to_owned();
    cluster.wait("the long job has made games", || progress(&cluster, &long));
    // Self-play jobs of the learning loop may have run first. Their segments are never collected.
    let kept = blobs(&cluster);

    let urgent = cluster.run(&submit(MATCH, "--priority 255"));
    let watched = cluster.run(&format!("job watch {urgent}"));
    assert!(watched.contains("evaluate done"), "{watched}");
    let goes_on = format!("resuming the job from a checkpoint job={long} from=");
    let saved: u64 = cluster.wait("the long job resumes", || {
        let log = cluster.worker.log();
        let line = log.lines().rfind(|line| line.contains(&goes_on))?;
        line.rsplit(' ').next()?.parse().ok()
    });
    assert!(saved > 0, "it had made games");
    let done = cluster.wait("the long job makes more games", || {
        progress(&cluster, &long)
    });
    assert!(done >= saved, "{done} of at least {saved}");
    assert_eq!(job(&cluster, &long)["failures"], 0);

    let saves = &blobs(&cluster) - &kept;
    assert!(!saves.is_empty(), "the checkpoint is a blob");
    let stray = write_old_blob(&cluster, b"nothing names this");
    cluster.wait("the unreferenced blob is deleted", || {
        (!stray.exists()).then_some(())
    });
    assert!(
        saves.is_subset(&blobs(&cluster)),
        "a checkpoint stays while its job may need it"
    );

    // An error for one job does not stop the other from being cancelled.
    cluster.refuses(&format!("job cancel j999999 {long}"), 1, "j999999");
    cluster.wait("the long job is cancelled", || {
        (state(&cluster, &long) == "cancelled").then_some(())
    });
    let note = job(&cluster, &long)["note"].to_string();
    assert!(note.contains("cancelled at "), "{note}");
    cluster.wait("its checkpoint is deleted", || {
        saves.is_disjoint(&blobs(&cluster)).then_some(())
    });
    let one = cluster.run(&format!("job history {urgent}"));
    assert!(one.contains("done"), "{one}");
    let page = |from: &str| cluster.json(&format!("job history --limit 1 {from}"))["answer"].take();
    let first = page("");
    let second = page(&format!("--from {}", first["next"].as_str().unwrap()));
    assert_ne!(first["jobs"][0]["id"], second["jobs"][0]["id"]);
    cluster.refuses("job history j999999", 1, "no job j999999");

    cluster.voters[0].kill();
    let archive = cluster.run("inspect archive v0/data");
    assert!(archive.contains("no job has left the state"), "{archive}");
}
