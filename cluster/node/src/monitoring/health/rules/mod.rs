//! The rules: pure functions from facts to findings.

mod cluster;
mod files;
mod fleet;
mod nodes;
mod progress;

use riftmesh_api::problem::ProblemKind;
use riftmesh_base::Millis;

pub use self::cluster::no_voter_answers;
pub use self::files::COPY_TIME;
use super::facts::HealthFacts;
use super::memory::{HealthMemory, RECENT};
use super::settings::HealthSettings;
use super::tracker::RuleFinding;

/// The subject of problems that concern no single node, job or configuration.
pub const CLUSTER: &str = "cluster";
/// The time that a new process needs to hear from gossip and from the other nodes.
pub const FIRST_ANSWERS: Millis = Millis::from_secs(10);

pub fn apply(facts: &HealthFacts, memory: &HealthMemory) -> Vec<RuleFinding> {
    let mut found = cluster::findings(facts, memory);
    found.extend(files::findings(facts));
    found.extend(fleet::no_workers(facts, memory));
    found.extend(fleet::most_slots_gone(facts, memory));
    found.extend(nodes::findings(facts, memory));
    found.extend(progress::findings(facts, memory));
    found.extend_from_slice(&facts.workload);
    found
}

/// Returns the time for which a voter must watch to find a problem. Before that, it cannot say that one is over.
pub fn time_to_find(code: ProblemKind, settings: &HealthSettings) -> Millis {
    let stalled = settings.stalled_after;
    match code {
        ProblemKind::GpuIdle | ProblemKind::NothingPlanned => Millis(stalled.0 / 3),
        ProblemKind::JobStalled | ProblemKind::QueueGrowing => stalled,
        ProblemKind::NothingFinished | ProblemKind::NothingLearned => stalled + stalled,
        ProblemKind::LinkFlapping | ProblemKind::LeaderUnstable => RECENT,
        ProblemKind::DataAtRisk => COPY_TIME,
        _ => FIRST_ANSWERS,
    }
}
