//! `mesh timing`: shows the failure detection timeouts.

use riftmesh_api::answers::TimingAnswer;
use riftmesh_base::Millis;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, ask_node_and_print};
use crate::output::print_text;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_node_and_print(ask, "/v1/mesh/timing", print_timing)
}

fn print_timing(timing: &TimingAnswer) {
    timing_lines(timing)
        .iter()
        .for_each(|line| print_text(line));
}

fn timing_lines(timing: &TimingAnswer) -> [String; 5] {
    let after = |ms| Millis(ms).to_string();
    [
        format!(
            "a machine may be frozen for {} without being declared down",
            after(timing.pause_tolerance_ms)
        ),
        format!(
            "a process dies but its machine stays up: down {} after two others saw its port closed, jobs ready again soon after",
            after(timing.closed_port_ms)
        ),
        format!(
            "a machine falls silent: down everywhere within {}",
            after(timing.silent_down_ms)
        ),
        format!(
            "    and its jobs ready again within {}",
            after(timing.silent_jobs_ms)
        ),
        format!(
            "only the leader loses contact with a worker: jobs ready again after {}",
            after(timing.unheard_jobs_ms)
        ),
    ]
}
