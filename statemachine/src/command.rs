//! The commands of the state machine. Nothing else changes the state.

use std::fmt;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::lock::LockVerb;
use crate::cluster::roster::NodeRecord;
use crate::cluster::setting::SettingWrite;
use crate::cluster::trust::TrustVerb;
use crate::learning::data::DataVerb;
use crate::note::{ModelReason, Note};
use crate::queue::job::{JobKind, MatchRecord, ModelRecord, Output};
use crate::queue::preemption::JobCheckpoint;
use crate::queue::slicing::{AttemptTime, TimeQuotas};
use crate::queue::submission::Submission;
use crate::queue::terms::{Offer, TenantShare};

mod encoding;

use encoding::EncodedBody;

pub use crate::cluster::origin::{Origin, Sequence};

/// The newest entry encoding that this build reads. It increases when the encoding changes, and old versions stay
/// readable.
///
/// Version 1 contains cluster time and commands. Version 2 adds the date between them.
pub const COMMAND_VERSION: u16 = 2;

/// One Raft log entry: commands that were packed together, and the cluster time they are applied at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Cluster time, stamped by the leader. The state machine ignores a value lower than one it has seen.
    pub now: Millis,
    /// The leader's wall-clock time in milliseconds since the Unix epoch, for display only. Needs level 8, because
    /// older builds cannot decode an entry with a date.
    pub date: Option<Millis>,
    /// The commands, in the order in which they are applied.
    pub commands: Vec<Command>,
}

impl Batch {
    /// Returns a batch without a date.
    pub fn new(now: Millis, commands: Vec<Command>) -> Self {
        Self {
            now,
            date: None,
            commands,
        }
    }

    /// Encodes the batch for the log.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Self::head(self.now, self.date, self.commands.len());
        for command in &self.commands {
            bytes.extend(riftmesh_base::encode(command));
        }
        bytes
    }

    /// Encodes the header that precedes `count` encoded commands in an entry.
    pub fn head(now: Millis, date: Option<Millis>, count: usize) -> Vec<u8> {
        match date {
            None => riftmesh_base::encode(&(1_u16, now, count)),
            Some(date) => riftmesh_base::encode(&(2_u16, now, date, count)),
        }
    }

    /// Decodes the output of [`Batch::to_bytes`]. The version is checked first, so that an entry of a newer build is
    /// never misread.
    ///
    /// # Errors
    /// Fails if the version is unknown or the bytes are invalid. The node must stop before this entry.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, BatchError> {
        let (version, rest) = riftmesh_base::codec::decode_first::<u16>(bytes)?;
        let (now, date, commands) = match version {
            1 => {
                let (now, commands) = riftmesh_base::decode(rest)?;
                (now, None, commands)
            }
            2 => {
                let (now, date, commands) = riftmesh_base::decode(rest)?;
                (now, Some(date), commands)
            }
            found => return Err(BatchError::Version { found }),
        };
        Ok(Self {
            now,
            date,
            commands,
        })
    }
}

/// An error for a log entry that is damaged or was written by a newer build. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A version this build does not know.
    #[error(
        "log entry of command version {found}: this build applies versions up to {COMMAND_VERSION}; upgrade it"
    )]
    Version {
        /// The version found.
        found: u16,
    },
    /// An upgrade to a level this build does not know.
    #[error(
        "log entry raises the cluster to level {found}: this build knows levels up to {}; upgrade it",
        crate::level::LEVEL
    )]
    Level {
        /// The unknown level.
        found: u32,
    },
    /// The bytes are not a valid batch.
    #[error("log entry: {0}")]
    Decode(#[from] riftmesh_base::DecodeError),
}

/// A command with its optional deduplication id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Set by clients that retry. A command with a known origin is not applied again: it gets the stored reply, or
    /// [`Refusal::Forgotten`](crate::Refusal::Forgotten) if that reply may have been evicted.
    pub origin: Option<Origin>,
    /// The operation to apply.
    pub body: Body,
}

