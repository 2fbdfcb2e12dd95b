//! Requests and responses about a voter's log, the Raft membership and applied entries.

use std::collections::BTreeMap;

use riftmesh_base::consensus::{AutopilotReport, MemberOrder, RaftStatus};
use riftmesh_base::{LogIndex, Millis};
use riftmesh_statemachine::Effect;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `raft status`: the responding voter's view of its log and the Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RaftAnswer {
    /// The voter's Raft status.
    pub status: RaftStatus,
    /// Member names by node id. Members that are not in the roster are omitted.
    pub names: BTreeMap<String, String>,
    /// The state of the autopilot, which replaces dead voters. Only the leader knows its problem and its last step.
    #[serde(default)]
    pub autopilot: AutopilotReport,
}

/// Body of `POST /v1/raft/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// The membership change to make.
    pub order: MemberOrder,
    /// The log index of the membership that the operator saw. If the membership has changed since, nothing is done.
    pub expected: Option<LogIndex>,
}

/// The progress of a [`MemberRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberChangeAnswer {
    /// True if the change is complete. Otherwise a step was taken or is pending, and the request must be repeated.
    pub done: bool,
    /// A human-readable description of the progress.
    pub said: String,
    /// The log index of the current membership.
    pub members_index: Option<LogIndex>,
}

/// The response to `raft snapshot`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotAnswer {
    /// The last entry that the snapshot covers.
    pub index: LogIndex,
}

/// A line of `GET /v1/events`: a change to the responding voter's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "DatedLine")]
pub enum EventLine {
    /// An entry was applied.
    Applied {
        /// The entry's index. Lines arrive in index order.
        index: LogIndex,
        /// The effects of applying the entry.
        effects: Vec<Effect>,
        /// The entry's cluster time.
        at: Millis,
        /// The entry's time, as RFC 3339.
        date: Option<String>,
    },
    /// Some lines are missing here: the watcher was slow or away for too long, or a snapshot was installed.
    Gap,
}
