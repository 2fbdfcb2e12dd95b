//! Tests of user-submitted jobs: scheduling terms, preemption and history.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::UNIX_EPOCH;

use riftmesh::orders::{Order, OrderId};
use riftmesh_base::{BlobHash, Millis, Seed};
use riftmesh_learning::net::weights::NetShape;
use riftmesh_learning::train::untrained;
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::reply::Reply;
use serde_json::Value;

use crate::join::ManualCluster;

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Runs a command against the first voter, asserts success and returns its stdout.
fn order(cluster: &ManualCluster, args: &[&str]) -> String {
    let output = cluster.voters[0].riftmesh(args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    stdout(&output).trim().to_owned()
}

/// Runs a command, asserts exit code 1 and returns its stderr.
fn refused(cluster: &ManualCluster, args: &[&str]) -> String {
    let output = cluster.voters[0].riftmesh(args);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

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

fn submit<'a>(terms: &[&'a str]) -> Vec<&'a str> {
    let words = ["job", "submit", "--configuration", "hex8_2p"];
    [&words, terms].concat()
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
    let name = BlobHash::of(bytes).to_string();
    let shard = cluster.worker.dir.join("data/blobs").join(&name[..2]);
    let path = shard.join(name);
    std::fs::write(&path, bytes).unwrap();
    let file = File::open(&path).unwrap();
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
    let id = id.to_string();
    let typed = ["lock", "acquire", "gate", "--by", "ana", "--for", "10m"];
    let again = order(cluster, &[&typed[..], &["--repeat", &id]].concat());
    assert_eq!(again, token.to_string());
    let taken = refused(cluster, &typed);
    assert!(taken.contains("is held by ana"), "{taken}");
    let other = refused(cluster, &["job", "cancel", "j1", "--repeat", &id]);
    assert!(other.contains("belongs to another order"), "{other}");
    let reject = [
        "model", "reject", "latest", "--reason", "worse", "--repeat", &id,
    ];
    let moved = refused(cluster, &reject);
    assert!(moved.contains("name it by its hash"), "{moved}");
}

/// Exporting `model` from any voter yields exactly the files in `net`, and never overwrites existing files.
fn check_model_export(cluster: &ManualCluster, model: &str, net: &str) {
    let home = tempfile::tempdir().unwrap();
    let read = |folder: &Path| {
        ["manifest", "weights"].map(|file| std::fs::read(folder.join(file)).unwrap())
    };
    for (voter, wanted) in cluster.voters.iter().zip([model, "latest", "1"]) {
        let out = home.path().join(&voter.name);
        let export = ["model", "export", wanted, "--out", out.to_str().unwrap()];
        let given = voter.riftmesh(&export);
        assert!(given.status.success(), "{given:?}");
        assert!(read(&out) == read(Path::new(net)), "{export:?}");
        let again = voter.riftmesh(&export);
        let stderr = String::from_utf8_lossy(&again.stderr);
        assert!(stderr.contains("is not overwritten"), "{again:?}");
    }
    let out = home.path().join("none");
    let none = refused(
        cluster,
        &[
            "model",
            "export",
            "champion",
            "--out",
            out.to_str().unwrap(),
        ],
    );
    assert!(none.contains("no model is the champion yet"), "{none}");
    assert!(!out.exists());
}

/// Importing a local network creates one candidate however often it is repeated, and the other voters fetch copies. No
/// worker is running yet.
fn check_model_import(cluster: &ManualCluster) {
    let work_dir = tempfile::tempdir().unwrap();
    let network = |configuration: &str| {
        let folder = work_dir.path().join(configuration);
        std::fs::create_dir(&folder).unwrap();
        let made = untrained(
            configuration.parse().unwrap(),
            NetShape::Tiny,
            Seed(5),
            "a desk",
        );
        let written = made.write(&folder.join("manifest"), &folder.join("weights"));
        written.unwrap();
        folder.to_str().unwrap().to_owned()
    };
    let net = network("hex8_2p");
    let import = ["model", "import", &net];
    let entered = order(cluster, &import);
    assert!(entered.contains("is a candidate for hex8_2p"), "{entered}");
    let again = order(cluster, &import);
    assert!(again.contains("knows"), "{again}");
    let model = entered.split(' ').next().unwrap();
    check_model_export(cluster, model, &net);
    let manifest = Path::new(&net).join("manifest");
    let text = std::fs::read_to_string(&manifest).unwrap();
    std::fs::write(&manifest, format!("\u{feff}{text}")).unwrap();
    assert_eq!(order(cluster, &import), again);
    cluster.wait("all voters have it", || {
        let known = cluster.ask(&format!("/v1/models/{model}"))?;
        (known["entry"]["holders"].as_array()?.len() == cluster.voters.len()).then_some(())
    });
    order(cluster, &["model", "reject", model, "--reason", "a test"]);

    let foreign = refused(cluster, &["model", "import", &network("square8_2p")]);
    assert!(foreign.contains("does not learn square8_2p"), "{foreign}");
    std::fs::write(work_dir.path().join("hex8_2p/weights"), "no weights").unwrap();
    let damaged = refused(cluster, &import);
    assert!(damaged.contains("is damaged or incomplete"), "{damaged}");
}

