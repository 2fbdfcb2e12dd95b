//! Tests of `mesh leave`.

use std::net::TcpListener;

use crate::command::{Shell, stdout};
use crate::machine::wait;
use crate::start::voter_and_worker;

/// The first address fails the check, so it must get no further request. Afterwards, the text of `status` and its
/// JSON count the worker alike.
#[test]
fn only_the_checked_node_leaves_and_status_counts_it_as_not_up() {
    let (voter, mut worker) = voter_and_worker(|port| format!("127.0.0.1:{port}"));
    let flaky = TcpListener::bind("127.0.0.1:0").unwrap();
    let first = flaky.local_addr().unwrap().to_string();
    let command = worker.begin(&format!("mesh leave --addr {first}"));
    flaky.set_nonblocking(true).unwrap();
    drop(wait("the check", &[&worker], || flaky.accept().ok()));
    command.finish();
    assert!(
        flaky.accept().is_err(),
        "an unchecked node was asked to leave"
    );
    assert!(worker.wait_for_exit().success());

    wait("status without the worker", &[&voter], || {
        stdout(&voter.output("status")).find("members 1 of 2 up")
    });
    assert_eq!(voter.ask("/v1/status").unwrap()["members"], 2);
}
