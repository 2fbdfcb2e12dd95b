//! Tests the warnings about an unfinished setup, an old certificate, lost workers and a deleted directory.

use std::fs;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis};
use riftmesh_transport::ClusterAuthority;

use crate::command::{Folder, Shell, assert_has};
use crate::machine::{FOUNDER, Machine, ONE_OF_THREE, wait};

fn run(machine: &Machine, line: &str) -> String {
    let output = machine.output(line);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn wait_for(machine: &Machine, line: &str, words: &str) -> String {
    wait(words, &[machine], || {
        Some(run(machine, line)).filter(|text| text.contains(words))
    })
}

fn wait_for_metric(machine: &Machine, series: &str) {
    wait(series, &[machine], || {
        machine.text("/metrics")?.find(series)
    });
}

#[test]
fn a_voter_that_waits_for_the_others_says_so() {
    let folder = Folder::new();
    let mut voters = ["v", "absent", "missing"].map(|name| Machine::new(&folder, name));
    let seeds = voters.each_ref().map(Machine::address).join(",");
    voters[0].start(&seeds, ONE_OF_THREE);
    let status = wait_for(&voters[0], "status", "no-quorum");
    for words in ["1 of 3 nodes have answered", "UDP", "knows no voters yet"] {
        assert!(status.contains(words), "{status}");
    }
}

#[test]
fn an_old_certificate_lost_workers_and_a_deleted_directory_are_reported() {
    let mut voter = Machine::new(&Folder::new(), "v");
    let long_ago = wall_clock().since(Millis::from_secs(20 * 365 * 24 * 3_600));
    let authority = ClusterAuthority::create(ClusterId([1; 16]), long_ago).unwrap();
    fs::write(voter.dir.join("expired.pem"), authority.to_pem()).unwrap();
    let (seeds, api) = (voter.address(), voter.spare_address());
    let tls = format!("--api {api} --api-cert expired.pem --api-cert-key expired.pem");
    voter.start(&seeds, &format!("{FOUNDER} --pause-tolerance 8s {tls}"));

    wait_for(
        &voter,
        "status",
        "v serves HTTPS with a certificate that expired",
    );
    assert_has(&voter.log(), "the certificate of --api-cert expired");
    assert!(run(&voter, "cert show").contains("the certificate of --api-cert expired"));
    wait_for_metric(&voter, "riftmesh_api_certificate_expiry_timestamp_seconds");

    wait_for_metric(&voter, r#"code="no-workers",severity="warning"} 1"#);
    let command =
        format!("reaches {seeds} by UDP, run: RIFTMESH_JOIN=TOKEN riftmesh node run or, for");
    assert!(run(&voter, "token create").contains(&command));
    let mut workers = [(1, "3"), (2, "1"), (3, "1")].map(|(n, slots)| {
        // Nothing is ready to train, so the workers stay idle.
        let idle = format!("--pause-tolerance 8s --slots {slots} --kinds train");
        let worker = voter.add_worker(&format!("w{n}"), &idle);
        // After this, the periodic check has seen the slots of the first worker.
        wait_for_metric(&voter, r#"code="no-workers",severity="warning"} 0"#);
        worker
    });
    wait_for(&voter, "status", "4 of 4 up, 3 worker sessions");
    workers[..2].iter_mut().for_each(Machine::kill);
    wait_for(&voter, "status", "2 workers are gone");
    let status = wait_for(&voter, "status", "warning worker-gone cluster");
    assert!(status.contains(" of 4 up"), "{status}");
    wait_for_metric(&voter, r#"code="worker-gone",severity="warning"} 1"#);

    run(&voter, "node drain w1");
    let shown = run(&voter, "node show w1");
    assert!(
        shown.contains(", drained") && !shown.contains("drained for"),
        "{shown}"
    );

    fs::rename(voter.dir.join("data"), voter.dir.join("elsewhere")).unwrap();
    assert_eq!(voter.wait_for_exit().code(), Some(1));
    assert_has(&voter.log(), "was deleted or moved while the node ran");
}
