//! The replies of the state machine. Every command gets exactly one reply, which may be a refusal.

use std::fmt;

use riftmesh_base::{BlobHash, FencingToken, JobId, LogIndex, Millis, SessionId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::cluster::trust::JoinFault;
use crate::display::{list, short, under};
use crate::learning::models::Verdict;
use crate::legacy::level8::slicing::TimeAccounts;
use crate::queue::job::Grant;
use crate::queue::preemption::JobCheckpoint;
use crate::queue::submission::JobOption;

/// The result of handling a command: its reply, or the cause for which it is refused.
pub(crate) type Replied = Result<Reply, Cause>;

/// The answer to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Reply {
    /// The command succeeded and has no result.
    Done,
    /// A session was opened.
    Session {
        /// The id of the worker's session.
        session: SessionId,
        /// The time after which the session expires without a keep-alive.
        ttl: Millis,
    },
    /// Jobs were entered, or found by their unique key, in the order submitted.
    Submitted {
        /// The ids of the jobs.
        jobs: Vec<JobId>,
    },
    /// The reply to a claim.
    Granted {
        /// The granted jobs. May be empty.
        grants: Vec<Grant>,
    },
    /// The promotion rule was evaluated.
    Judged {
        /// The result of the test, with its explanation.
        verdict: Verdict,
        /// The champion now.
        champion: Option<BlobHash>,
    },
    /// The job was cancelled. After a progress report, the worker must stop and release the job. After a completion,
    /// a failure or a release, the lease has ended and the outputs are discarded.
    Cancelled {
        /// The job's id.
        job: JobId,
    },
    /// The command was refused and changed nothing.
    Refused(Refusal),
    /// The lock is held.
    Locked {
        /// The fencing token. The protected resource must refuse lower tokens.
        token: FencingToken,
        /// Cluster time until which it is held.
        until: Millis,
    },
    /// A setting was written.
    Revision {
        /// The revision of the write.
        revision: u64,
    },
    /// Like `granted`, with checkpoints from which jobs can resume.
    GrantedFrom {
        /// The granted jobs.
        grants: Vec<Grant>,
        /// The checkpoints of the jobs that have one.
        checkpoints: Vec<(JobId, JobCheckpoint)>,
    },
    /// The progress or checkpoint was recorded, and the job is being preempted. The worker should write a checkpoint
    /// and release the job, which counts as neither an attempt nor a loss.
    Yield {
        /// The job's id.
        job: JobId,
        /// The cluster time at which the lease is revoked.
        until: Millis,
    },
    /// Like `granted-from`, with the options of the jobs.
    GrantedWith {
        /// The granted jobs.
        grants: Vec<Grant>,
        /// The checkpoints of the jobs that have one.
        checkpoints: Vec<(JobId, JobCheckpoint)>,
        /// The options of the jobs that have any.
        options: Vec<(JobId, Vec<JobOption>)>,
    },
    /// A worker's report of processor time was recorded.
    Accounts {
        /// The accounts, including that time.
        accounts: TimeAccounts,
    },
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = |(job, from): &(JobId, JobCheckpoint)| format!("{job} from {from}");
        match self {
            Self::Done => f.write_str("done"),
            Self::Session { session, ttl } => {
                write!(f, "session {session}, may be silent for {ttl}")
            }
            Self::Submitted { jobs } => write!(f, "submitted {}", list(jobs)),
            Self::Granted { grants } => write!(f, "granted {}", list(grants)),
            Self::Judged { verdict, champion } => {
                write!(f, "{verdict}; the champion is {}", short(*champion))
            }
            Self::Cancelled { job } => write!(f, "{job} was cancelled"),
            Self::Refused(refusal) => write!(f, "refused: {refusal}"),
            Self::Locked { token, until } => {
                write!(f, "locked {} until {until}", under(token))
            }
            Self::Revision { revision } => write!(f, "revision {revision}"),
            Self::GrantedFrom {
                grants,
                checkpoints,
            } => {
                let from = checkpoints.iter().map(from);
                write!(f, "granted {}; {}", list(grants), list(from))
            }
            Self::Accounts { accounts } => {
                let used = accounts
                    .iter()
                    .map(|(name, account)| format!("{name} {}", account.used));
                write!(f, "recorded; used: {}", list(used))
            }
            Self::Yield { job, until } => write!(f, "recorded; release {job} by {until}"),
            Self::GrantedWith {
                grants,
                checkpoints,
                options,
            } => {
                let from = checkpoints.iter().map(from);
                let options = options
                    .iter()
                    .flat_map(|(job, known)| known.iter().map(move |one| format!("{job} {one}")));
                write!(f, "granted {}; {}", list(grants), list(from.chain(options)))
            }
        }
    }
}

/// The reason why a command was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, JsonSchema)]
pub enum Refusal {
    /// The token does not match the job's current lease.
    #[error("fenced: the grant of {job} is over")]
    Fenced {
        /// The job's id.
        job: JobId,
    },
    /// The session has ended; open a new one.
    #[error("session {0} is over; open a new one")]
    SessionOver(SessionId),
    /// The named object does not exist.
    #[error("there is no {0}")]
    Unknown(String),
    /// The current state of the object does not allow the command.
    #[error("{0}")]
    Conflict(String),
    /// The command breaks a rule or a bound; repeating it will not help.
    #[error("{0}")]
    Invalid(String),
    /// A bound is reached; try again later.
    #[error("{what} is full ({max}); try again in {retry_after}")]
    Full {
        /// The name of the full table.
        what: String,
        /// The limit that was reached.
        max: u64,
        /// The suggested delay before a retry.
        retry_after: Millis,
    },
    /// This origin has sent a later command already.
    #[error("stale sequence number {seq}; the last one seen is {last}")]
    StaleSequence {
        /// The sequence number of the refused command.
        seq: u64,
        /// The client's highest applied sequence number.
        last: u64,
    },
    /// The lock is already held; try again later.
    #[error("lock `{name}` is held by {owner}; try again in {retry_after}")]
    LockHeld {
        /// The lock's name.
        name: String,
        /// The name of the current holder.
        owner: String,
        /// The time until the lock expires, unless it is renewed.
        retry_after: Millis,
    },
    /// The token does not belong to the lock's current holder.
    #[error("fenced: lock `{name}` is not held under this token")]
    LockLost {
        /// The lock's name.
        name: String,
    },
    /// The node may not join or renew its certificate, or it was revoked.
    #[error(transparent)]
    NotWelcome(JoinFault),
    /// The client may have been evicted from the client table. The command was not applied now, but may have been
    /// applied earlier. If this was its first transmission, the client may send it again as a new command.
    #[error(
        "the command may already have been applied: replies up to entry {since} are no longer stored"
    )]
    Forgotten {
        /// The log index after which no client has been evicted.
        since: LogIndex,
    },
}
