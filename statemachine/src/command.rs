//! What can be asked of the replicated state. One closed enum; nothing changes the state but these.

use std::fmt;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, JobId, Millis, NodeId, SessionId, Token,
};
use serde::{Deserialize, Serialize};

use crate::hold::JobCheckpoint;
use crate::job::{JobKind, MatchRecord, ModelRecord, Output};
use crate::lock::LockVerb;
use crate::note::{ModelReason, Note};
use crate::roster::NodeRecord;
use crate::setting::SettingWrite;
use crate::submission::Submission;
use crate::terms::{Offer, TenantShare};
use crate::trust::TrustVerb;

mod encoding;

use encoding::EncodedBody;

pub use crate::origin::{Origin, Sequence};

/// The highest version of an entry's encoding that this build reads. It rises when the bytes of an entry change, and
/// old versions stay readable: entries replay the same for ever.
///
/// Entries of version 1 have cluster time and commands; those of version 2 have the date between them.
pub const COMMAND_VERSION: u16 = 2;

/// One Raft log entry: commands that were packed together, and the cluster time they are applied at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Cluster time, stamped by the leader. The state machine ignores a value lower than one it has seen.
    pub now: Millis,
    /// The leader's wall clock, in milliseconds since the Unix epoch. Only for people, who want to know when something
    /// happened: no decision depends on it. From level 8 on; builds that know no such level cannot read such an entry.
    pub date: Option<Millis>,
    /// In order.
    pub commands: Vec<Command>,
}

impl Batch {
    /// A batch without a date.
    pub fn new(now: Millis, commands: Vec<Command>) -> Self {
        Self {
            now,
            date: None,
            commands,
        }
    }

    /// Its bytes, as they stand in the log.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Self::head(self.now, self.date, self.commands.len());
        for command in &self.commands {
            bytes.extend(riftmesh_base::encode(command));
        }
        bytes
    }

    /// The bytes in front of `count` encoded commands, which make a whole entry with them.
    pub fn head(now: Millis, date: Option<Millis>, count: usize) -> Vec<u8> {
        match date {
            None => riftmesh_base::encode(&(1_u16, now, count)),
            Some(date) => riftmesh_base::encode(&(2_u16, now, date, count)),
        }
    }

    /// Reads what [`Batch::to_bytes`] wrote. The version is looked at before anything else, so that an entry of a
    /// later build stops this one instead of being misread.
    ///
    /// # Errors
    /// [`BatchError`]; the node must stop before this entry.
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

/// Why the bytes of a log entry cannot be applied. The log was written by a later build or is damaged; the state is
/// untouched.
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
        /// The level.
        found: u32,
    },
    /// Not a batch.
    #[error("log entry: {0}")]
    Decode(#[from] riftmesh_base::DecodeError),
}

/// A command and who sent it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Set by clients that may repeat themselves: a command whose origin was seen before is not applied again;
    /// the stored reply is given, or [`Refusal::Forgotten`](crate::Refusal::Forgotten) if it is kept no more.
    pub origin: Option<Origin>,
    /// What to do.
    pub body: Body,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedBody", into = "EncodedBody")]
