//! `queue status`: shows the queue's load.

use riftmesh_statemachine::query::QueueView;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{Table, job_state, print_line, print_text, shown_or};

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
    Table::of(&queue.tenants)
        .whole("TENANT", |it| match it.tenant.as_str() {
            "" => "(none)",
            name => name,
        })
        .whole("JOBS", |it| it.jobs)
        .whole("SLOTS", |it| it.slots)
        .cut("SHARE", |it| shown_or(it.share, ""))
        .print();
    Table::of(&queue.counts)
        .whole("CONFIGURATION", |it| &it.configuration)
        .whole("KIND", |it| it.kind)
        .whole("STATE", |it| job_state(it.phase))
        .whole("JOBS", |it| it.jobs)
        .print();
    let unfinished = queue.counts.iter().filter(|count| !count.phase.is_final());
    let built_in = unfinished.map(|count| count.jobs).sum();
    if let tasks @ 1.. = queue.live.saturating_sub(built_in) {
        print_text(&format!(
            "{tasks} unfinished job(s) are users' tasks, arrays or their started members; see `riftmesh job list --tasks`"
        ));
    }
}
