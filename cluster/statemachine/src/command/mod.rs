//! The commands of the state machine. Nothing else changes the state.

use std::collections::BTreeMap;
use std::fmt;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId,
};
use serde::{Deserialize, Serialize};

use crate::cluster::lock::LockVerb;
use crate::cluster::roster::NodeRecord;
use crate::cluster::setting::SettingWrite;
use crate::cluster::trust::TrustVerb;
use crate::display::{list, ordered, short, under};
use crate::files::FileVerb;
use crate::form::added;
use crate::learning::data::DataVerb;
use crate::learning::retention::Retention;
use crate::legacy::level8::slicing::{AttemptTime, TimeQuotas};
use crate::level::BASE_LEVEL;
use crate::note::{ModelReason, Note};
use crate::queue::accounts::ConfigurationWeights;
use crate::queue::attempt::ReplayDifference;
use crate::queue::job::{JobKind, JobOwner, MatchRecord, ModelRecord, Output};
use crate::queue::preemption::JobCheckpoint;
use crate::queue::submission::{NewTask, Submission};
use crate::queue::task::TaskVerb;
use crate::queue::terms::{Offer, TenantShare};

mod batch;
mod loss;

pub use batch::{Batch, BatchError, COMMAND_VERSION};
pub use loss::Loss;

pub use crate::cluster::origin::{Origin, Sequence};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Set by clients that retry. A command with a known origin is not applied again: it gets the stored reply, or
    /// [`Refusal::Forgotten`](crate::Refusal::Forgotten) if that reply may have been evicted.
    pub origin: Option<Origin>,
    pub body: Body,
}

