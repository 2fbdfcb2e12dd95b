//! Tests of adding, removing, replacing and recovering voters from the command line.

use riftmesh::answers::ReadMode;
use serde_json::Value;

use crate::MINUTE;
use crate::cluster::Cluster;
use crate::command::Shell;
use crate::join::ManualCluster;
use crate::machine::{ONE_OF_THREE, TRUSTED};

/// Returns `Some` if `name` is the leader, and otherwise requests a transfer to it. Callers poll this, because
/// leadership can move again on an overloaded machine.
fn leads(cluster: &Cluster, name: &str) -> Option<()> {
    let (leader, _) = cluster.leader()?;
    if leader != name {
        cluster.output(&format!("raft transfer-leader {name}"));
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
    cluster.refuses("raft add-voter w1", 1, "--role voter");

    cluster.run("raft add-voter v4");
    cluster.wait(MINUTE, "four voters", || {
        (voters(&cluster).len() == 4).then_some(())
    });
    cluster.wait(MINUTE, "the voter to remove leads", || {
        leads(&cluster, &leader)
    });
    cluster.run(&format!("raft remove-voter {leader}"));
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

    cluster.run("snapshot save backup.snapshot");
    // A backup is not overwritten.
    cluster.exits("snapshot save backup.snapshot", 1);
    cluster.run("snapshot inspect backup.snapshot");

    // Snapshots are per voter, and the directory that is inspected below needs one.
    cluster.run(&format!("raft snapshot --addr {}", cluster.added_address()));
    cluster.exits("inspect log data/nodes/v4", 1);
    cluster.kill_everything();
    for what in ["log", "state", "snapshot"] {
        cluster.run(&format!("inspect {what} data/nodes/v4"));
    }
    let recover = "recover data/nodes/v4 --peers 127.0.0.1:1";
    let shown = cluster.output(&format!("{recover} --json"));
    assert_eq!(shown.status.code(), Some(1), "it needs --yes");
    let shown: Value = serde_json::from_slice(&shown.stdout).unwrap();
    assert_eq!(shown["holdings"]["epoch"], 0);
    assert_eq!(shown["holdings"]["voters"].as_object().unwrap().len(), 3);
    let done = cluster.json(&format!("{recover} --yes"));
    assert!(done["holdings"]["epoch"].as_u64() > Some(0), "{done}");
    assert_eq!(done["holdings"]["voters"].as_object().unwrap().len(), 1);

    let restore = "snapshot restore backup.snapshot --dir restored --listen 127.0.0.1:1";
    cluster.run(restore);
    cluster.refuses(restore, 1, "not empty");
}

/// A voter that lost its disk refuses to bootstrap again. The commands that its error suggests must work.
#[test]
fn a_voter_that_lost_its_disk_is_replaced() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let lost = cluster.voters.len() - 1;
    cluster.voters[lost].kill();
    let data = cluster.voters[lost].dir.join("data");
    std::fs::remove_dir_all(&data).unwrap();

    let stderr = cluster.voters[lost].refused(&seeds, ONE_OF_THREE);
    assert!(stderr.contains("lost its disk"), "{stderr}");
    let order = |verb: &str| {
        let words = stderr.split('`').find(|words| words.contains(verb));
        words.expect(verb).split_once(' ').unwrap().1
    };
    cluster.voters[lost].start(&seeds, TRUSTED);
    for verb in ["remove-voter", "add-voter"] {
        cluster.voters[0].until_success(order(verb));
    }
    let new = order("add-voter")
        .rsplit(' ')
        .next()
        .expect("an id")
        .to_owned();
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
    let seeds = cluster.seeds.clone();
    cluster.run("config set autopilot.replace-after 3s");
    cluster.late.start(&seeds, TRUSTED);
    cluster.wait("the fourth node stands by", || {
        (cluster.voters[0].member("late")?["state"] == "up").then_some(())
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
        let removed = cluster.output("learn remove hex8_2p");
        has_tried |= removed.status.code() == Some(4);
        (removed.status.success() || has_tried && removed.status.code() == Some(1)).then_some(())
    });
    let (seeds, token) = (cluster.seeds.clone(), cluster.token(""));
    cluster
        .worker
        .start(&seeds, &format!("--join {token} --slots 0"));
    let games = format!("/v1/data/hex8_2p/{}", "a".repeat(64));
    let lookups = ["/v1/jobs/j9999", "/v1/models/9", "/v1/models/9/lineage"];
    let paths = [&lookups[..], &[&games]].concat();
    let commands = [
        "job history j9999",
        "model show latest",
        "config get notes.absent",
        "config show absent",
        "node logs absent",
        "node show absent",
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
        cluster.wait(command, || {
            (cluster.output(command).status.code() == Some(1)).then_some(())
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
        cluster.exits(command, 3);
    }
}

fn voters(cluster: &Cluster) -> Vec<String> {
    let quorum = cluster.ask("/v1/quorum").unwrap_or_default();
    let voters = quorum["voters"].as_array().cloned().unwrap_or_default();
    let names = voters.iter().filter_map(|voter| voter["name"].as_str());
    names.map(str::to_owned).collect()
}
