//! An old state never passes for the present: after a restore, with an empty disk, and while a voter is silent.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use riftmesh_base::JobId;
use serde_json::{Value, json};

use crate::command::{Shell, assert_has, stderr};
use crate::join::ManualCluster;
use crate::machine::{Machine, TRUSTED, wait};

fn submit(voter: &Machine) -> JobId {
    wait("a task is submitted", &[voter], || {
        let task = json!({"task": "words"});
        let submitted = voter.client().post::<Value>("/v1/tasks", &task).ok()?;
        submitted.answer["id"].as_str()?.parse().ok()
    })
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

#[test]
fn no_restore_of_a_snapshot_repeats_a_job_id() {
    let mut voter = Machine::founder("");
    let (address, data) = (voter.address(), voter.dir.join("data"));
    let [snapshot, key] = ["saved", "bob.key"].map(|name| voter.folder.join(name));
    submit(&voter);
    let mut create = voter.command("key create --scope read --name bob");
    create.stdout(std::fs::File::create(&key).unwrap());
    assert!(create.status().unwrap().success());
    voter.run("snapshot save saved");
    assert_eq!(
        [&data, &snapshot, &key].map(|it| mode(it)),
        [0o700, 0o600, 0o600]
    );
    let mut newest = submit(&voter);
    for _ in 0..2 {
        voter.kill();
        std::fs::remove_dir_all(&data).unwrap();
        let restore = voter.run(&format!(
            "snapshot restore --listen {address} --dir v/data saved"
        ));
        let is_listed = |line: &str| line.starts_with("  read key") && line.ends_with("bob");
        assert!(restore.lines().any(is_listed), "{restore}");
        voter.start(&address, TRUSTED);
        let next = submit(&voter);
        assert!(next > newest, "{next} after {newest}");
        newest = next;
    }
}

#[test]
fn a_founder_with_an_empty_disk_founds_no_second_cluster() {
    let mut cluster = ManualCluster::start();
    cluster.wait("all voters know each other", || {
        (cluster.ask("/v1/quorum")?["failure_tolerance"] == 1).then_some(())
    });
    let founder = &mut cluster.voters[0];
    founder.kill();
    std::fs::remove_dir_all(founder.dir.join("data")).unwrap();
    // The second start is that of a supervisor, while the other voters happen to be down.
    for _ in 0..2 {
        let refusal = cluster.voters[0].refused("", "--found lab");
        assert!(refusal.contains("a cluster exists already"), "{refusal}");
        cluster.voters.iter_mut().for_each(Machine::kill);
    }
}

#[test]
fn a_silent_voter_does_not_count_as_one_that_may_fail() {
    let cluster = ManualCluster::start_with("--pause-tolerance 30s");
    let quorum_with = |voter: &Machine, tolerance: u64| {
        cluster.wait("the voters that may fail", || {
            let quorum = voter.ask("/v1/status")?["quorum"].take();
            (quorum["failure_tolerance"] == tolerance).then_some(quorum)
        })
    };
    for voter in &cluster.voters {
        quorum_with(voter, 1);
    }
    cluster.voters[2].freeze();
    for voter in &cluster.voters[..2] {
        let quorum = quorum_with(voter, 0);
        let mut voters = quorum["voters"].as_array().unwrap().iter();
        assert!(voters.all(|it| it["up"] == true), "gossip knew: {quorum}");
    }
}

#[test]
fn a_snapshot_without_a_quorum_must_be_asked_for() {
    let mut cluster = ManualCluster::start();
    cluster.voters[1..].iter_mut().for_each(Machine::kill);
    assert_has(&stderr(&cluster.output("snapshot save saved")), "--stale");
    assert!(!cluster.voters[0].folder.join("saved").exists());
    cluster.run("snapshot save saved --stale");
}