/// An operation on the replicated state. The names of its variants and fields are part of the log's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Refused if the cluster already has a different id.
    FoundCluster {
        cluster: ClusterId,
    },
    /// Adds a node to the roster, or updates its record.
    AdmitNode(NodeRecord),
    /// Removes a node whose sessions are gone.
    ForgetNode {
        node: NodeId,
    },
    /// Opens a worker's session. An older session of the same node ends and loses its jobs.
    OpenSession {
        node: NodeId,
        /// The node's generation in the mesh; must not be lower than that of its last session.
        generation: u64,
        offer: Offer,
    },
    /// Ends a session. Its jobs become ready again, which counts as a loss but not as an attempt.
    ExpireSession {
        session: SessionId,
        reason: Loss,
    },
    /// Adds all of the jobs, or none.
    Submit(Submission),
    Claim {
        session: SessionId,
        /// Kinds the worker can run now.
        kinds: Vec<JobKind>,
        jobs_max: u16,
        /// By task, the most jobs to grant beyond `jobs_max`, of a class of which this claim gets one.
        /// They need no slot yet, because the worker runs them after that one. Needs level 9.
        #[serde(default, skip_serializing_if = "added::is_default")]
        ahead: BTreeMap<String, u16>,
    },
    Progress {
        job: JobId,
        token: FencingToken,
        /// The work done so far, in games or steps.
        done: u64,
        /// The total work, in the same unit.
        total: u64,
    },
    /// Completes a job. Its outputs become visible in the same entry.
    Complete {
        job: JobId,
        token: FencingToken,
        outputs: Vec<Output>,
        /// The processor time of this attempt, if its worker knows it. Needs level 9.
        #[serde(default, skip_serializing_if = "added::is_default")]
        processor: Option<Millis>,
    },
    /// Reports a failed attempt. The job is retried if its policy and `retry` allow it.
    Fail {
        job: JobId,
        token: FencingToken,
        error: String,
        /// True if another attempt could help.
        retry: bool,
    },
    /// Gives up a lease without counting a failure, for example because the process was lost or the worker is leaving.
    Release {
        job: JobId,
        token: FencingToken,
        reason: Loss,
    },
    /// Stops a job in any state that is not final.
    Cancel {
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Makes a dead or cancelled job ready again with fresh counters.
    Requeue {
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Registers an imported model as a candidate.
    RegisterModel {
        configuration: ConfigurationName,
        model: ModelRecord,
    },
    /// Records a match that was not played by a job. Duplicates are detected by `id` and ignored.
    ReportMatch {
        id: BlobHash,
        configuration: ConfigurationName,
        result: MatchRecord,
    },
    /// Evaluates the promotion rule on the evidence in the state and, if it says so, moves the champion pointer.
    /// Compare-and-set: refused when the champion is not `expected`.
    Promote {
        configuration: ConfigurationName,
        model: BlobHash,
        /// The champion the proposer saw.
        expected: Option<BlobHash>,
    },
    /// Makes a former champion the champion again.
    Rollback {
        configuration: ConfigurationName,
        /// A model that was champion before.
        model: BlobHash,
        /// If set, the command is refused unless this model is the champion.
        expected: Option<BlobHash>,
        /// An operator's text, or the scheduler's reason as a value.
        reason: Note<ModelReason>,
    },
    AddHolder {
        blob: BlobHash,
        node: NodeId,
    },
    /// Does nothing. Every batch advances cluster time, so an idle leader proposes this to make deadlines take effect.
    Tick,
    DrainNode {
        node: NodeId,
        /// The cluster time after which its running jobs are taken back, at most `DRAIN_GRACE_MAX`. `None` lets them
        /// finish.
        grace: Option<Millis>,
    },
    UndrainNode {
        node: NodeId,
    },
    Lock(LockVerb),
    WriteSetting(SettingWrite),
    /// Takes a job from a stuck worker, as if the worker had been lost. The job becomes ready with one more loss, or
    /// cancelled if it was being cancelled.
    TakeBack {
        job: JobId,
        /// The node at which an operator gave the order. The leader fills it in.
        ordered_at: Option<NodeId>,
    },
    /// Rejects a candidate regardless of its evidence, by decision of an operator or the scheduler.
    RejectModel {
        configuration: ConfigurationName,
        model: BlobHash,
        /// An operator's text, or the scheduler's reason as a value.
        reason: Note<ModelReason>,
    },
    /// Gives a tenant its share of the cluster, or takes it away.
    SetTenant {
        tenant: String,
        /// The new share, or `None` to restore the default.
        share: Option<TenantShare>,
    },
    /// Raises the cluster's [`level`](crate::level) by one. Refused unless every voter in the roster is in
    /// `advertised`. Idempotent.
    UpgradeTo {
        level: u32,
        /// The voters whose builds support the level.
        advertised: Vec<NodeId>,
    },
    Trust(TrustVerb),
    /// Replaces the checkpoint of a running job. Later grants of the job carry it. The reply is that of `Progress`.
    Checkpoint {
        job: JobId,
        token: FencingToken,
        checkpoint: JobCheckpoint,
    },

    /// Ends an attempt that took longer than the job's time limit. Like [`Body::Fail`] otherwise: the job is tried
    /// again if its policy allows. From level 8 on.
    TimedOut {
        job: JobId,
        token: FencingToken,
    },
    /// Ends an attempt whose replayed games differed, which counts against its node. Like [`Body::Fail`] otherwise.
    /// From level 9 on.
    ReplayDiffered {
        job: JobId,
        token: FencingToken,
        difference: ReplayDifference,
    },
    /// Imports or merges games, or extends the curves. Needs level 8.
    Data {
        configuration: ConfigurationName,
        verb: DataVerb,
    },
    /// Replaces the accounts for time slicing with empty ones. Only level 8 acts on it.
    SetQuotas {
        /// At most `QUOTAS_MAX`. Without any, time slicing is off.
        quotas: TimeQuotas,
    },
    /// Charges processor time to the accounts, which the reply carries. Only level 8 acts on it.
    ReportTime {
        /// The reporting session. Attempts that it does not hold are ignored, because they may just have ended.
        session: SessionId,
        /// At most `REPORTED_ATTEMPTS_MAX`.
        attempts: Vec<AttemptTime>,
    },
    /// Sets the weights by which configurations divide the time of the learning loop's jobs. Needs level 9.
    SetWeights {
        /// The configurations that learn. Any other has weight 1.
        weights: ConfigurationWeights,
    },
    /// Like [`Body::Submit`], whose released types cannot name a task. Needs level 9.
    SubmitTasks {
        /// The owner of the jobs. Only the scheduler may name the planner.
        owner: JobOwner,
        /// The jobs to submit, at most `SUBMIT_JOBS_MAX`.
        jobs: Vec<NewTask>,
    },
    /// Changes what a node offers or holds in the table of files. Needs level 9.
    Files {
        /// The node, which must be in the roster.
        node: NodeId,
        verb: FileVerb,
    },
    /// Moves a configuration's training window, and retires games and models beyond its limits. Needs level 9.
    Retain {
        configuration: ConfigurationName,
        retention: Retention,
    },
    /// Lets voters delete the oldest batches of the archive. The newest and those in the outbox stay. Needs level 9.
    TrimArchive {
        /// The number of the newest batch to delete.
        through: u64,
    },
    /// Needs level 9.
    Task(TaskVerb),
    /// Lets any node take a planned job that waits for one node. Unlike a new job, it keeps its checkpoint. Any other
    /// job stays as it is. Needs level 10.
    Untie {
        job: JobId,
    },
}

impl Body {
    pub fn progress(job: JobId, token: FencingToken, (done, total): (u64, u64)) -> Self {
        Self::Progress {
            job,
            token,
            done,
            total,
        }
    }

    pub fn complete(job: JobId, token: FencingToken, outputs: Vec<Output>) -> Self {
        Self::Complete {
            job,
            token,
            outputs,
            processor: None,
        }
    }

    /// Returns the first level that allows the command. The match names every variant, so that a new
    /// command cannot reach an old build by accident.
    pub fn first_level(&self) -> u32 {
        match self {
            Self::Trust(TrustVerb::CreateToken(new)) if !added::is_default(&new.rights) => 10,
            Self::Trust(TrustVerb::Allow { .. }) | Self::Untie { .. } => 10,
            Self::Data {
                verb: DataVerb::WriteOff(_),
                ..
            } => 10,
            Self::Complete { outputs, .. } if outputs.iter().any(Output::needs_level_10) => 10,
            Self::ReportMatch { result, .. } if result.needs_level_10() => 10,
            Self::Data {
                verb: DataVerb::Record(sample),
                ..
            } if !added::is_default(&sample.against_two_turn) => 10,
            Self::RejectModel { reason, .. } | Self::Rollback { reason, .. }
                if matches!(reason.value(), Some(ModelReason::TestedInPairs { .. })) =>
            {
                10
            }
            Self::Task(verb) if verb.needs_level_10() => 10,
            Self::SubmitTasks { jobs, .. } if jobs.iter().any(NewTask::needs_level_10) => 10,
            Self::OpenSession { offer, .. } if !added::is_default(&offer.abilities) => 9,
            Self::Claim { ahead, .. } if !ahead.is_empty() => 9,
            Self::Complete { processor, .. } if processor.is_some() => 9,
            Self::ReplayDiffered { .. }
            | Self::SetWeights { .. }
            | Self::SubmitTasks { .. }
            | Self::Files { .. }
            | Self::Retain { .. }
            | Self::Task(_)
            | Self::TrimArchive { .. } => 9,
            Self::TimedOut { .. }
            | Self::Data { .. }
            | Self::SetQuotas { .. }
            | Self::ReportTime { .. }
            | Self::Trust(TrustVerb::Key(_)) => 8,
            Self::Submit(submission) if submission.needs_level_8() => 8,
            Self::RejectModel { reason, .. } | Self::Rollback { reason, .. }
                if reason.value().is_some() =>
            {
                8
            }
            Self::Release { reason, .. } | Self::ExpireSession { reason, .. }
                if reason.is_return() =>
            {
                8
            }
            Self::FoundCluster { .. }
            | Self::AdmitNode(_)
            | Self::ForgetNode { .. }
            | Self::OpenSession { .. }
            | Self::ExpireSession { .. }
            | Self::Submit(_)
            | Self::Claim { .. }
            | Self::Progress { .. }
            | Self::Complete { .. }
            | Self::Fail { .. }
            | Self::Release { .. }
            | Self::Cancel { .. }
            | Self::Requeue { .. }
            | Self::RegisterModel { .. }
            | Self::ReportMatch { .. }
            | Self::Promote { .. }
            | Self::Rollback { .. }
            | Self::AddHolder { .. }
            | Self::Tick
            | Self::DrainNode { .. }
            | Self::UndrainNode { .. }
            | Self::Lock(_)
            | Self::WriteSetting(_)
            | Self::TakeBack { .. }
            | Self::RejectModel { .. }
            | Self::SetTenant { .. }
            | Self::UpgradeTo { .. }
            | Self::Trust(_)
            | Self::Checkpoint { .. } => BASE_LEVEL,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.origin {
            Some(origin) => write!(f, "{origin} {}", self.body),
            None => self.body.fmt(f),
        }
    }
}

impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FoundCluster { cluster } => write!(f, "found cluster {cluster}"),
            Self::AdmitNode(node) => {
                let (id, name, role) = (node.id, &node.name, node.role);
                write!(f, "admit {id} {name} as {role} at {}", node.address)
            }
            Self::ForgetNode { node } => write!(f, "forget {node}"),
            Self::ExpireSession { session, reason } => write!(f, "expire {session}: {reason}"),
            Self::Claim {
                session,
                kinds,
                jobs_max,
                ..
            } => write!(f, "claim up to {jobs_max} for {session} of {}", list(kinds)),
            Self::Progress {
                job,
                token,
                done,
                total,
            } => write!(f, "progress of {job} {}: {done} of {total}", under(token)),
            Self::Complete {
                job,
                token,
                outputs,
                ..
            } => write!(f, "complete {job} {} with {}", under(token), list(outputs)),
            Self::Fail {
                job,
                token,
                error,
                retry,
            } => {
                let last = if *retry { "" } else { " for good" };
                write!(f, "fail {job}{last} {}: {error}", under(token))
            }
            Self::Release { job, token, reason } => {
                write!(f, "release {job} {}: {reason}", under(token))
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
                expected,
                reason,
            } => {
                let from = expected.map_or_default(|it| format!(" from {}", it.short()));
                let model = model.short();
                write!(f, "roll {configuration} back{from} to {model}: {reason}")
            }
            Self::AddHolder { blob, node } => write!(f, "{node} holds {}", blob.short()),
            Self::Files { node, verb } => write!(f, "{node} {verb}"),
            Self::Retain {
                configuration,
                retention,
            } => {
                let start = retention.window_start;
                write!(f, "start the window of {configuration} at segment {start}")
            }
            Self::TrimArchive { through } => write!(f, "delete the archive up to batch {through}"),
            Self::Task(verb) => verb.fmt(f),
            Self::Untie { job } => write!(f, "let any node take {job}"),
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
            } => write!(f, "checkpoint {job} {}: {checkpoint}", under(token)),
            Self::SetTenant { tenant, share } => match share {
                Some(share) => write!(f, "give {tenant} {share}"),
                None => write!(f, "remove the share of {tenant}"),
            },
            Self::Trust(verb) => verb.fmt(f),
            Self::Submit(submission) => submission.fmt(f),
            Self::SubmitTasks { jobs, .. } => {
                let text = |job: &NewTask| format!("{}{}", job.spec.task, job.terms);
                write!(f, "submit {}", list(jobs.iter().map(text)))
            }
            Self::Data {
                configuration,
                verb,
            } => write!(f, "{verb} of {configuration}"),
            Self::SetQuotas { quotas } => write!(f, "set the quotas to {}", pairs(quotas)),
            Self::SetWeights { weights } => write!(f, "set the weights to {}", pairs(weights)),
            Self::ReportTime { session, attempts } => {
                let text = |time: &AttemptTime| format!("{} for {}", time.processor, time.job);
                let times = list(attempts.iter().map(text));
                write!(f, "report the processor time of {session}: {times}")
            }
            Self::ReplayDiffered {
                job,
                token,
                difference,
            } => {
                write!(f, "end {job} {}: {difference}", under(token))
            }
            Self::TimedOut { job, token } => {
                write!(f, "end {job} {}: it timed out", under(token))
            }
        }
    }
}

fn pairs(numbers: &BTreeMap<ConfigurationName, impl fmt::Display>) -> String {
    list(numbers.iter().map(|(name, n)| format!("{name}={n}")))
}