/// An urgent job preempts the long job in the only slot, which later resumes from its checkpoint. Finished jobs appear
/// in the history, and the checkpoint is garbage collected.
#[test]
fn preempted_job_resumes_from_checkpoint() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let token = cluster.token(&["--expires", "1h"]);
    order(&cluster, &["config", "set", "blobs.keep-unnamed", "3s"]);
    check_order_deduplication(&cluster);
    check_model_import(&cluster);
    let huge = refused(&cluster, &["config", "set", "learning.shape", "huge"]);
    assert!(huge.contains("expected tiny"), "{huge}");
    cluster
        .worker
        .start(&seeds, &["--join", token.as_str(), "--slots", "1"]);
    let long = submit(&["--payload", SELFPLAY, "--priority", "200", "--gives-way"]);
    // A new cluster raises its feature level automatically.
    cluster.wait("a level that supports preemption", || {
        cluster.voters[0]
            .riftmesh(&long)
            .status
            .success()
            .then_some(())
    });
    cluster.wait("the level of this build", || {
        let raised = cluster.voters[0].riftmesh(&["cluster", "upgrade"]);
        let stderr = String::from_utf8_lossy(&raised.stderr);
        stderr.contains("knows levels up to").then_some(())
    });
    let twice = submit(&["--payload", SELFPLAY, "--key", "same", "--after", "j1"]);
    let wrong = refused(
        &cluster,
        &submit(&["--payload", SELFPLAY, "--after", "j9999"]),
    );
    assert!(wrong.contains("j9999"), "{wrong}");
    assert_eq!(
        order(&cluster, &twice),
        order(&cluster, &twice),
        "one key, one job"
    );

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

    let urgent = order(
        &cluster,
        &submit(&["--payload", MATCH, "--priority", "255"]),
    );
    let watched = order(&cluster, &["job", "watch", &urgent]);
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
    let unknown = refused(&cluster, &["job", "cancel", "j999999", &long]);
    assert!(unknown.contains("j999999"), "{unknown}");
    cluster.wait("the long job is cancelled", || {
        (state(&cluster, &long) == "cancelled").then_some(())
    });
    let note = job(&cluster, &long)["note"].to_string();
    assert!(note.contains("cancelled at "), "{note}");
    cluster.wait("its checkpoint is deleted", || {
        saves.is_disjoint(&blobs(&cluster)).then_some(())
    });
    let one = order(&cluster, &["job", "history", &urgent]);
    assert!(one.contains("done"), "{one}");
    let page = |from: &[&str]| {
        let words = ["job", "history", "--limit", "1", "--json"];
        let text = order(&cluster, &[&words, from].concat());
        serde_json::from_str::<Value>(&text).unwrap()["answer"].clone()
    };
    let first = page(&[]);
    let second = page(&["--from", first["next"].as_str().unwrap()]);
    assert_ne!(first["jobs"][0]["id"], second["jobs"][0]["id"]);
    let nowhere = refused(&cluster, &["job", "history", "j999999"]);
    assert!(nowhere.contains("no job j999999"), "{nowhere}");

    cluster.voters[0].kill();
    let data = cluster.voters[0].dir.join("data");
    let inspected = Command::new(env!("CARGO_BIN_EXE_riftmesh"))
        .args(["inspect", "archive"])
        .arg(data)
        .output()
        .unwrap();
    assert!(inspected.status.success(), "{inspected:?}");
    let archive = stdout(&inspected);
    assert!(archive.contains("no job has left the state"), "{archive}");
}
