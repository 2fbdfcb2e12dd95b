//! `mesh timing`: shows the failure detection timeouts.

use riftmesh_api::answers::TimingAnswer;
use riftmesh_base::Millis;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_of_node};
use crate::output::print_text;

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    print_of_node(ask, &ask.client().get("/v1/mesh/timing")?, print_timing)
}

fn print_timing(timing: &TimingAnswer) {
    let frozen = Millis(timing.pause_tolerance_ms);
    let (closed, unheard) = (
        Millis(timing.closed_port_ms),
        Millis(timing.unheard_jobs_ms),
    );
    let (down, ready) = (Millis(timing.silent_down_ms), Millis(timing.silent_jobs_ms));
    let text = format!(
        "a machine may be frozen for {frozen} without being declared down\n\
         a process dies but its machine stays up: down {closed} after two others saw its port closed, jobs ready \
         again soon after\n\
         a machine falls silent: down everywhere within {down}\n    and its jobs ready again within {ready}\n\
         only the leader loses contact with a worker: jobs ready again after {unheard}"
    );
    text.lines().for_each(print_text);
}