pub enum Body {
    /// First entry of a cluster: names it. Refused when the cluster has a name.
    FoundCluster {
        /// The minted id.
        cluster: ClusterId,
    },
    /// Enters a node in the roster, or updates its record.
    AdmitNode(NodeRecord),
    /// Removes a node whose sessions are gone.
    ForgetNode {
        /// Which.
        node: NodeId,
    },
    /// Begins a life of a worker. An older session of the same node ends and its jobs are lost to it.
    OpenSession {
        /// The admitted node.
        node: NodeId,
        /// The node's generation in the mesh; must not be lower than that of its last session.
        generation: u64,
        /// The slots, device and labels that the worker offers.
        offer: Offer,
    },
    /// Ends a session; its jobs become ready again, with one loss more and no attempt burnt.
    ExpireSession {
        /// Which.
        session: SessionId,
        /// Why.
        reason: Loss,
    },
    /// Adds jobs to the queue, all or none.
    Submit(Submission),
    /// Asks for work.
    Claim {
        /// On behalf of this session.
        session: SessionId,
        /// Kinds the worker can run now.
        kinds: Vec<JobKind>,
        /// At most this many jobs.
        jobs_max: u16,
    },
    /// Says how far a job is.
    Progress {
        /// The job.
        job: JobId,
        /// Its current token.
        token: Token,
        /// Done, in the kind's unit.
        done: u64,
        /// Out of.
        total: u64,
    },
    /// Ends a job well: its outputs become visible in the same entry.
    Complete {
        /// The job.
        job: JobId,
        /// Its current token.
        token: Token,
        /// What it made.
        outputs: Vec<Output>,
    },
    /// Ends an attempt badly. The job is tried again if the policy and `retry` allow.
    Fail {
        /// The job.
        job: JobId,
        /// Its current token.
        token: Token,
        /// What went wrong.
        error: String,
        /// Whether another attempt could help.
        retry: bool,
    },
    /// Gives a job back without blame: its process was lost, or the worker is leaving.
    Release {
        /// The job.
        job: JobId,
        /// Its current token.
        token: Token,
        /// Why.
        reason: Loss,
    },
    /// Stops a job in any state that is not final.
    Cancel {
        /// Which.
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Makes a dead or cancelled job ready again with fresh counters.
    Requeue {
        /// Which.
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Enters a model from outside the loop as a candidate.
    RegisterModel {
        /// For which configuration.
        configuration: ConfigurationName,
        /// The model.
        model: ModelRecord,
    },
    /// Enters match evidence from outside the loop. `id` is unique; a repeat changes nothing.
    ReportMatch {
        /// Unique name of the match.
        id: BlobHash,
        /// For which configuration.
        configuration: ConfigurationName,
        /// The result.
        result: MatchRecord,
    },
    /// Evaluates the promotion rule on the evidence in the state and, if it says so, moves the champion pointer.
    /// Compare-and-set: refused when the champion is not `expected`.
    Promote {
        /// For which configuration.
        configuration: ConfigurationName,
        /// The candidate.
        model: BlobHash,
        /// The champion the proposer saw.
        expected: Option<BlobHash>,
    },
    /// Puts a former champion back. An operator's decision, recorded as such.
    Rollback {
        /// For which configuration.
        configuration: ConfigurationName,
        /// A model that was champion before.
        model: BlobHash,
        /// If set, the command is refused unless this model is the champion.
        expected: Option<BlobHash>,
        /// An operator's text, or the scheduler's reason as a value.
        reason: Note<ModelReason>,
    },
    /// A node has a copy of a blob.
    AddHolder {
        /// The blob.
        blob: BlobHash,
        /// The node.
        node: NodeId,
    },
    /// Lets time pass: delayed jobs whose time has come become ready. Every batch does that; this one only carries
    /// the time when there is nothing else to say.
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
    /// Takes, holds or gives back a lock.
    Lock(LockVerb),
    /// Writes or deletes a setting.
    WriteSetting(SettingWrite),
    /// Takes a job from whoever holds it, as if the holder had been lost: its token is over, the job is ready again with
    /// one loss more, or cancelled if that was being waited for. An operator's decision about a holder that is stuck.
    TakeBack {
        /// Which.
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Rejects a candidate whatever its evidence: an operator's decision, or the leader's about one that fell below a floor.
    RejectModel {
        /// For which configuration.
        configuration: ConfigurationName,
        /// The candidate.
        model: BlobHash,
        /// An operator's text, or the scheduler's reason as a value.
        reason: Note<ModelReason>,
    },
    /// Gives a tenant its share of the cluster, or takes it away.
    SetTenant {
        /// Whose.
        tenant: String,
        /// What it is entitled to from now on; none for what anybody is.
        share: Option<TenantShare>,
    },
    /// Raises the level of the cluster by one (see [`level`](crate::level)). Refused unless every voter in the roster is
    /// among those that have said they know it; a repeat changes nothing.
    UpgradeTo {
        /// The next level.
        level: u32,
        /// Voters whose builds know it.
        advertised: Vec<NodeId>,
    },
    /// Changes who may join and who is trusted.
    Trust(TrustVerb),
    /// Replaces the checkpoint of a running job. Later grants of the job carry it. The reply is that of `Progress`.
    Checkpoint {
        /// The running job.
        job: JobId,
        /// The fencing token of the job's lease.
        token: Token,
        /// The saved work from which another attempt can continue.
        checkpoint: JobCheckpoint,
    },

    /// Ends an attempt that took longer than the job's time limit. Like [`Body::Fail`] otherwise: the job is tried again
    /// if its policy allows. From level 8 on.
    TimedOut {
        /// The job.
        job: JobId,
        /// Its current token.
        token: Token,
    },
}

/// Why a grant ended without the job's fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// The session fell silent for longer than it may.
    Silent,
    /// Gossip and silence agree that the node is down.
    Down,
    /// The node's supervisor testified that its process died.
    Died,
    /// A newer session of the same node replaced it.
    Replaced,
    /// The node left on purpose.
    Left,
    /// The job's own process was lost.
    Process,
    /// An operator took the job from its holder.
    TakenBack,
    /// The node was drained, and did not finish it in the time it was given.
    Drained,
    /// The node cannot start the job's process: its program file is gone, or there is no room for another process. Like
    /// the reasons behind this one: from level 8 on, and neither an attempt nor a loss of the job ([`Loss::is_return`]).
    CannotStart,
    /// The node has no space left on its disk.
    NoSpace,
    /// The node does not get the device that the job needs.
    NoDevice,
    /// A file that the job needs is nowhere to be had now.
    MissingInput,
    /// The job made no progress on the node.
    Stalled,
}

impl Loss {
    /// Whether a node gives a job back with this because it cannot run it there. The job is as good as before: it goes
    /// to another node if there is one, and otherwise comes back after a while.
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
            Self::Silent => "the session fell silent",
            Self::Down => "the node is down",
            Self::Died => "the node's process died",
            Self::Replaced => "a newer session replaced it",
            Self::Left => "the node left",
            Self::Process => "the job's process was lost",
            Self::TakenBack => "an operator took it back",
            Self::Drained => "the node was drained",
            Self::CannotStart => "the node cannot start the job's process",
            Self::NoSpace => "the node's disk is full",
            Self::NoDevice => "the node does not get the device it needs",
            Self::MissingInput => "a file it needs is not to be had now",
            Self::Stalled => "it made no progress",
        })
    }
}
