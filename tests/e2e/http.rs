//! Tests of a voter's HTTP server with very large requests and with idle connections.

use std::assert_matches;
use std::net::TcpStream;
use std::time::Duration;

use riftmesh::answers::Envelope;
use riftmesh::client::CallFailure;
use riftmesh::orders::Order;
use riftmesh_base::limits::{JOB_PAYLOAD_BYTES_MAX, SUBMIT_JOBS_MAX};
use riftmesh_statemachine::job::{JobKind, JobRecord, JobSpec};
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::terms::{JobRequest, Terms};

use crate::command::Folder;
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
    let mut voter = Machine::new(&Folder::new(), "v");
    voter.found_with_files(256);
    voter.wait_for_leader();

    let silent = |_| TcpStream::connect(voter.address()).unwrap();
    let silent: Vec<_> = (0..300).map(silent).collect();
    voter.until_success("raft snapshot");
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
        assert_matches!(reply, Reply::Submitted { jobs } if jobs.len() == SUBMIT_JOBS_MAX);
    }
    let jobs: Vec<JobRecord> = wait("the full job list", &[&voter], || {
        let listed = client.get_within("/v1/jobs?limit=1000", Duration::from_secs(30));
        Some(listed.ok()?.answer)
    });
    assert!(jobs.len() >= 2 * SUBMIT_JOBS_MAX, "{}", jobs.len());

    // The list is twice the size limit of a message between nodes.
    let worker = voter.add_worker("w", "--slots 1");
    let listed = worker.until_success("job list --limit 1000 --json");
    let listed: Envelope<Vec<JobRecord>> = serde_json::from_str(&listed).unwrap();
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
