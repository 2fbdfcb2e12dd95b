//! The record of each node that the leader has drained, and the games that must not train because of it.

use std::collections::BTreeMap;

use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::query::SegmentEntry;
use riftmesh_statemachine::setting::SettingRecord;
use serde::Deserialize;
use serde_json::json;

use super::settings::leader_write;

/// The prefix of the records' keys. A node's id follows.
pub const PREFIX: &str = "health.drained.";
/// The value with which an operator lets a node's games train again.
const TRUSTED: &str = "trusted";
/// Games accepted this long before a drain do not train.
const EXCLUDED_BEFORE: Millis = Millis::from_secs(24 * 3_600);
const PERIODS_MAX: usize = 16;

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

    pub fn delete(&self, node: NodeId) -> Body {
        leader_write(format!("{PREFIX}{node}"), None, self.revision)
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
