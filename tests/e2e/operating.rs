//! Tests of operator commands on a running cluster: draining and retiring nodes, and rotating the certificate authority
//! (CA).

use serde_json::Value;

use crate::command::{Shell, stdout};
use crate::join::ManualCluster;
use crate::machine::{Machine, ONE_OF_THREE};

/// Runs a command against the first voter and asserts success. Retries on a timeout, because an overloaded machine can
/// miss the two-second deadline.
fn order(cluster: &ManualCluster, line: &str) -> String {
    let output = cluster.wait("an answer", || {
        let output = cluster.output(line);
        // Exit codes for "unavailable" and "outcome unknown".
        let unheard = matches!(output.status.code(), Some(3 | 4));
        (!unheard).then_some(output)
    });
    assert!(output.status.success(), "{line}: {output:?}");
    stdout(&output)
}

fn holds_jobs(cluster: &ManualCluster) -> Option<()> {
    (cluster.member()?["jobs"].as_u64()? > 0).then_some(())
}

/// A worker is drained, stays drained across restarts, is undrained, leaves and is retired. The mesh commands report
/// each step.
#[test]
fn a_worker_is_drained_leaves_and_is_retired() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let token = cluster.token("--expires 1h");
    let options = format!("--join {token} --slots 1");
    cluster.worker.start(&seeds, &options);
    cluster.wait("the worker holds a job", || holds_jobs(&cluster));

    cluster.wait("none of three pings is lost", || {
        let pinged = stdout(&cluster.output("mesh ping w --count 3 --interval 1s"));
        pinged.find("3 sent, 0 lost (0 %)")
    });
    cluster.exits("mesh ping nobody", 1);

    let drained = order(&cluster, "node drain w --within 1s --wait 1m");
    assert!(drained.contains("w is drained"), "{drained}");
    cluster.wait("it is not listed as active", || {
        let active = order(&cluster, "node list --active");
        (!active.contains("w ")).then_some(())
    });
    cluster.worker.kill();
    cluster.wait("the worker is down", || {
        (cluster.member()?["state"] == "down").then_some(())
    });
    cluster.voters[1].kill();

    cluster.voters[1].start(&seeds, ONE_OF_THREE);
    cluster.worker.start(&seeds, &options);
    let drained = |machine: &Machine| {
        let member = machine.member("w")?;
        let drained = member["draining"] == true && member["jobs"] == 0;
        (drained && !member["session"].is_null()).then_some(())
    };
    cluster.wait("the worker itself knows", || drained(&cluster.worker));
    cluster.wait("the voter that was killed knows", || {
        drained(&cluster.voters[1])
    });
    order(&cluster, "node undrain w");
    cluster.wait("the worker holds a job again", || holds_jobs(&cluster));

    let events = order(&cluster, "mesh events --node w");
    for what in ["joined at", "is down", "is back at"] {
        assert!(events.contains(what), "`{what}` is not in: {events}");
    }
    cluster.worker.run("mesh leave");
    assert_eq!(cluster.worker.wait_for_exit().code(), Some(0));
    cluster.wait("the worker has left", || {
        let member = cluster.member()?;
        (member["state"] == "left" && member["session"].is_null()).then_some(())
    });
    order(&cluster, "members --name w --state left");
    cluster.wait("status does not list the worker as a problem", || {
        let status = cluster.ask("/v1/status")?;
        let problems = status["problems"].to_string();
        (!problems.contains("has left")).then_some(())
    });
    cluster.exits("node retire v1 --reason old", 1);

    cluster.worker.start(&seeds, &options);
    cluster.wait("the worker is back", || holds_jobs(&cluster));
    let shown = order(&cluster, "node show w");
    assert!(shown.contains("incarnation"), "{shown}");
    let out = "node retire w --reason sold --within 1s";
    assert_eq!(order(&cluster, out).trim(), "w is retired");
    cluster.wait("the worker is no longer listed", || {
        let members = cluster.ask("/v1/members")?;
        let mut members = members.as_array()?.iter();
        (!members.any(|member| member["name"] == "w")).then_some(())
    });
    cluster.wait("the worker sees the rejection", || {
        cluster.worker.log().contains("revoked").then_some(())
    });
    let known = order(&cluster, "cert list");
    assert!(known.contains("sold"), "{known}");
}

