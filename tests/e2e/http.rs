//! Tests of a voter's HTTP server with very large requests and with idle connections.

use std::net::TcpStream;
use std::time::Duration;

use riftmesh::answers::Envelope;
use riftmesh::client::CallFailure;
use riftmesh::orders::Order;
use riftmesh_base::limits::{JOB_PAYLOAD_BYTES_MAX, SUBMIT_JOBS_MAX};
use riftmesh_statemachine::job::{JobKind, JobRecord, JobSpec};
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::terms::{JobRequest, Terms};

use crate::cluster::free_ports;
use crate::join::make_credential;
use crate::machine::{Machine, wait};

/// Returns the largest valid order. The padding is newlines, because JSON escapes each into two bytes.
fn longest_submission() -> Order {
    let payload = r#"{"do":"selfplay","seed":7,"games":1,"simulations":1,"shape":"tiny"}"#;
    let rest = "\n".repeat(JOB_PAYLOAD_BYTES_MAX - payload.len());
    let configuration = "hex8_2p".parse().unwrap();
    let spec = JobSpec::plain(JobKind::Selfplay, configuration, payload.to_owned() + &rest);
    let terms = Terms::default();
    Order::SubmitJobs {
        jobs: vec![JobRequest { spec, terms }; SUBMIT_JOBS_MAX],
        give_way: false,
    }
}

/// Hundreds of idle connections must not use up the file descriptors that a snapshot needs. The server must accept the
/// largest submission, and the client must be able to read a list of such jobs.
#[test]
fn voter_handles_idle_connections_and_large_bodies() {
    let folder = tempfile::tempdir().unwrap();
    let credential = folder.path().join("cluster.credential");
    make_credential(&credential);
    let mut voter = Machine::new(folder.path(), "v", free_ports(2));
    let options = ["--bootstrap-expect", "1", "--credential"];
    let options = [&options[..], &[credential.to_str().unwrap()]].concat();
    voter.start_with_files(256, &voter.address(), &options);
    let is_led = || {
        voter.ask("/v1/leader")?["confirmed"]
            .as_bool()?
            .then_some(())
    };
    wait("a leader", &[&voter], is_led);

    let silent = |_| TcpStream::connect(voter.address()).unwrap();
    let silent: Vec<_> = (0..300).map(silent).collect();
    wait("a snapshot", &[&voter], || {
        let made = voter.riftmesh(&["raft", "snapshot"]);
        made.status.success().then_some(())
    });
    drop(silent);

    let (client, order) = (voter.client(), longest_submission());
    for _ in 0..2 {
        let id = client.new_id(&order);
        let reply = wait("a full submission", &[&voter], || {
            match client.order(id, &order) {
                Ok(done) => Some(done.answer.reply),
                Err(CallFailure::Refused(why)) => panic!("{why}"),
                Err(_) => None,
            }
        });
        assert!(matches!(reply, Reply::Submitted { jobs } if jobs.len() == SUBMIT_JOBS_MAX));
    }
    let jobs: Vec<JobRecord> = wait("the full job list", &[&voter], || {
        let listed = client.get_within("/v1/jobs?limit=1000", Duration::from_secs(30));
        Some(listed.ok()?.answer)
    });
    assert!(jobs.len() >= 2 * SUBMIT_JOBS_MAX, "{}", jobs.len());

    // The list is twice the size limit of a message between nodes.
    let mut worker = Machine::new(folder.path(), "w", voter.port + 1);
    let options = [
        "--role",
        "worker",
        "--slots",
        "1",
        "--credential",
        credential.to_str().unwrap(),
    ];
    worker.start(&voter.address(), &options);
    let listed: Envelope<Vec<JobRecord>> =
        wait("the list through a worker", &[&voter, &worker], || {
            serde_json::from_slice(
                &worker
                    .riftmesh(&["job", "list", "--limit", "1000", "--json"])
                    .stdout,
            )
            .ok()
        });
    let ids: Vec<_> = listed.answer.iter().map(|job| job.id).collect();
    assert!(ids.is_sorted_by(|newer, older| newer > older), "{ids:?}");
    assert!(jobs.iter().all(|job| ids.contains(&job.id)), "{ids:?}");
    for (path, expected) in [("/v1/jobs?state=sleepy", 400), ("/v1/jobs/j999999", 404)] {
        let (status, text) = wait(path, &[&worker], || {
            worker.reply(path).filter(|(status, _)| *status != 503)
        });
        assert_eq!(status, expected, "{text}");
    }
}
