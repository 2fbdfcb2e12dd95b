//! The records and replies of the reference model.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, FencingToken, JobId, NodeId, SessionId};
use riftmesh_statemachine::job::{JobPhase, JobSpec, Output};
use riftmesh_statemachine::slicing::TimeAccounts;
use riftmesh_statemachine::terms::Terms;

/// A reply without its message text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Done,
    Session(SessionId),
    Submitted(Vec<JobId>),
    /// Job, token, attempt, losses.
    Granted(Vec<(JobId, FencingToken, u32, u32)>),
    Judged(&'static str, Option<BlobHash>),
    Cancelled,
    Locked(FencingToken, u64),
    Revision(u64),
    /// Like `Granted`, with the checkpoint blob of each job that has one.
    GrantedFrom(Vec<(JobId, FencingToken, u32, u32)>, Vec<(JobId, BlobHash)>),
    /// Like `GrantedFrom`, with the time limit of each job that has one.
    GrantedWith(
        Vec<(JobId, FencingToken, u32, u32)>,
        Vec<(JobId, BlobHash)>,
        Vec<(JobId, u64)>,
    ),
    /// The preempted job and its deadline.
    Yield(JobId, u64),
    Accounts(TimeAccounts),
    Refused(&'static str),
}

/// A client with the sequence number, reply and log index of its last command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainClient {
    pub client: u64,
    pub seq: u64,
    pub answer: Answer,
    pub index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainJob {
    pub id: JobId,
    pub spec: JobSpec,
    pub phase: JobPhase,
    pub until: u64,
    pub holder: Option<SessionId>,
    pub token: Option<FencingToken>,
    pub failures: u32,
    pub losses: u32,
    pub submitted: u64,
    pub outputs: Vec<Output>,
    pub terms: Terms,
    pub yields: bool,
    pub is_planned: bool,
    pub has_purpose: bool,
    pub checkpoint: Option<BlobHash>,
    /// The node that holds it, or held it last.
    pub node: Option<NodeId>,
    /// The node and outcome of each recent attempt.
    pub attempts: Vec<(NodeId, &'static str)>,
    /// The time until which the job prefers a node on which it has had no fault.
    pub elsewhere: Option<u64>,
    pub limit: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreemptionRequest {
    pub job: JobId,
    pub urgent: JobId,
    pub until: u64,
}

#[derive(Debug, Clone)]
pub struct PlainSession {
    pub id: SessionId,
    pub node: NodeId,
    pub slots: u16,
    pub cuda: bool,
    pub memory: u32,
    pub labels: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct PlainModel {
    pub hash: BlobHash,
    pub state: &'static str,
    /// Counted matches: opponent, wins, losses.
    pub matches: Vec<(Option<BlobHash>, u32, u32)>,
}

#[derive(Debug, Default)]
pub struct PlainNode {
    pub generation: u64,
    pub draining: bool,
    /// The client with which the node left.
    pub closed_by: Option<u64>,
    /// The deadline of the node's drain.
    pub drained_by: Option<u64>,
    /// The number of attempts per outcome.
    pub tally: BTreeMap<&'static str, u64>,
    /// The jobs with a fault since the node last completed a job.
    pub faults: Vec<JobId>,
    /// The end of the cooldown, after which the node gets one job at a time.
    pub cooldown_until: Option<u64>,
}
