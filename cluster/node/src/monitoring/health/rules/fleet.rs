//! Rules about the workers as a whole.

use riftmesh_api::problem::{ProblemKind as Code, Severity};

use crate::monitoring::health::facts::{HealthFacts, NodeFacts};
use crate::monitoring::health::memory::HealthMemory;
use crate::monitoring::health::tracker::{ProblemKey, RuleFinding};

pub fn no_workers(facts: &HealthFacts, memory: &HealthMemory) -> Option<RuleFinding> {
    if facts.cluster.is_none() || facts.nodes.iter().any(NodeFacts::takes_jobs) {
        return None;
    }
    let sessions = facts.nodes.iter().filter(|node| node.session.is_some());
    let (summary, advice) = match sessions.count() {
        0 => (
            "no worker has a session: nothing runs".to_owned(),
            "start one; `riftmesh token create` prints the command",
        ),
        sessions => (
            format!(
                "none of the {sessions} workers takes jobs: each is gone, in cooldown or being drained"
            ),
            "`riftmesh node list` shows their states",
        ),
    };
    let has_worked = |node: &NodeFacts| memory.past(node).is_some_and(|past| past.slots > 0);
    let idle =
        (facts.nodes.iter()).filter(|node| has_worked(node) && !memory.is_forgotten(facts, node));
    let finding = RuleFinding::overall(Code::NoWorkers, summary, advice);
    Some(finding.caused_by(idle.map(reason_to_be_idle)))
}

fn reason_to_be_idle(node: &NodeFacts) -> ProblemKey {
    match (node.is_lost(), node.draining) {
        (true, _) => node.absence(),
        (false, true) => (Code::NodeDrained, node.name.clone()),
        (false, false) => (Code::NodeCooldown, node.name.clone()),
    }
}

pub fn most_slots_gone(facts: &HealthFacts, memory: &HealthMemory) -> Option<RuleFinding> {
    let missing_of = |node: &NodeFacts| memory.past(node).map_or(0, |past| u64::from(past.missing));
    let is_missed = |node: &&NodeFacts| {
        missing_of(node) > 0 && node.is_lost() && !memory.is_forgotten(facts, node)
    };
    let gone: Vec<_> = facts.nodes.iter().filter(is_missed).collect();
    let missing: u64 = gone.iter().map(|node| missing_of(node)).sum();
    let left = memory.offered_slots();
    let who = match gone.as_slice() {
        _ if missing <= left => return None,
        // `no-workers` says all there is to say.
        [_] if left == 0 => return None,
        [only] => only.name.clone(),
        many => format!("{} workers", many.len()),
    };
    let all = missing + left;
    let summary =
        format!("{missing} of {all} slots are gone: {who} vanished without a drain or a leave");
    let advice = "`riftmesh members --state suspect,down` lists the machines to restart or replace; if they are gone \
        on purpose, `riftmesh silence add worker-gone --for 72h --reason intended`";
    let finding = RuleFinding::overall(Code::WorkerGone, summary, advice);
    let causes = gone.into_iter().map(NodeFacts::absence);
    Some(finding.with_severity(Severity::Warning).caused_by(causes))
}
