//! Formats commands, replies and effects for logs, `inspect` and test scripts.
//!
//! A fencing token is written as `entry.ordinal`, the log position of its grant.

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{BlobHash, FencingToken, NodeId};

use crate::command::{Body, Command, Origin};
use crate::effect::Effect;
use crate::learning::models::{ModelState, Verdict};
use crate::queue::job::{Grant, JobSpec, JobState};
use crate::reply::Reply;

/// Formats a token as `entry.ordinal`.
pub(crate) fn token_position(token: FencingToken) -> impl Display {
    struct TokenPosition(FencingToken);
    impl Display for TokenPosition {
        fn fmt(&self, f: &mut Formatter<'_>) -> Result {
            write!(f, "{}.{}", self.0.0 >> 16, self.0.0 & 0xffff)
        }
    }
    TokenPosition(token)
}

/// Returns a short hash, or `none`.
pub(crate) fn short(hash: Option<BlobHash>) -> String {
    hash.map_or_else(|| "none".to_owned(), |hash| hash.short())
}

/// Items with commas between them, or `nothing`.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if texts.is_empty() {
        "nothing".to_owned()
    } else {
        texts.join(", ")
    }
}

/// Returns `, ordered at NODE`, or an empty string if no node is known.
pub(crate) fn ordered(node: Option<NodeId>) -> String {
    node.map_or_else(String::new, |node| format!(", ordered at {node}"))
}

impl Display for Origin {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.earliest() {
            Some(index) => write!(f, "@{}.{index}:{}", self.client, self.count()),
            None => write!(f, "@{}.{}", self.client, self.seq),
        }
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.origin {
            Some(origin) => write!(f, "{origin} {}", self.body),
            None => self.body.fmt(f),
        }
    }
}

impl Display for Body {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::FoundCluster { cluster } => write!(f, "found cluster {cluster}"),
            Self::AdmitNode(node) => {
                write!(
                    f,
                    "admit {} {} as {} at {}",
                    node.id, node.name, node.role, node.address
                )
            }
            Self::ForgetNode { node } => write!(f, "forget {node}"),
            Self::ExpireSession { session, reason } => write!(f, "expire {session}: {reason}"),
            Self::Claim {
                session,
                kinds,
                jobs_max,
            } => write!(f, "claim up to {jobs_max} for {session} of {}", list(kinds)),
            Self::Progress {
                job,
                token,
                done,
                total,
            } => write!(
                f,
                "progress of {job} under {}: {done} of {total}",
                token_position(*token)
            ),
            Self::Complete {
                job,
                token,
                outputs,
            } => write!(
                f,
                "complete {job} under {} with {}",
                token_position(*token),
                list(outputs)
            ),
            Self::Fail {
                job,
                token,
                error,
                retry,
            } => {
                let last = if *retry { "" } else { " for good" };
                write!(
                    f,
                    "fail {job}{last} under {}: {error}",
                    token_position(*token)
                )
            }
            Self::Release { job, token, reason } => {
                write!(
                    f,
                    "release {job} under {}: {reason}",
                    token_position(*token)
                )
            }
            Self::Cancel { job, ordered_at } => write!(f, "cancel {job}{}", ordered(*ordered_at)),
            Self::Requeue { job, ordered_at } => write!(f, "requeue {job}{}", ordered(*ordered_at)),
            Self::RegisterModel {
                configuration,
                model,
            } => write!(f, "register {model} for {configuration}"),
            Self::ReportMatch {
                id,
                configuration,
                result,
            } => write!(
                f,
                "report match {} of {configuration}: {result}",
                id.short()
            ),
            Self::Promote {
                configuration,
                model,
                expected,
            } => {
                let (model, expected) = (model.short(), short(*expected));
                write!(f, "promote {model} over {expected} in {configuration}")
            }
            Self::Rollback {
                configuration,
                model,
                expected: None,
                reason,
            } => write!(
                f,
                "roll {configuration} back to {}: {reason}",
                model.short()
            ),
            Self::Rollback {
                configuration,
                model,
                expected: Some(expected),
                reason,
            } => {
                let (model, expected) = (model.short(), expected.short());
                write!(
                    f,
                    "roll {configuration} back from {expected} to {model}: {reason}"
                )
            }
            Self::AddHolder { blob, node } => write!(f, "{node} holds {}", blob.short()),
            Self::Tick => f.write_str("tick"),
            Self::DrainNode { node, grace: None } => write!(f, "drain {node}"),
            Self::UndrainNode { node } => write!(f, "stop draining {node}"),
            Self::DrainNode {
                node,
                grace: Some(grace),
            } => write!(f, "drain {node} within {grace}"),
            Self::Lock(verb) => verb.fmt(f),
            Self::WriteSetting(write) => write.fmt(f),
            Self::TakeBack { job, ordered_at } => {
                write!(f, "take {job} back{}", ordered(*ordered_at))
            }
            Self::RejectModel {
                configuration,
                model,
                reason,
            } => write!(f, "reject {} of {configuration}: {reason}", model.short()),
            Self::OpenSession {
                node,
                generation,
                offer,
            } => write!(
                f,
                "open a session of {node}, generation {generation}, {offer}"
            ),
            Self::UpgradeTo { level, advertised } => {
                write!(f, "upgrade to level {level}, known to {}", list(advertised))
            }
            Self::Checkpoint {
                job,
                token,
                checkpoint,
            } => write!(
                f,
                "checkpoint {job} under {}: {checkpoint}",
                token_position(*token)
            ),
            Self::SetTenant { tenant, share } => match share {
                Some(share) => write!(f, "give {tenant} {share}"),
                None => write!(f, "remove the share of {tenant}"),
            },
            Self::Trust(verb) => verb.fmt(f),
            Self::Submit(submission) => submission.fmt(f),
            Self::Data {
                configuration,
                verb,
            } => write!(f, "{verb} of {configuration}"),
            Self::SetQuotas { quotas } => {
                let quotas = quotas.iter().map(|(name, quota)| format!("{name}={quota}"));
                write!(f, "set the quotas to {}", list(quotas))
            }
            Self::ReportTime { session, attempts } => {
                let times = attempts
                    .iter()
                    .map(|time| format!("{} for {}", time.processor, time.job));
                write!(f, "report the processor time of {session}: {}", list(times))
            }
            Self::TimedOut { job, token } => {
                write!(
                    f,
                    "end {job} under {}: it timed out",
                    token_position(*token)
                )
            }
        }
    }
}