/// An operation on the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedBody", into = "EncodedBody")]
pub enum Body {
    /// Sets the cluster's id. Refused if the cluster already has a different id.
    FoundCluster {
        /// The new cluster's id.
        cluster: ClusterId,
    },
    /// Adds a node to the roster, or updates its record.
    AdmitNode(NodeRecord),
    /// Removes a node whose sessions are gone.
    ForgetNode {
        /// The node to remove.
        node: NodeId,
    },
    /// Opens a worker's session. An older session of the same node ends and loses its jobs.
    OpenSession {
        /// The admitted node.
        node: NodeId,
        /// The node's generation in the mesh; must not be lower than that of its last session.
        generation: u64,
        /// The slots, device and labels that the worker offers.
        offer: Offer,
    },
    /// Ends a session. Its jobs become ready again, which counts as a loss but not as an attempt.
    ExpireSession {
        /// The session to end.
        session: SessionId,
        /// The cause of the loss.
        reason: Loss,
    },
    /// Adds jobs to the queue, all or none.
    Submit(Submission),
    /// Asks for work.
    Claim {
        /// The session that will hold the leases.
        session: SessionId,
        /// Kinds the worker can run now.
        kinds: Vec<JobKind>,
        /// The maximum number of jobs to grant.
        jobs_max: u16,
    },
    /// Reports the progress of a running job.
    Progress {
        /// The job's id.
        job: JobId,
        /// The holder's fencing token.
        token: FencingToken,
        /// The work done so far, in games or steps.
        done: u64,
        /// The total work, in the same unit.
        total: u64,
    },
    /// Completes a job. Its outputs become visible in the same entry.
    Complete {
        /// The job's id.
        job: JobId,
        /// The holder's fencing token.
        token: FencingToken,
        /// The results of the job.
        outputs: Vec<Output>,
    },
    /// Reports a failed attempt. The job is retried if its policy and `retry` allow it.
    Fail {
        /// The job's id.
        job: JobId,
        /// The holder's fencing token.
        token: FencingToken,
        /// The job's error message.
        error: String,
        /// True if another attempt could help.
        retry: bool,
    },
    /// Gives up a lease without counting a failure, for example because the process was lost or the worker is leaving.
    Release {
        /// The job's id.
        job: JobId,
        /// The holder's fencing token.
        token: FencingToken,
        /// The cause of the loss.
        reason: Loss,
    },
    /// Stops a job in any state that is not final.
    Cancel {
        /// The job to cancel.
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Makes a dead or cancelled job ready again with fresh counters.
    Requeue {
        /// The job to requeue.
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Registers an imported model as a candidate.
    RegisterModel {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The model to register.
        model: ModelRecord,
    },
    /// Records a match that was not played by a job. Duplicates are detected by `id` and ignored.
    ReportMatch {
        /// Unique name of the match.
        id: BlobHash,
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The players and the score.
        result: MatchRecord,
    },
    /// Evaluates the promotion rule on the evidence in the state and, if it says so, moves the champion pointer.
    /// Compare-and-set: refused when the champion is not `expected`.
    Promote {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The candidate to test.
        model: BlobHash,
        /// The champion the proposer saw.
        expected: Option<BlobHash>,
    },
    /// Makes a former champion the champion again.
    Rollback {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// A model that was champion before.
        model: BlobHash,
        /// If set, the command is refused unless this model is the champion.
        expected: Option<BlobHash>,
        /// An operator's text, or the scheduler's reason as a value.
        reason: Note<ModelReason>,
    },
    /// Records that a node has a copy of a blob.
    AddHolder {
        /// The hash of the blob.
        blob: BlobHash,
        /// The node that has the copy.
        node: NodeId,
    },
    /// Does nothing. Every batch advances cluster time, so an idle leader proposes this to make deadlines take effect.
    Tick,
    /// Stops granting jobs to a node.
    DrainNode {
        /// The node to drain.
        node: NodeId,
        /// The cluster time after which its running jobs are taken back, at most `DRAIN_GRACE_MAX`. `None` lets them
        /// finish.
        grace: Option<Millis>,
    },
    /// Resumes granting jobs to a drained node.
    UndrainNode {
        /// The drained node.
        node: NodeId,
    },
    /// Acquires, renews or releases a lock.
    Lock(LockVerb),
    /// Writes or deletes a setting.
    WriteSetting(SettingWrite),
    /// Takes a job from a stuck worker, as if the worker had been lost. The job becomes ready with one more loss, or
    /// cancelled if it was being cancelled.
    TakeBack {
        /// The running job.
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Rejects a candidate regardless of its evidence, by decision of an operator or the scheduler.
    RejectModel {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The candidate to reject.
        model: BlobHash,
        /// An operator's text, or the scheduler's reason as a value.
        reason: Note<ModelReason>,
    },
    /// Gives a tenant its share of the cluster, or takes it away.
    SetTenant {
        /// The tenant's name.
        tenant: String,
        /// The new share, or `None` to restore the default.
        share: Option<TenantShare>,
    },
    /// Raises the cluster's [`level`](crate::level) by one. Refused unless every voter in the roster is in
    /// `advertised`. Idempotent.
    UpgradeTo {
        /// The next level.
        level: u32,
        /// The voters whose builds support the level.
        advertised: Vec<NodeId>,
    },
    /// Changes join tokens, certificates or the certificate authority.
    Trust(TrustVerb),
    /// Replaces the checkpoint of a running job. Later grants of the job carry it. The reply is that of `Progress`.
    Checkpoint {
        /// The running job.
        job: JobId,
        /// The fencing token of the job's lease.
        token: FencingToken,
        /// The saved work from which another attempt can continue.
        checkpoint: JobCheckpoint,
    },

    /// Ends an attempt that took longer than the job's time limit. Like [`Body::Fail`] otherwise: the job is tried
    /// again if its policy allows. From level 8 on.
    TimedOut {
        /// The job's id.
        job: JobId,
        /// The holder's fencing token.
        token: FencingToken,
    },
    /// Imports or merges games, or extends the curves. Needs level 8.
    Data {
        /// The configuration whose data changes.
        configuration: ConfigurationName,
        /// The change.
        verb: DataVerb,
    },
    /// Replaces the accounts for time slicing with empty ones. Needs level 8.
    SetQuotas {
        /// At most `QUOTAS_MAX`. Without any, time slicing is off.
        quotas: TimeQuotas,
    },
    /// Charges processor time to the accounts, which the reply carries. Needs level 8.
    ReportTime {
        /// The reporting session. Attempts that it does not hold are ignored, because they may just have ended.
        session: SessionId,
        /// At most `REPORTED_ATTEMPTS_MAX`.
        attempts: Vec<AttemptTime>,
    },
}

/// The reason why a lease ended through no fault of the job.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// The session sent no keep-alive within its time to live.
    Silent,
    /// Gossip reports the node as down, and its keep-alives have stopped.
    Down,
    /// The node's supervisor reported that its process died.
    Died,
    /// A newer session of the same node replaced it.
    Replaced,
    /// The node left on purpose.
    Left,
    /// The job's own process was lost.
    Process,
    /// An operator took the job from its holder.
    TakenBack,
    /// The node was drained and did not finish the job within the grace period.
    Drained,
    /// The node cannot start the job's process, because the executable is missing or resources are exhausted. This and
    /// the following reasons need level 8 and count as returns.
    CannotStart,
    /// The node has no space left on its disk.
    NoSpace,
    /// The device that the job needs is unavailable on the node.
    NoDevice,
    /// An input file of the job is unavailable.
    MissingInput,
    /// The job made no progress on the node.
    Stalled,
}

impl Loss {
    /// Returns true if the reason means that the node cannot run the job. A return counts as neither a failure nor a
    /// loss: the job goes to another node, or is retried after a delay.
    pub fn is_return(self) -> bool {
        match self {
            Self::CannotStart
            | Self::NoSpace
            | Self::NoDevice
            | Self::MissingInput
            | Self::Stalled => true,
            Self::Silent
            | Self::Down
            | Self::Died
            | Self::Replaced
            | Self::Left
            | Self::Process
            | Self::TakenBack
            | Self::Drained => false,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Silent => "the session timed out",
            Self::Down => "the node is down",
            Self::Died => "the node's process died",
            Self::Replaced => "a newer session replaced it",
            Self::Left => "the node left",
            Self::Process => "the job's process was lost",
            Self::TakenBack => "an operator took it back",
            Self::Drained => "the node was drained",
            Self::CannotStart => "the node cannot start the job's process",
            Self::NoSpace => "the node's disk is full or not writable",
            Self::NoDevice => "the required device is unavailable",
            Self::MissingInput => "an input file is unavailable",
            Self::Stalled => "it made no progress",
        })
    }
}
