//! Decides what the leader does by itself: drains faulty nodes, and forgets absent workers and ended silences.

use std::collections::BTreeMap;

use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::query::SegmentEntry;
use riftmesh_statemachine::setting::SettingRecord;
use serde::Deserialize;
use serde_json::json;

use super::facts::{HealthFacts, NodeFacts};
use super::memory::HealthMemory;
use super::settings::leader_write;

/// At most one in this many workers is drained by the leader.
const DRAINED_ONE_IN: usize = 5;
/// The number of drain records that are kept, because the table of records is bounded.
const RECORDS_MAX: usize = 256;

/// The prefix of the records' keys. A node's id follows.
pub const PREFIX: &str = "health.drained.";
/// The value with which an operator lets a node's games train again.
const TRUSTED: &str = "trusted";
/// Games accepted this long before a drain do not train.
const EXCLUDED_BEFORE: Millis = Millis::from_secs(24 * 3_600);
const PERIODS_MAX: usize = 16;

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
    let record = record.unwrap_or_default();
    let write = record.open(node, &fault.reason, facts.now);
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
        let oldest = records
            .iter()
            .min_by_key(|(_, it)| (it.is_open(), it.changed));
        bodies.extend(
            oldest.map(|(node, it)| leader_write(format!("{PREFIX}{node}"), None, it.revision)),
        );
    }
    bodies
}

/// The record of a node that the leader has drained, and of the games that must not train because of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct DrainRecord {
    pub reason: String,
    /// The periods of cluster time whose games do not train, oldest first. The last has no end while the drain lasts.
    excluded: Vec<(Millis, Option<Millis>)>,
    /// The cluster time of the last write. Earlier attempts no longer count against the node.
    #[serde(skip)]
    pub changed: Millis,
    #[serde(skip)]
    revision: Option<u64>,
}

impl DrainRecord {
    /// Parses a stored record. Returns `None` if it has another key or an invalid value.
    pub fn read(setting: &SettingRecord) -> Option<(NodeId, Self)> {
        let node = setting.key.strip_prefix(PREFIX)?.parse().ok()?;
        let mut record = match setting.value.as_str() {
            TRUSTED => Self::default(),
            json => serde_json::from_str(json).ok()?,
        };
        (record.changed, record.revision) = (setting.changed, Some(setting.revision));
        Some((node, record))
    }

    /// True until the leader has seen that the node was undrained or retired.
    pub fn is_open(&self) -> bool {
        matches!(self.excluded.last(), Some((_, None)))
    }

    pub fn open(mut self, node: NodeId, reason: &str, now: Millis) -> Body {
        reason.clone_into(&mut self.reason);
        if self.excluded.len() >= PERIODS_MAX {
            self.excluded.remove(0);
        }
        self.excluded.push((now.since(EXCLUDED_BEFORE), None));
        self.write(node)
    }

    /// Returns the command that lets the games after cluster time `now` train.
    pub fn close(mut self, node: NodeId, now: Millis) -> Body {
        if let Some((_, until)) = self.excluded.last_mut() {
            *until = Some(now);
        }
        self.write(node)
    }

    fn write(&self, node: NodeId) -> Body {
        let value = json!({ "reason": self.reason, "excluded": self.excluded }).to_string();
        leader_write(format!("{PREFIX}{node}"), Some(value), self.revision)
    }
}

/// Returns the leader's reason, if the node is drained for a fault.
pub fn drain_reason(state: &State, node: NodeId) -> Option<String> {
    state.node(node).filter(|entry| entry.draining)?;
    let (_, record) = DrainRecord::read(state.setting(&format!("{PREFIX}{node}"))?)?;
    record.is_open().then_some(record.reason)
}

/// The games that must not train: those of a faulty node, from 24 hours before its drain until the drain's end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExcludedGames(BTreeMap<NodeId, DrainRecord>);

impl ExcludedGames {
    pub fn of(state: &State) -> Self {
        let records = state.settings_and_records();
        Self(records.filter_map(DrainRecord::read).collect())
    }

    pub fn contains(&self, segment: &SegmentEntry) -> bool {
        let (record, at) = (self.0.get(&segment.record.holder), segment.accepted);
        let mut periods = record.into_iter().flat_map(|record| &record.excluded);
        periods.any(|(from, until)| *from <= at && until.is_none_or(|until| at <= until))
    }
}
