//! `lock list`: lists the held locks.

use riftmesh_statemachine::lock::LockRecord;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::table;

/// Runs `lock list`.
pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/locks",
        |locks: &Vec<LockRecord>| print_locks(locks),
        |_| Exit::Ok,
    )
}

fn print_locks(locks: &[LockRecord]) {
    table(
        &["LOCK", "OWNER", "TOKEN", "SINCE", "UNTIL"],
        locks.iter().map(|lock| {
            vec![
                lock.name.clone(),
                lock.owner.clone(),
                lock.token.to_string(),
                format!("cluster time {}", lock.since),
                format!("cluster time {}", lock.until),
            ]
        }),
    );
}
