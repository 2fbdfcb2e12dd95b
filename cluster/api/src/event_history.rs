//! The events that voters keep on disk: `GET /v1/events/history`.

use std::str::FromStr;

use riftmesh_base::{LogIndex, Millis, NodeId};
use riftmesh_userio::time::parse_query_time;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// The maximum number of events per page.
pub const PAGE_EVENTS_MAX: usize = 1_000;

/// The subject of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A job became ready, was granted or ended.
    Job,
    /// The roster, a session, a drain or a cooldown changed.
    Node,
    /// Gossip saw a member come, go or fall silent.
    Mesh,
    /// A leader was elected or lost.
    Leader,
    /// A model or its match results changed.
    Model,
    /// A segment or an archive batch was added or retired.
    Data,
    /// A setting or a tenant's share changed.
    Setting,
    /// A lock was taken or freed.
    Lock,
    /// A token, key or certificate changed.
    Trust,
    /// A problem began or ended.
    Problem,
    /// The cluster was founded or upgraded, its voters changed, or the recording voter started.
    Cluster,
    /// Events may be missing before this one.
    Gap,
}

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 12] = [
        Self::Job,
        Self::Node,
        Self::Mesh,
        Self::Leader,
        Self::Model,
        Self::Data,
        Self::Setting,
        Self::Lock,
        Self::Trust,
        Self::Problem,
        Self::Cluster,
        Self::Gap,
    ];

    /// The names of the variants, in their order.
    const NAMES: [&str; 12] = [
        "job", "node", "mesh", "leader", "model", "data", "setting", "lock", "trust", "problem",
        "cluster", "gap",
    ];

    /// Returns the name used in JSON and filters.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

impl FromStr for EventKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL
            .into_iter()
            .find(|kind| kind.name() == text.trim());
        let names = Self::NAMES.join(", ");
        known.ok_or_else(|| format!("{text:?} is not a kind of event: {names}"))
    }
}

/// An event as one voter recorded it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredEvent {
    /// Milliseconds since the Unix epoch: on the leader's clock if the event's entry has a date, else on the voter's.
    pub unix_ms: Millis,
    /// The same time as RFC 3339.
    pub date: Option<String>,
    /// The event's subject.
    pub kind: EventKind,
    /// A stable name for what happened, such as `job-done`.
    #[serde(rename = "type")]
    pub what: String,
    /// The log entry that caused the event, if any.
    pub index: Option<LogIndex>,
    /// The node concerned. For a job, this is the node that ran it.
    pub node: Option<NodeId>,
    /// The node's name at that time.
    pub name: Option<String>,
    /// A description for people.
    pub text: String,
    /// The event's values, which depend on its type.
    pub detail: serde_json::Value,
}

/// Selects stored events. Gaps pass the filters for kind and node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoredEventQuery {
    /// The earliest time, in milliseconds since the Unix epoch. A query may also give an RFC 3339 date or an age.
    #[serde(default, deserialize_with = "typed_time")]
    #[schemars(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The first time that is excluded, in the same forms.
    #[serde(default, deserialize_with = "typed_time")]
    #[schemars(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Kinds of events, separated by commas.
    pub kind: Option<String>,
    /// The name or id of a node.
    pub node: Option<String>,
    /// The `cursor` or `end` of an earlier page from the same voter. The default is where the search begins.
    pub cursor: Option<u64>,
    /// The maximum number of events, at most 1,000.
    #[schemars(range(max = PAGE_EVENTS_MAX))]
    pub limit: Option<usize>,
}

fn typed_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Typed {
        Millis(u64),
        Text(String),
    }
    if !from.is_human_readable() {
        return Option::deserialize(from);
    }
    let time = Option::deserialize(from)?.map(|typed| match typed {
        Typed::Millis(millis) => Ok(millis),
        Typed::Text(text) => text
            .parse()
            .or_else(|_| parse_query_time(&text).map(|time| time.0)),
    });
    time.transpose().map_err(serde::de::Error::custom)
}

/// A page of stored events. The work per page is bounded, so a page may be empty although later ones are not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredEventPage {
    /// The matching events, in the order of the search.
    pub events: Vec<StoredEvent>,
    /// The position at which the next page starts.
    pub cursor: u64,
    /// True if stored events remain to be searched.
    pub more: bool,
    /// The position after the newest event.
    pub end: u64,
    /// The time of the oldest stored event, in milliseconds since the Unix epoch.
    pub kept_since: Option<Millis>,
    /// The bytes that this page skipped, because they were damaged or already deleted.
    pub lost_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_own_name() {
        for name in EventKind::NAMES {
            assert_eq!(name.parse().map(EventKind::name), Ok(name));
        }
        assert_eq!(EventKind::Gap as usize + 1, EventKind::NAMES.len());
    }
}
