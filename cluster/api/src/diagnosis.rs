//! The logs and diagnosis of a single node: `GET /v1/nodes/{node}/...`.

use std::collections::BTreeMap;

use riftmesh_base::consensus::RaftStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::event_history::StoredEvent;

/// The number of log lines that a node can return.
pub const LOG_LINES_MAX: u16 = 5_000;

/// The end of a node's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeLogs {
    /// The lines, oldest first, without secrets.
    pub lines: Vec<String>,
}

/// A node's part of a diagnosis.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDiagnosis {
    /// The node's view of itself and the others.
    pub state: DiagnosedState,
    /// The options that the node was started with, without secrets.
    pub options: serde_json::Value,
    /// The node's metrics in the Prometheus text format.
    pub metrics: String,
    /// The last lines of its log.
    pub log: Vec<String>,
    /// The last stored events. Empty on a worker.
    pub events: Vec<StoredEvent>,
    /// The reason that the stored events could not be read.
    pub events_error: Option<String>,
}

/// A node's view of itself and the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosedState {
    /// The version of its binary.
    pub version: String,
    /// The time on its clock, as RFC 3339.
    pub date: Option<String>,
    /// Its Raft status, if it is a voter.
    pub raft: Option<RaftStatus>,
    /// The names of the mesh's members, by the state in which this node sees them.
    pub mesh: BTreeMap<String, Vec<String>>,
}
