//! The events that applying an entry produces.
//!
//! An entry has the same effects on every replica. They are notifications only: the leader uses them to wake idle
//! workers and to inform a worker that its job was cancelled.

use std::fmt;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::trust::TrustEvent;
use crate::command::Loss;
use crate::display::{list, short, under};
use crate::queue::archive::ArchiveLink;
use crate::queue::order::Ordered;

/// An event that a log entry caused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// The cluster's id was set.
    ClusterFounded {
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// A node is in the roster, or its record changed.
    NodeAdmitted {
        /// The node's id.
        node: NodeId,
    },
    /// A node will get no more work, or gets work again.
    NodeDraining {
        /// The node's id.
        node: NodeId,
        /// True if the node gets no new jobs.
        drain: bool,
    },
    /// A node left the roster.
    NodeForgotten {
        /// The node's id.
        node: NodeId,
    },
    /// A worker opened a session.
    SessionOpened {
        /// The id of the worker's session.
        session: SessionId,
        /// The node's id.
        node: NodeId,
    },
    /// A session ended. Effects for each of its jobs follow.
    SessionEnded {
        /// The id of the worker's session.
        session: SessionId,
        /// The node's id.
        node: NodeId,
        /// The cause of the loss.
        reason: Loss,
    },
    /// A job may be granted.
    JobReady {
        /// The job's id.
        job: JobId,
    },
    /// A job was granted.
    JobGranted {
        /// The job's id.
        job: JobId,
        /// The session that holds the lease.
        session: SessionId,
        /// The holder's fencing token.
        token: FencingToken,
    },
    /// A job lost its worker. `job-ready` or `job-dead` follows.
    JobLost {
        /// The job's id.
        job: JobId,
        /// The grant that ended.
        token: FencingToken,
        /// The cause of the loss.
        reason: Loss,
    },
    /// An attempt failed; the job is tried again later or is dead.
    JobFailed {
        /// The job's id.
        job: JobId,
        /// The grant that ended.
        token: FencingToken,
    },
    /// A job is done and its outputs are visible.
    JobDone {
        /// The job's id.
        job: JobId,
    },
    /// A running job was cancelled, and its worker must stop it.
    JobCancelling {
        /// The job's id.
        job: JobId,
        /// The id of the worker's session.
        session: SessionId,
        /// The holder's fencing token.
        token: FencingToken,
    },
    /// A job is cancelled.
    JobCancelled {
        /// The job's id.
        job: JobId,
    },
    /// A job is given up; its note says why.
    JobDead {
        /// The job's id.
        job: JobId,
    },
    /// A segment was added to the training data.
    SegmentAccepted {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The hash of the segment file.
        segment: BlobHash,
    },
    /// A segment is no longer listed; its bytes may be deleted.
    SegmentRetired {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The hash of the segment file.
        segment: BlobHash,
    },
    /// A candidate is in the registry.
    ModelRegistered {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The hash of the model's weights.
        model: BlobHash,
        /// The model's sequence number within the configuration.
        number: u32,
    },
    /// The champion pointer moved to a candidate.
    ModelPromoted {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The champion now.
        model: BlobHash,
        /// The champion before.
        previous: Option<BlobHash>,
    },
    /// A candidate was rejected.
    ModelRejected {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The hash of the model's weights.
        model: BlobHash,
    },
    /// The champion pointer moved back.
    ModelRolledBack {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The champion that was taken back.
        from: BlobHash,
        /// The champion now.
        to: BlobHash,
    },
    /// A model is no longer listed; its bytes may be deleted.
    ModelRetired {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The hash of the model's weights.
        model: BlobHash,
    },
    /// Games were counted.
    MatchCounted {
        /// The configuration's name, such as `hex8_2p`.
        configuration: ConfigurationName,
        /// The number of games in the match.
        games: u32,
    },
    /// A lock was taken.
    LockAcquired {
        /// The lock's name.
        name: String,
        /// The holder's fencing token.
        token: FencingToken,
    },
    /// A lock was given back.
    LockReleased {
        /// The lock's name.
        name: String,
        /// The token that is no longer valid.
        token: FencingToken,
    },
    /// A lock expired before it was released.
    LockExpired {
        /// The lock's name.
        name: String,
        /// The token that is no longer valid.
        token: FencingToken,
    },
    /// A setting was written or deleted.
    SettingChanged {
        /// The setting's key.
        key: String,
        /// The revision of the write.
        revision: u64,
    },
    /// The cluster's level was raised.
    LevelRaised {
        /// The new level.
        level: u32,
    },
    /// A tenant's share changed.
    TenantChanged {
        /// The tenant's name.
        tenant: String,
    },
    /// A recurring job finished, and its successor was submitted.
    JobRecurs {
        /// The finished job.
        job: JobId,
        /// The job's successor.
        next: JobId,
    },
    /// A join token, a certificate or the certificate authority changed.
    Trust(TrustEvent),
    /// The holder of a job has written a checkpoint.
    JobCheckpointed {
        /// The job's id.
        job: JobId,
        /// The holder's fencing token.
        token: FencingToken,
        /// The hash of the checkpoint.
        blob: BlobHash,
    },
    /// A checkpoint was replaced, or its job has ended; its bytes may be deleted.
    CheckpointRetired {
        /// The job's id.
        job: JobId,
        /// The hash of the checkpoint.
        blob: BlobHash,
    },
    /// A job is being preempted: its worker must write a checkpoint and release it.
    JobYielding {
        /// The job's id.
        job: JobId,
        /// The id of the worker's session.
        session: SessionId,
        /// The holder's fencing token.
        token: FencingToken,
        /// The cluster time at which the lease is revoked.
        until: Millis,
    },
    /// A batch of the archive is closed; its bytes are to be copied.
    ArchiveClosed {
        /// The batch's number and hash.
        link: ArchiveLink,
    },
    /// Enough nodes have a batch of the archive.
    ArchiveStored {
        /// The batch's number and hash.
        link: ArchiveLink,
    },
    /// A preempted job was released, or its lease was revoked at the deadline.
    JobGaveWay {
        /// The job's id.
        job: JobId,
        /// The grant that ended.
        token: FencingToken,
    },
    /// The preceding changes to these jobs were ordered by an operator.
    JobsOrdered {
        /// The affected jobs.
        jobs: Vec<JobId>,
        /// The node at which the order was given.
        node: NodeId,
        /// The action that was ordered.
        what: Ordered,
    },
    /// A worker returned a job that it cannot run. This counts as neither a failure nor a loss.
    JobReturned {
        /// The job's id.
        job: JobId,
        /// The grant that ended.
        token: FencingToken,
        /// The cause of the loss.
        reason: Loss,
    },
    /// A node entered a cooldown after several consecutive faults.
    CooldownStarted {
        /// The node's id.
        node: NodeId,
        /// The cluster time from which the node may run one trial job.
        until: Millis,
    },
    /// A node's cooldown was lifted.
    CooldownEnded {
        /// The node's id.
        node: NodeId,
    },
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterFounded { cluster } => write!(f, "cluster {cluster} is founded"),
            Self::NodeAdmitted { node } => write!(f, "node {node} is admitted"),
            Self::NodeDraining { node, drain: true } => write!(f, "node {node} is draining"),
            Self::NodeDraining { node, drain: false } => write!(f, "node {node} takes work again"),
            Self::NodeForgotten { node } => write!(f, "node {node} is removed from the roster"),
            Self::SessionOpened { session, node } => write!(f, "{session} of {node} is open"),
            Self::SessionEnded {
                session,
                node,
                reason,
            } => write!(f, "{session} of {node} is over: {reason}"),
            Self::JobReady { job } => write!(f, "{job} is ready"),
            Self::JobGranted {
                job,
                session,
                token,
            } => write!(f, "{job} is granted to {session} {}", under(token)),
            Self::JobLost { job, token, reason } => {
                write!(f, "{job} {} is lost: {reason}", under(token))
            }
            Self::JobFailed { job, token } => {
                write!(f, "{job} {} failed", under(token))
            }
            Self::JobDone { job } => write!(f, "{job} is done"),
            Self::JobCancelling {
                job,
                session,
                token,
            } => write!(f, "{session} must stop {job} {}", under(token)),
            Self::JobCancelled { job } => write!(f, "{job} is cancelled"),
            Self::JobDead { job } => write!(f, "{job} is dead"),
            Self::SegmentAccepted {
                configuration,
                segment,
            } => write!(
                f,
                "{configuration}: segment {} is accepted",
                segment.short()
            ),
            Self::SegmentRetired {
                configuration,
                segment,
            } => write!(f, "{configuration}: segment {} is retired", segment.short()),
            Self::ModelRegistered {
                configuration,
                model,
                number,
            } => write!(f, "{configuration}: model {number} is {}", model.short()),
            Self::ModelPromoted {
                configuration,
                model,
                previous,
            } => {
                let (model, previous) = (model.short(), short(*previous));
                write!(f, "{configuration}: {model} is champion after {previous}")
            }
            Self::ModelRejected {
                configuration,
                model,
            } => write!(f, "{configuration}: {} is rejected", model.short()),
            Self::ModelRolledBack {
                configuration,
                from,
                to,
            } => {
                let (from, to) = (from.short(), to.short());
                write!(
                    f,
                    "{configuration}: {to} is champion again instead of {from}"
                )
            }
            Self::ModelRetired {
                configuration,
                model,
            } => write!(f, "{configuration}: model {} is retired", model.short()),
            Self::MatchCounted {
                configuration,
                games,
            } => write!(f, "{configuration}: {games} games are counted"),
            Self::LockAcquired { name, token } => {
                write!(f, "lock {name} is held {}", under(token))
            }
            Self::LockReleased { name, token } => {
                write!(f, "lock {name} {} is released", under(token))
            }
            Self::LockExpired { name, token } => {
                write!(f, "lock {name} {} expired", under(token))
            }
            Self::SettingChanged { key, revision } => {
                write!(f, "setting {key} changed with revision {revision}")
            }
            Self::LevelRaised { level } => write!(f, "the cluster is at level {level}"),
            Self::TenantChanged { tenant } => write!(f, "the share of tenant {tenant} changed"),
            Self::JobRecurs { job, next } => write!(f, "{job} recurs as {next}"),
            Self::Trust(event) => event.fmt(f),
            Self::JobCheckpointed { job, token, blob } => {
                let (under, blob) = (under(token), blob.short());
                write!(f, "{job} {under} saved checkpoint {blob}")
            }
            Self::CheckpointRetired { job, blob } => {
                write!(f, "checkpoint {} of {job} is retired", blob.short())
            }
            Self::JobYielding {
                job,
                session,
                token,
                until,
            } => {
                let under = under(token);
                write!(
                    f,
                    "{session} must release {job} {under} by {until} for a more urgent job"
                )
            }
            Self::ArchiveClosed { link } => write!(f, "{link} of the archive is closed"),
            Self::ArchiveStored { link } => write!(f, "{link} of the archive is stored"),
            Self::JobGaveWay { job, token } => {
                write!(f, "{job} {} was preempted", under(token))
            }
            Self::JobsOrdered { jobs, node, what } => {
                write!(f, "{} {what} by order at {node}", list(jobs))
            }
            Self::JobReturned { job, token, reason } => {
                write!(f, "{job} {} is given back: {reason}", under(token))
            }
            Self::CooldownStarted { node, until } => {
                write!(
                    f,
                    "node {node} is in cooldown until {until} after repeated failures"
                )
            }
            Self::CooldownEnded { node } => write!(f, "node {node} is no longer in cooldown"),
        }
    }
}
