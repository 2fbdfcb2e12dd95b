//! `lock list`: lists the held locks.

use riftmesh_api::answers::LockAnswer;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::Column::{Cut, Spare, Whole};
use crate::output::table;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/locks",
        |locks: &Vec<LockAnswer>| print_locks(locks),
        |_| Exit::Ok,
    )
}

fn print_locks(locks: &[LockAnswer]) {
    table(
        &[
            Whole("LOCK"),
            Cut("OWNER"),
            Whole("TOKEN"),
            Spare("SINCE", 2),
            Spare("UNTIL", 1),
        ],
        locks.iter().map(|answer| {
            let lock = &answer.record;
            vec![
                lock.name.clone(),
                lock.owner.clone(),
                lock.token.to_string(),
                format_date(answer.since_date.as_deref(), lock.since),
                format_date(answer.until_date.as_deref(), lock.until),
            ]
        }),
    );
}
