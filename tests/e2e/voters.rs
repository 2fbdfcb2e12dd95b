//! Tests of adding, removing, replacing and recovering voters from the command line.

use std::process::Output;

use riftmesh::answers::ReadMode;
use serde_json::Value;

use crate::MINUTE;
use crate::cluster::Cluster;
use crate::join::ManualCluster;

/// Returns `Some` if `name` is the leader, and otherwise requests a transfer to it. Callers poll this, because
/// leadership can move again on an overloaded machine.
fn leads(cluster: &Cluster, name: &str) -> Option<()> {
    let (leader, _) = cluster.leader()?;
    if leader != name {
        cluster.riftmesh(&["raft", "transfer-leader", name]);
    }
    (leader == name).then_some(())
}

/// Adds a fourth voter, removes the leader and saves a snapshot. Then inspects and force-recovers a stopped node's
/// directory, and restores the snapshot into a new one.
#[test]
fn voters_are_added_removed_and_recovered() {
    let mut cluster = Cluster::new();
    cluster.start();
    // Remove the node that the client tries first.
    let leader = "v1".to_owned();
    cluster.wait(MINUTE, "v1 leads", || leads(&cluster, &leader));
    // Only the leader knows the lag, so a follower has to ask it.
    cluster.wait(MINUTE, "a follower reports each voter's lag", || {
        let quorum = cluster.ask_voter("v2", "/v1/quorum")?.answer;
        let mut voters = quorum["voters"].as_array()?.iter();
        voters.all(|voter| voter["lag"].is_u64()).then_some(())
    });
    cluster.add_voter();
    cluster.wait(MINUTE, "the new node is in the mesh", || {
        let members = cluster.ask("/v1/members")?;
        let found = |member: &Value| member["name"] == "v4" && member["state"] == "up";
        members.as_array()?.iter().any(found).then_some(())
    });
    let refused = cluster.riftmesh(&["raft", "add-voter", "w1"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(stderr_of(&refused).contains("--role voter"), "{refused:?}");

    assert_success(&cluster.riftmesh(&["raft", "add-voter", "v4"]));
    cluster.wait(MINUTE, "four voters", || {
        (voters(&cluster).len() == 4).then_some(())
    });
    cluster.wait(MINUTE, "the voter to remove leads", || {
        leads(&cluster, &leader)
    });
    assert_success(&cluster.riftmesh(&["raft", "remove-voter", &leader]));
    // The removed voter now forwards queries to the remaining voters.
    let response = cluster.wait(MINUTE, "the removed voter forwards queries", || {
        let response = cluster.ask_voter(&leader, "/v1/leader")?;
        (response.mode == ReadMode::Linearizable).then_some(response)
    });
    assert_ne!(response.name, leader, "{response:?}");
    cluster.wait(MINUTE, "a leader among those that stay", || {
        cluster.leader().filter(|(name, _)| *name != leader)
    });
    cluster.wait(MINUTE, "three voters without it", || {
        let voters = voters(&cluster);
        (voters.len() == 3 && !voters.contains(&leader)).then_some(())
    });
    cluster.wait(MINUTE, "the new voter leads", || leads(&cluster, "v4"));

    let file = cluster.data().with_file_name("backup.snapshot");
    let file = file.to_str().unwrap();
    assert_success(&cluster.riftmesh(&["snapshot", "save", file]));
    let again = cluster.riftmesh(&["snapshot", "save", file]);
    assert_eq!(again.status.code(), Some(1), "a backup is not overwritten");
    assert_success(&cluster.riftmesh(&["snapshot", "inspect", file]));

    // Snapshots are per voter, and the directory that is inspected below needs one.
    let own = cluster.added_address();
    assert_success(&cluster.riftmesh(&["raft", "snapshot", "--addr", &own]));
    let directory = cluster.data().join("nodes/v4");
    let directory = directory.to_str().unwrap();
    let running = cluster.riftmesh(&["inspect", "log", directory]);
    assert_eq!(running.status.code(), Some(1), "{running:?}");
    cluster.kill_everything();
    for what in ["log", "state", "snapshot"] {
        assert_success(&cluster.riftmesh(&["inspect", what, directory]));
    }
    let recover = ["recover", directory, "--peers", "127.0.0.1:1", "--json"];
    let shown = cluster.riftmesh(&recover);
    assert_eq!(
        shown.status.code(),
        Some(1),
        "without --yes it is only shown"
    );
    let shown: Value = serde_json::from_slice(&shown.stdout).unwrap();
    assert_eq!(shown["holdings"]["epoch"], 0);
    assert_eq!(shown["holdings"]["voters"].as_object().unwrap().len(), 3);
    let done = assert_success(&cluster.riftmesh(&[&recover[..], &["--yes"]].concat()));
    let done: Value = serde_json::from_str(&done).unwrap();
    assert!(done["holdings"]["epoch"].as_u64() > Some(0), "{done}");
    assert_eq!(done["holdings"]["voters"].as_object().unwrap().len(), 1);

    let fresh = cluster.data().with_file_name("restored");
    let fresh = fresh.to_str().unwrap();
    let restore = [
        "snapshot",
        "restore",
        file,
        "--dir",
        fresh,
        "--listen",
        "127.0.0.1:1",
    ];
    assert_success(&cluster.riftmesh(&restore));
    let twice = cluster.riftmesh(&restore);
    assert_eq!(twice.status.code(), Some(1), "{twice:?}");
    assert!(stderr_of(&twice).contains("not empty"), "{twice:?}");
}

/// A voter that lost its disk refuses to bootstrap again. The commands that its error suggests must work.
#[test]
fn a_voter_that_lost_its_disk_is_replaced() {
    let mut cluster = ManualCluster::start();
    let (seeds, credential) = (cluster.seeds.clone(), cluster.credential.clone());
    let lost = cluster.voters.len() - 1;
    cluster.voters[lost].kill();
    let data = cluster.voters[lost].dir.join("data");
    std::fs::remove_dir_all(&data).unwrap();

    let again = ["--credential", &credential, "--bootstrap-expect", "3"];
    let stderr = cluster.voters[lost].refused(&seeds, &again);
    assert!(stderr.contains("lost its disk"), "{stderr}");
    let order = |verb: &str| {
        let words = stderr.split('`').find(|words| words.contains(verb));
        let words: Vec<&str> = words.expect(verb).split(' ').skip(1).collect();
        words
    };
    cluster.voters[lost].start(&seeds, &["--credential", &credential]);
    for verb in ["remove-voter", "add-voter"] {
        let words = order(verb);
        cluster.wait(verb, || {
            let output = cluster.voters[0].riftmesh(&words);
            output.status.success().then_some(())
        });
    }
    let new = order("add-voter").pop().expect("an id").to_owned();
    cluster.wait("three voters with the new one", || {
        let quorum = cluster.voters[0].ask("/v1/quorum")?;
        let voters = quorum["voters"].as_array()?;
        let added = voters.iter().any(|voter| voter["node"] == new.as_str());
        (voters.len() == 3 && added).then_some(())
    });
}

/// The autopilot replaces a dead voter with a standby node.
#[test]
fn a_dead_voter_is_replaced_without_an_operator() {
    let mut cluster = ManualCluster::start();
    let (seeds, credential) = (cluster.seeds.clone(), cluster.credential.clone());
    assert_success(&cluster.voters[0].riftmesh(&[
        "config",
        "set",
        "autopilot.replace-after",
        "3s",
    ]));
    cluster.late.start(&seeds, &["--credential", &credential]);
    cluster.wait("the fourth node stands by", || {
        let members = cluster.ask("/v1/members")?;
        let mut members = members.as_array()?.iter();
        members.find(|member| member["name"] == "late" && member["state"] == "up")?;
        Some(())
    });
    cluster.wait("the standby passes on that a job does not exist", || {
        let (status, text) = cluster.late.reply("/v1/jobs/j9999")?;
        (status == 404 && text.contains("no job j9999")).then_some(())
    });
    let names = |cluster: &ManualCluster| {
        let quorum = cluster.ask("/v1/quorum")?;
        quorum["confirmed"].as_bool()?.then_some(())?;
        let voters = quorum["voters"].as_array()?;
        let mut names: Vec<_> = voters.iter().filter_map(|v| v["name"].as_str()).collect();
        names.sort_unstable();
        Some(names.join(" "))
    };
    cluster.wait("nothing is done early", || {
        names(&cluster).filter(|names| names == "v0 v1 v2")
    });
    cluster.voters[2].kill();
    cluster.wait("the standby replaces the dead voter", || {
        names(&cluster).filter(|names| names == "late v0 v1")
    });
    cluster.wait("the leader reports the replacement", || {
        let mut voters = cluster.voters[..2].iter().chain([&cluster.late]);
        voters.find(|voter| {
            let answer = voter.ask("/v1/raft").unwrap_or_default();
            let last = answer["autopilot"]["last"].as_str().unwrap_or_default();
            last.contains("in place of")
        })?;
        Some(())
    });
    check_read_consistency_modes(&mut cluster);
}

/// Without a quorum, a voter serves stale reads and reads within their bound, and refuses stricter reads.
fn check_read_consistency_modes(cluster: &mut ManualCluster) {
    let read = |cluster: &ManualCluster, how: &str| {
        let path = format!("/v1/jobs?limit=1&read={how}");
        cluster.wait(how, || cluster.voters[0].reply(&path))
    };
    cluster.wait("a quorum answers", || {
        let (_, text) = read(cluster, "linearizable");
        text.contains(r#""mode":"linearizable""#).then_some(())
    });
    let (status, text) = read(cluster, "bounded");
    assert!(status == 400 && text.contains("MILLISECONDS"), "{text}");
    cluster.voters[1].kill();
    cluster.late.kill();
    for (how, mode) in [("bounded:3600000", "bounded"), ("stale", "stale")] {
        let (status, text) = read(cluster, how);
        let mode = format!(r#""mode":"{mode}""#);
        assert!(status == 200 && text.contains(&mode), "{how}: {text}");
    }
    for how in ["bounded:1", "linearizable"] {
        let (status, text) = read(cluster, how);
        assert!(status == 503 && text.contains("no quorum"), "{how}: {text}");
    }
}

/// A restarted voter lacks the newest jobs until a quorum is back, so only a quorum can say that one does not exist.
#[test]
fn only_a_quorum_says_that_something_does_not_exist() {
    let mut cluster = ManualCluster::start();
    let mut has_tried = false;
    cluster.wait("learning stops, so that no model appears", || {
        // An order whose outcome is unknown may have worked, and is then refused the next time.
        let removed = cluster.voters[0].riftmesh(&["learn", "remove", "hex8_2p"]);
        has_tried |= removed.status.code() == Some(4);
        (removed.status.success() || has_tried && removed.status.code() == Some(1)).then_some(())
    });
    let (seeds, token) = (cluster.seeds.clone(), cluster.token(&[]));
    cluster
        .worker
        .start(&seeds, &["--join", &token, "--slots", "0"]);
    let games = format!("/v1/data/hex8_2p/{}", "a".repeat(64));
    let lookups = ["/v1/jobs/j9999", "/v1/models/9", "/v1/models/9/lineage"];
    let paths = [&lookups[..], &[&games]].concat();
    let commands = [
        ["job", "history", "j9999"],
        ["model", "show", "latest"],
        ["config", "get", "notes.absent"],
        ["config", "show", "absent"],
        ["node", "logs", "absent"],
        ["node", "show", "absent"],
    ];
    for path in &paths {
        for machine in [&cluster.voters[0], &cluster.worker] {
            cluster.wait(path, || {
                let (status, text) = machine.reply(path)?;
                (status == 404 && text.contains("no ")).then_some(())
            });
        }
    }
    for command in &commands {
        cluster.wait(command[0], || {
            (cluster.voters[0].riftmesh(command).status.code() == Some(1)).then_some(())
        });
    }
    cluster.voters[1].kill();
    cluster.voters[2].kill();
    cluster.wait("the quorum is lost", || {
        let confirmed = cluster.ask("/v1/quorum")?["confirmed"].as_bool()?;
        (!confirmed).then_some(())
    });
    for machine in [&cluster.voters[0], &cluster.worker] {
        for path in &paths {
            let (status, text) = cluster.wait(path, || machine.reply(path));
            assert_eq!(status, 503, "{path} at {}: {text}", machine.name);
        }
        for stale in lookups.map(|path| format!("{path}?read=stale")) {
            cluster.wait(&stale, || (machine.reply(&stale)?.0 == 404).then_some(()));
        }
    }
    for command in &commands {
        let output = cluster.voters[0].riftmesh(command);
        assert_eq!(output.status.code(), Some(3), "{output:?}");
    }
}

fn assert_success(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn voters(cluster: &Cluster) -> Vec<String> {
    let quorum = cluster.ask("/v1/quorum").unwrap_or_default();
    let voters = quorum["voters"].as_array().cloned().unwrap_or_default();
    let names = voters.iter().filter_map(|voter| voter["name"].as_str());
    names.map(str::to_owned).collect()
}