impl Display for JobSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} for {}", self.kind, self.configuration)
    }
}

impl Display for JobState {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Delayed { until } => write!(f, "delayed until {until}"),
            Self::Leased(lease) | Self::Cancelling(lease) => {
                let (phase, session) = (self.phase(), lease.session);
                write!(
                    f,
                    "{phase} by {session} under {}",
                    token_position(lease.token)
                )
            }
            Self::Waiting | Self::Ready | Self::Done | Self::Cancelled | Self::Dead => {
                self.phase().fmt(f)
            }
        }
    }
}

impl<N: Display> Display for ModelState<N> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Candidate => f.write_str("candidate"),
            Self::Promoted => f.write_str("promoted"),
            Self::Rejected { reason } => write!(f, "rejected ({reason})"),
            Self::Superseded => f.write_str("superseded"),
            Self::RolledBack { reason } => write!(f, "rolled back ({reason})"),
        }
    }
}

impl Display for Verdict {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Promoted { reason } => write!(f, "promoted: {reason}"),
            Self::Rejected { reason } => write!(f, "rejected: {reason}"),
            Self::Undecided { reason } => write!(f, "undecided: {reason}"),
        }
    }
}

impl Display for Grant {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} under {}", self.job, token_position(self.token))?;
        write!(f, " (attempt {}, {} losses)", self.attempt, self.losses)
    }
}

impl Display for Reply {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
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
                write!(f, "locked under {} until {until}", token_position(*token))
            }
            Self::Revision { revision } => write!(f, "revision {revision}"),
            Self::GrantedFrom {
                grants,
                checkpoints,
            } => {
                let from = checkpoints
                    .iter()
                    .map(|(job, from)| format!("{job} from {from}"));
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
                let from = checkpoints
                    .iter()
                    .map(|(job, from)| format!("{job} from {from}"));
                let options = options
                    .iter()
                    .flat_map(|(job, known)| known.iter().map(move |one| format!("{job} {one}")));
                write!(f, "granted {}; {}", list(grants), list(from.chain(options)))
            }
        }
    }
}

impl Display for Effect {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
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
            } => write!(
                f,
                "{job} is granted to {session} under {}",
                token_position(*token)
            ),
            Self::JobLost { job, token, reason } => {
                write!(
                    f,
                    "{job} under {} is lost: {reason}",
                    token_position(*token)
                )
            }
            Self::JobFailed { job, token } => {
                write!(f, "{job} under {} failed", token_position(*token))
            }
            Self::JobDone { job } => write!(f, "{job} is done"),
            Self::JobCancelling {
                job,
                session,
                token,
            } => write!(
                f,
                "{session} must stop {job} under {}",
                token_position(*token)
            ),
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
                write!(f, "lock {name} is held under {}", token_position(*token))
            }
            Self::LockReleased { name, token } => {
                write!(
                    f,
                    "lock {name} under {} is released",
                    token_position(*token)
                )
            }
            Self::LockExpired { name, token } => {
                write!(f, "lock {name} under {} expired", token_position(*token))
            }
            Self::SettingChanged { key, revision } => {
                write!(f, "setting {key} changed with revision {revision}")
            }
            Self::LevelRaised { level } => write!(f, "the cluster is at level {level}"),
            Self::TenantChanged { tenant } => write!(f, "the share of tenant {tenant} changed"),
            Self::JobRecurs { job, next } => write!(f, "{job} recurs as {next}"),
            Self::Trust(event) => event.fmt(f),
            Self::JobCheckpointed { job, token, blob } => {
                let (token, blob) = (token_position(*token), blob.short());
                write!(f, "{job} under {token} saved checkpoint {blob}")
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
                let token = token_position(*token);
                write!(
                    f,
                    "{session} must release {job} under {token} by {until} for a more urgent job"
                )
            }
            Self::ArchiveClosed { link } => write!(f, "{link} of the archive is closed"),
            Self::ArchiveStored { link } => write!(f, "{link} of the archive is stored"),
            Self::JobGaveWay { job, token } => {
                write!(f, "{job} under {} was preempted", token_position(*token))
            }
            Self::JobsOrdered { jobs, node, what } => {
                write!(f, "{} {what} by order at {node}", list(jobs))
            }
            Self::JobReturned { job, token, reason } => {
                write!(
                    f,
                    "{job} under {} is given back: {reason}",
                    token_position(*token)
                )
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
