//! Query and response types of the HTTP API. The command line renders both text and JSON from these values.

mod job;
mod learning;
mod mesh;
mod raft;
mod trust;

use std::str::FromStr;

use riftmesh_base::{JobId, Millis, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::data::DataQuery;
use super::events::EventPageQuery;
use super::filter::{JobListQuery, ListFilter};
use super::history::HistoryQuery;
use super::problem::{ProblemEntry, SilenceEntry};

pub use job::{
    AnyJob, AttemptAnswer, JobAnswer, LockAnswer, SettingAnswer, SettingChangeAnswer, WorkAnswer,
};
pub use learning::{
    ChampionAnswer, LearningAnswer, LearningState, LearningValue, MatchRequest, ModelAnswer,
    ModelEnteredAnswer, ProgressAnswer, RunningAnswer, ValueSource, VerdictAnswer,
};
pub use mesh::{
    DEVICES_MAX, DeviceReport, GpuState, LoadReport, MemberAnswer, MeshHappening, MeshLine,
    NodeReport, PingAnswer, PingRequest, ProtocolRange, REPORT_EVERY, ReportAnswer, TimingAnswer,
};
pub use raft::{EventLine, MemberChangeAnswer, MemberRequest, RaftAnswer, SnapshotAnswer};
pub use trust::{AuthorityAnswer, CertificateAnswer, CertificatesAnswer, RotationAnswer};

/// A read-only request. Each variant names its response type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Returns a [`StatusAnswer`].
    Status,
    /// Returns a [`LeaderAnswer`].
    Leader,
    /// Returns a [`QuorumAnswer`].
    Quorum,
    /// Returns a `Vec<MemberAnswer>`.
    Members,
    /// Returns a [`JobAnswer`].
    Job(JobId),
    /// Returns a `Vec<ModelAnswer>`, newest first.
    Models,
    /// Returns the `ModelAnswer` of the model with this hash prefix or number.
    Model(String),
    /// Returns a `Vec<ProgressAnswer>`, one per configuration.
    Progress,
    /// Returns a `QueueView`.
    Queue,
    /// Returns a `Vec<LockAnswer>`, sorted by name.
    Locks,
    /// Returns a `Vec<SettingAnswer>`, sorted by key.
    Settings,
    /// Returns a `Vec<SettingChangeAnswer>`, newest first, for one setting or for all.
    SettingChanges(Option<String>),
    /// Returns a `Vec<ModelAnswer>`: a model, selected as in [`Query::Model`], followed by its known ancestors.
    Lineage(String),
    /// Returns a [`RaftAnswer`].
    Raft,
    /// Returns a `Vec<JoinTokenView>`, sorted by id.
    Tokens,
    /// Returns a [`CertificatesAnswer`].
    Certificates,
    /// Returns an [`AuthorityAnswer`].
    Authority,
    /// A [`Query::FilteredHistory`] without a filter. Workers of the last release send it during a rollout.
    History(HistoryQuery),
    /// Returns an [`OrderMark`](super::orders::OrderMark).
    OrderMark,
    /// Returns a `Vec<JobAnswer>`, newest first.
    JobList(JobListQuery),
    /// Returns a [`HistoryAnswer`](super::history::HistoryAnswer). The filter adds tenant, node and date.
    FilteredHistory(HistoryQuery, Box<ListFilter>),
    /// Returns an [`EventPage`](super::events::EventPage).
    Events(EventPageQuery),
    /// Returns games, ratings or curves.
    Data(DataQuery),
}

/// True if this JSON response is marked as linearizable, which means that a quorum confirmed it.
pub fn is_confirmed(json: &str) -> bool {
    #[derive(Deserialize)]
    struct Freshness {
        mode: ReadMode,
    }
    serde_json::from_str::<Freshness>(json).is_ok_and(|known| known.mode == ReadMode::Linearizable)
}

/// Wraps every response with the responding node and the freshness of its data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Envelope_of_{T}")]
pub struct Envelope<T> {
    /// The responding node's id.
    pub node: NodeId,
    /// The responding node's name.
    pub name: String,
    /// The consistency of the read.
    pub mode: ReadMode,
    /// The last applied log index on the node that read the state. `None` if no state was read.
    pub applied_index: Option<u64>,
    /// The Raft term on that node.
    pub term: Option<u64>,
    /// Age of that node's last contact with a leader (zero on a leader whose quorum confirmed it just now).
    pub leader_contact_ms: Option<u64>,
    /// The response body.
    pub answer: T,
}

impl<T> Envelope<T> {
    /// Replaces the body and keeps the metadata.
    pub fn with<U>(self, answer: U) -> Envelope<U> {
        Envelope {
            node: self.node,
            name: self.name,
            mode: self.mode,
            applied_index: self.applied_index,
            term: self.term,
            leader_contact_ms: self.leader_contact_ms,
            answer,
        }
    }

