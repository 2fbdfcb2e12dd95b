//! Tests of gossiped node metadata, and of the commands that stream membership changes.

use serde_json::Value;

use crate::command::{Shell, assert_has, stdout};
use crate::join::ManualCluster;
use crate::machine::Machine;

/// Returns the entry for `name` in the member list of `machine`, once it includes a hardware report.
fn member_with_report(machine: &Machine, name: &str) -> Option<Value> {
    let member = machine.member(name)?;
    let cores = member["report"]["load"]["cores"].as_u64()?;
    (cores > 0).then_some(member)
}

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap()
}

/// Every node, even a worker, reports each member's zone, version and hardware, with or without a quorum. Streaming
/// commands report a member's death. A voter that the quorum needs leaves only with `--force`.
#[test]
fn every_node_reports_metadata_of_all_members() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let token = cluster.token("--uses 2 --expires 1h");
    let options = format!("--join {token} --slots 0 --zone");
    cluster
        .worker
        .start(&seeds, &format!("{options} rack-7 --label big"));
    cluster.late.start(&seeds, &format!("{options} rack-8"));
    let names = ["v0", "v1", "v2", "w", "late"];
    let everything = |machine: &Machine| {
        let all: Option<Vec<_>> = names
            .iter()
            .map(|name| member_with_report(machine, name))
            .collect();
        all.map(|all| all[3].clone())
    };
    let expected = |member: &Value| {
        assert_eq!(member["zone"], "rack-7");
        assert_eq!(member["labels"][0], "big");
        assert_eq!(member["version"], env!("RIFTMESH_VERSION"));
        assert_eq!(
            member["protocols"],
            serde_json::json!({"oldest": 5, "newest": 5})
        );
        assert!(member["told_ms"].is_u64(), "{member}");
    };
    // Check every voter, because a worker may forward the query to any of them.
    for machine in cluster.voters.iter().chain([&cluster.late]) {
        expected(&cluster.wait("all are known", || everything(machine)));
    }
    let chosen = stdout(&cluster.output("members --zone rack-7,rack-9"));
    assert!(
        chosen.contains("rack-7") && !chosen.contains("rack-8"),
        "{chosen}"
    );
    let shown = stdout(&cluster.late.output("node show w"));
    assert_has(&shown, "rack-7");
    assert_has(&shown, "cores");
    let numbers = cluster.late.text("/metrics").unwrap();
    assert_has(&numbers, "riftmesh_certificate_expiry_timestamp_seconds 1");
    assert_has(&numbers, "riftmesh_mesh_members{state=\"up\"} 5");

    let watching = cluster
        .late
        .begin("members --watch --json --name w --count 2");
    let following = cluster.voters[0].begin("mesh events --follow --json --node w --count 2");
    // A watcher that starts late would never see the worker.
    let before = json(&watching.line().unwrap());
    cluster.worker.kill();
    assert_eq!(
        (&before["change"], &before["now"]["zone"]),
        (&"appeared".into(), &"rack-7".into())
    );
    // The worker has changed state, or has already left the list by the next poll.
    let after = json(&watching.finish()[0]);
    assert_ne!(after["change"], "appeared", "{after}");
    assert_ne!(after["now"]["state"], "up", "{after}");
    let seen: Vec<_> = following.finish().iter().map(|line| json(line)).collect();
    assert_eq!(
        seen.len(),
        2,
        "expected a join and a failure event: {seen:?}"
    );

    cluster.voters[2].kill();
    cluster.wait("failure tolerance drops to zero", || {
        let tolerance = cluster.ask("/v1/quorum")?["failure_tolerance"].as_u64()?;
        (tolerance == 0).then_some(())
    });
    cluster.refuses("mesh leave", 1, "--force");
    cluster.run("mesh leave --force");
    assert_eq!(cluster.voters[0].wait_for_exit().code(), Some(0));

    // The killed worker held no jobs, so it is no longer listed.
    let rest = ["v0", "v1", "v2", "late"];
    for machine in [&cluster.late, &cluster.voters[1]] {
        let known = cluster.wait("all are known without a quorum", || {
            let all: Option<Vec<_>> = rest
                .iter()
                .map(|name| member_with_report(machine, name))
                .collect();
            all
        });
        assert_eq!(known[3]["zone"], "rack-8");
    }
}
