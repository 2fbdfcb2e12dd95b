//! Decides what the leader does by itself: drains faulty nodes, and forgets absent workers and ended silences.

use riftmesh_base::Millis;
use riftmesh_statemachine::command::Body;

use super::facts::{HealthFacts, NodeFacts};
use super::memory::HealthMemory;
use super::settings::leader_write;

/// At most one in this many workers is drained by the leader.
const DRAINED_ONE_IN: usize = 5;
/// The number of drain records that are kept, because the table of records is bounded.
const RECORDS_MAX: usize = 256;

/// Returns commands to propose in order, stopping at the first that fails.
pub fn plan(facts: &HealthFacts, memory: &HealthMemory) -> Vec<Body> {
    let mut bodies = drain_one(facts, memory).map_or_else(Vec::new, Vec::from);
    bodies.extend(tidy_drains(facts));
    // The record says which files a worker has, so it stays until the worker's certificate has expired. As in a full
    // roster, the record of a drained worker, of one without a join token and of a file's last holder stays for good.
    let forgotten = facts.nodes.iter().filter(|node| {
        let has_expired = node.certificate.is_some_and(|at| at <= facts.observed.date);
        let is_needed = facts.observed.files.last_holders.contains(&node.id);
        let may_go = has_expired && !node.draining && !is_needed;
        may_go && node.session.is_none() && memory.is_forgotten(facts, node)
    });
    bodies.extend(forgotten.map(|node| Body::ForgetNode { node: node.id }));
    for (silence, record) in &facts.settings.silences {
        if record.changed + Millis(silence.for_ms) <= facts.now {
            let revision = Some(record.revision);
            bodies.push(leader_write(record.key.clone(), None, revision));
        }
    }
    bodies
}

/// Returns the reason why the leader may not drain another node, if there is one.
pub fn drain_obstacle(facts: &HealthFacts) -> Option<&'static str> {
    let fleet = || facts.nodes.iter().filter(|node| node.session.is_some());
    let drained = fleet().filter_map(|node| facts.open_drain(node)).count();
    if !facts.settings.drain {
        Some("health.drain is false")
    } else if drained >= fleet().count() / DRAINED_ONE_IN {
        Some("the leader drains at most a fifth of the workers")
    } else {
        None
    }
}

/// A faulty node that is already draining comes first and always gets its record: an operator drained it, or a leader
/// died between the two commands.
fn drain_one(facts: &HealthFacts, memory: &HealthMemory) -> Option<[Body; 2]> {
    let has_room = drain_obstacle(facts).is_none();
    let is_due = |node: &&NodeFacts| {
        facts.open_drain(node).is_none() && (node.draining || (has_room && node.session.is_some()))
    };
    let due = facts.nodes.iter().filter(is_due);
    let faulty = due.filter_map(|node| Some((node, memory.evidence.faults.get(&node.id)?)));
    let (node, fault) = faulty.min_by_key(|(node, fault)| (!node.draining, fault.code))?;
    let (node, grace) = (node.id, Some(Millis(0)));
    let record = facts.settings.drained.get(&node).cloned();
    let write = (record.unwrap_or_default()).open(node, &fault.reason, facts.now);
    Some([Body::DrainNode { node, grace }, write])
}

fn tidy_drains(facts: &HealthFacts) -> Vec<Body> {
    let records = &facts.settings.drained;
    let is_draining = |id| facts.nodes.iter().any(|it| it.id == id && it.draining);
    let mut bodies = Vec::new();
    for (node, record) in records {
        if record.is_open() && !is_draining(*node) {
            bodies.push(record.clone().close(*node, facts.now));
        }
    }
    if records.len() > RECORDS_MAX {
        let oldest = (records.iter()).min_by_key(|(_, it)| (it.is_open(), it.changed));
        bodies.extend(oldest.map(|(node, record)| record.delete(*node)));
    }
    bodies
}