    /// Wraps a response that was not read from the replicated state, and so has no index or term.
    pub fn without_state(node: NodeId, name: &str, mode: ReadMode, answer: T) -> Self {
        Self {
            node,
            name: name.to_owned(),
            mode,
            applied_index: None,
            term: None,
            leader_contact_ms: None,
            answer,
        }
    }
}

/// The consistency that a response was read with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReadMode {
    /// Includes every write acknowledged before the query was sent.
    Linearizable,
    /// Read from this node's replica, which is as old as its last contact with the leader.
    Stale,
    /// Read from this node's replica, which is no older than the query allowed.
    Bounded,
    /// Built from gossip alone, without the replicated state.
    Gossip,
}

impl std::fmt::Display for ReadMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The health of the cluster, ordered from best to worst. Determines the exit code of the query commands.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// Quorum confirmed, and no problem needs attention.
    Healthy,
    /// Quorum confirmed, but there are problems.
    Degraded,
    /// No quorum, or none could be confirmed.
    NoQuorum,
}

impl std::fmt::Display for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::NoQuorum => "no quorum",
        })
    }
}

/// The response to `status`: an overview of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatusAnswer {
    /// The overall health.
    pub health: Health,
    /// The summary of each problem that needs attention. Empty if the cluster is healthy.
    pub problems: Vec<String>,
    /// All problems, including notes and silenced ones, worst first.
    #[serde(default)]
    pub problem_details: Vec<ProblemEntry>,
    /// The silences that have not ended.
    #[serde(default)]
    pub silences: Vec<SilenceEntry>,
    /// The cluster's id, none before it is founded.
    pub cluster: Option<String>,
    /// The current leader.
    pub leader: LeaderAnswer,
    /// The state of the voters.
    pub quorum: QuorumAnswer,
    /// The number of members known to gossip or the roster.
    pub members: usize,
    /// The number of members that are up.
    pub members_up: usize,
    /// The number of open worker sessions.
    pub sessions: usize,
    /// The number of job slots in those sessions.
    pub slots: u32,
    /// The number of jobs in each state.
    pub jobs: JobCounts,
    /// The progress of each configuration's learning loop.
    pub progress: Vec<ProgressAnswer>,
}

/// The number of jobs in each state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobCounts {
    /// Waiting for other jobs, or delayed.
    pub waiting: u64,
    /// Ready to be granted.
    pub ready: u64,
    /// Granted, or being cancelled.
    pub running: u64,
    /// Done since the cluster was founded.
    pub done: u64,
    /// Dead or quarantined.
    pub dead: u64,
}

/// The response to `leader`: the current leader and its last confirmation by a quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaderAnswer {
    /// The leader, none when unknown.
    pub node: Option<NodeId>,
    /// The leader's name.
    pub name: Option<String>,
    /// The leader's QUIC address.
    pub address: Option<String>,
    /// The current Raft term.
    pub term: u64,
    /// Age of the last acknowledgement by a quorum, as known to the leader itself.
    pub quorum_ack_ms: Option<u64>,
    /// True if a quorum acknowledged the leader during this query.
    pub confirmed: bool,
}

/// The response to `quorum`: the state of each voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuorumAnswer {
    /// True if a quorum was confirmed during this query.
    pub confirmed: bool,
    /// All voters of the cluster.
    pub voters: Vec<VoterAnswer>,
    /// The number of voters that form a quorum.
    pub needed: usize,
    /// The number of further voters that can fail without losing quorum, if known.
    pub failure_tolerance: Option<usize>,
}

/// One voter as the answering node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VoterAnswer {
    /// The voter's node id.
    pub node: NodeId,
    /// The voter's name.
    pub name: String,
    /// The voter's QUIC address.
    pub address: String,
    /// True if this voter is the leader.
    pub leader: bool,
    /// True if gossip reports the voter as up. `None` if gossip has not seen it.
    pub up: Option<bool>,
    /// Entries behind the leader, known on the leader only.
    pub lag: Option<u64>,
    /// Age of its last acknowledgement, known on the leader only.
    pub contact_ms: Option<u64>,
}

/// The value of the `?read=` parameter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadConsistency {
    /// A linearizable read if a quorum confirms it in time. Otherwise a local read, marked as stale.
    #[default]
    Newest,
    /// A linearizable read or an error: `linearizable`.
    Linearizable,
    /// A local read if the replica is at most this old, otherwise the newest state: `bounded:500`, in milliseconds.
    Bounded(Millis),
    /// A local read, however old the replica is: `stale`.
    Stale,
}

impl FromStr for ReadConsistency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bounded = || text.strip_prefix("bounded:")?.parse().ok().map(Millis);
        match text {
            "linearizable" => Ok(Self::Linearizable),
            "stale" => Ok(Self::Stale),
            _ => bounded().map(Self::Bounded).ok_or_else(|| {
                format!(
                    "`{text}` is not a read mode; expected one of: linearizable, bounded:MILLISECONDS, stale"
                )
            }),
        }
    }
}
