//! `queue status`: shows the queue's load.

use riftmesh_statemachine::query::QueueView;
use riftmesh_statemachine::terms::TenantShare;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::Column::{Cut, Whole};
use crate::output::{job_state, print_line, print_text, table};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, "/v1/queue", print_queue)
}

fn print_queue(queue: &QueueView) {
    print_text(&format!(
        "{} unfinished jobs of at most {}, {} of at most {} KiB; {} finished ones kept",
        queue.live,
        queue.live_max,
        queue.live_bytes >> 10,
        queue.live_bytes_max >> 10,
        queue.finished,
    ));
    print_line(&format!(
        "{} of {} slots in use by {} sessions",
        queue.slots_used, queue.slots, queue.sessions
    ));
    print_line(&format!("cluster time {}", queue.now));
    match &queue.longest_ready {
        Some((job, waited)) => print_line(&format!("{job} has been ready for {waited}")),
        None => print_line("nothing is ready and waiting for a worker"),
    }
    let named = |tenant: &str| {
        if tenant.is_empty() {
            "(none)".to_owned()
        } else {
            tenant.to_owned()
        }
    };
    let share = |share: &Option<TenantShare>| share.map_or_else(String::new, |s| s.to_string());
    table(
        &[Whole("TENANT"), Whole("JOBS"), Whole("SLOTS"), Cut("SHARE")],
        queue.tenants.iter().map(|row| {
            vec![
                named(&row.tenant),
                row.jobs.to_string(),
                row.slots.to_string(),
                share(&row.share),
            ]
        }),
    );
    table(
        &["CONFIGURATION", "KIND", "STATE", "JOBS"],
        queue.counts.iter().map(|count| {
            vec![
                count.configuration.to_string(),
                count.kind.to_string(),
                job_state(count.phase).to_owned(),
                count.jobs.to_string(),
            ]
        }),
    );
    let unfinished = queue.counts.iter().filter(|count| !count.phase.is_final());
    let built_in = unfinished.map(|count| count.jobs).sum();
    if let tasks @ 1.. = queue.live.saturating_sub(built_in) {
        print_text(&format!(
            "{tasks} unfinished job(s) are users' tasks, arrays or their started members; see `riftmesh job list --tasks`"
        ));
    }
}