fn authority(machine: &Machine) -> Option<String> {
    let answer = machine.ask("/v1/certificate")?;
    answer["authority"].as_str().map(str::to_owned)
}

fn trusts_one(machine: &Machine) -> bool {
    let answer = machine.ask("/v1/certificate");
    answer.is_some_and(|answer| answer["trusted"].as_array().map(Vec::len) == Some(1))
}

fn rotation(cluster: &ManualCluster) -> Option<Value> {
    cluster
        .ask("/v1/authority")
        .map(|answer| answer["rotation"].clone())
}

/// A CA rotation completes despite an interrupted command, killed voters and an offline worker. Older join tokens are
/// valid until the rotation ends.
#[test]
fn ca_rotation_survives_interruptions() {
    let mut cluster = ManualCluster::start();
    let seeds = cluster.seeds.clone();
    let token = cluster.token("--uses 3 --expires 1h");
    let options = format!("--join {token} --slots 1");
    cluster.worker.start(&seeds, &options);
    cluster.wait("the worker holds a job", || holds_jobs(&cluster));
    let old = authority(&cluster.voters[0]).unwrap();
    assert_eq!(authority(&cluster.worker).as_ref(), Some(&old));
    let denied = cluster.worker.output("cert rotate-ca");
    assert!(!denied.status.success(), "{denied:?}");

    cluster.exits("cert rotate-ca --wait 1s", 1);
    cluster.voters[0].kill();
    cluster.voters[2].kill();

    cluster.voters[0].start(&seeds, ONE_OF_THREE);
    cluster.voters[2].start(&seeds, ONE_OF_THREE);
    cluster.wait("all nodes trust both CAs", || {
        (rotation(&cluster)?["phase"] == "renewing").then_some(())
    });
    // The worker polls every 15 s, so it has not seen this phase yet.
    cluster.worker.kill();
    cluster.wait("the voters use the new CA", || {
        let shown: Option<Vec<_>> = cluster.voters.iter().map(authority).collect();
        shown?.iter().all(|shown| *shown != old).then_some(())
    });
    let awaited = rotation(&cluster).unwrap()["awaited"].to_string();
    assert!(awaited.contains('w'), "{awaited}");
    let shown = order(&cluster, "cert show");
    assert!(shown.contains("is being replaced"), "{shown}");

    // A token that pins the old CA still works, and yields a certificate from the new CA.
    cluster
        .intruder
        .start(&seeds, &format!("--join {token} --slots 0"));
    cluster.wait("a new node has joined", || {
        authority(&cluster.intruder).filter(|shown| *shown != old)
    });
    cluster.worker.start(&seeds, "--slots 1");
    let done = order(&cluster, "cert rotate-ca --wait 2m");
    assert!(done.contains("is the only one"), "{done}");
    let next = authority(&cluster.voters[0]).unwrap();
    assert_ne!(next, old);
    let rest = [
        &cluster.voters[1],
        &cluster.voters[2],
        &cluster.worker,
        &cluster.intruder,
    ];
    for machine in rest {
        assert_eq!(authority(machine).as_ref(), Some(&next), "{}", machine.name);
    }
    cluster.wait("work goes on", || holds_jobs(&cluster));
    // Each voter notices the end of the rotation within about a second.
    cluster.wait("no voter trusts the old CA", || {
        cluster.voters.iter().all(trusts_one).then_some(())
    });
    let stderr = cluster.late.refused(&seeds, &format!("--join {token}"));
    assert!(stderr.contains("no seed belongs to"), "{stderr}");
    let token = cluster.token("--expires 1h");
    cluster
        .late
        .start(&seeds, &format!("--join {token} --slots 0"));
    cluster.wait("a new token is good", || authority(&cluster.late));

    // A restarted voter uses the new CA, although its credential file has the old one.
    cluster.voters[1].kill();
    cluster.voters[1].start(&seeds, ONE_OF_THREE);
    cluster.wait("a voter is back", || {
        authority(&cluster.voters[1]).filter(|shown| *shown == next)
    });
}
