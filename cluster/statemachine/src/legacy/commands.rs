//! The positional form of commands, which levels 7 and 8 write. It is frozen: a later command has none.
//!
//! The first release wrote some commands in several forms. All of them decode to one [`Body`], and a `Body` is encoded
//! in the form that this release chose for it, so that both builds can share a log.

use std::collections::BTreeMap;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId,
};
use serde::{Deserialize, Serialize};

use crate::cluster::lock::LockVerb;
use crate::cluster::roster::NodeRecord;
use crate::cluster::setting::SettingWrite;
use crate::cluster::trust::TrustVerb;
use crate::command::{Body, Command, Loss, Origin};
use crate::learning::data::DataVerb;
use crate::legacy::level8::slicing::{AttemptTime, TimeQuotas};
use crate::note::{ModelReason, Note};
use crate::queue::job::{JobKind, JobSpec, MatchRecord, ModelRecord, Output};
use crate::queue::preemption::JobCheckpoint;
use crate::queue::submission::Submission;
use crate::queue::terms::{JobRequest, Offer, TenantShare, Terms};

/// A [`Command`] as levels 7 and 8 encode it.
#[derive(Serialize, Deserialize)]
pub struct PositionalCommand {
    origin: Option<Origin>,
    body: EncodedBody,
}

impl PositionalCommand {
    /// Converts a command, or returns `None` if it needs level 9.
    pub fn of(command: Command) -> Option<Self> {
        Some(Self {
            origin: command.origin,
            body: EncodedBody::of(command.body)?,
        })
    }
}

impl From<PositionalCommand> for Command {
    fn from(command: PositionalCommand) -> Self {
        Self {
            origin: command.origin,
            body: command.body.into(),
        }
    }
}

/// A variant's position is its tag on disk.
#[derive(Serialize, Deserialize)]
enum EncodedBody {
    FoundCluster {
        cluster: ClusterId,
    },
    AdmitNode(NodeRecord),
    ForgetNode {
        node: NodeId,
    },
    OpenSession {
        node: NodeId,
        generation: u64,
        slots: u16,
        cuda: bool,
    },
    ExpireSession {
        session: SessionId,
        reason: Loss,
    },
    Submit {
        jobs: Vec<JobSpec>,
    },
    Claim {
        session: SessionId,
        kinds: Vec<JobKind>,
        jobs_max: u16,
    },
    Progress {
        job: JobId,
        token: FencingToken,
        done: u64,
        total: u64,
    },
    Complete {
        job: JobId,
        token: FencingToken,
        outputs: Vec<Output>,
    },
    Fail {
        job: JobId,
        token: FencingToken,
        error: String,
        retry: bool,
    },
    Release {
        job: JobId,
        token: FencingToken,
        reason: Loss,
    },
    Cancel {
        job: JobId,
    },
    Requeue {
        job: JobId,
    },
    RegisterModel {
        configuration: ConfigurationName,
        model: ModelRecord,
    },
    ReportMatch {
        id: BlobHash,
        configuration: ConfigurationName,
        result: MatchRecord,
    },
    Promote {
        configuration: ConfigurationName,
        model: BlobHash,
        expected: Option<BlobHash>,
    },
    Rollback {
        configuration: ConfigurationName,
        model: BlobHash,
        reason: Note<ModelReason>,
    },
    AddHolder {
        blob: BlobHash,
        node: NodeId,
    },
    Tick,
    DrainNode {
        node: NodeId,
        drain: bool,
    },
    Lock(LockVerb),
    WriteSetting(SettingWrite),
    TakeBack {
        job: JobId,
    },
    RejectModel {
        configuration: ConfigurationName,
        model: BlobHash,
        reason: Note<ModelReason>,
    },
    SubmitWith {
        jobs: Vec<JobRequest>,
    },
    OpenWorker {
        node: NodeId,
        generation: u64,
        offer: Offer,
    },
    SetTenant {
        tenant: String,
        share: Option<TenantShare>,
    },
    UpgradeTo {
        level: u32,
        advertised: Vec<NodeId>,
    },
    Trust(TrustVerb),
    Preemption(PreemptionVerb),
    DrainWithin {
        node: NodeId,
        grace: Millis,
    },
    Order(NodeId, OrderVerb),
    PutBack {
        configuration: ConfigurationName,
        model: BlobHash,
        expected: BlobHash,
        reason: Note<ModelReason>,
    },
    SubmitJobs(Submission),
    TimedOut {
        job: JobId,
        token: FencingToken,
    },
    Data {
        configuration: ConfigurationName,
        verb: DataVerb,
    },
    SetQuotas {
        quotas: TimeQuotas,
    },
    ReportTime {
        session: SessionId,
        attempts: Vec<AttemptTime>,
    },
}

#[derive(Serialize, Deserialize)]
enum PreemptionVerb {
    Checkpoint(JobId, FencingToken, JobCheckpoint),
    SubmitPreemptible(Vec<JobRequest>),
}

#[derive(Serialize, Deserialize)]
enum OrderVerb {
    Submit {
        jobs: Vec<JobRequest>,
        preemptible: bool,
    },
    Cancel(JobId),
    Requeue(JobId),
    TakeBack(JobId),
}

/// A `match` on a `$from` that copies the variants which are the same in both enums, followed by `$arms`.
macro_rules! convert {
    ($from:ident, match $value:ident { $($arms:tt)* }) => {
        convert!($from, $value, { $($arms)* },
            FoundCluster { cluster },
            AdmitNode(inner),
            ForgetNode { node },
            ExpireSession { session, reason },
            Progress { job, token, done, total },
            Fail { job, token, error, retry },
            Release { job, token, reason },
            RegisterModel { configuration, model },
            ReportMatch { id, configuration, result },
            Promote { configuration, model, expected },
            AddHolder { blob, node },
            Tick {},
            Lock(inner),
            WriteSetting(inner),
            RejectModel { configuration, model, reason },
            SetTenant { tenant, share },
            UpgradeTo { level, advertised },
            Trust(inner),
            TimedOut { job, token },
            Data { configuration, verb },
            SetQuotas { quotas },
            ReportTime { session, attempts }
        )
    };
    ($from:ident, $value:ident, { $($arms:tt)* }, $($variant:ident $fields:tt),*) => {
        match $value {
            $($from::$variant $fields => Self::$variant $fields,)*
            $($arms)*
        }
    };
}

impl From<EncodedBody> for Body {
    fn from(encoded: EncodedBody) -> Self {
        convert!(
            EncodedBody,
            match encoded {
                EncodedBody::Claim {
                    session,
                    kinds,
                    jobs_max,
                } => Self::Claim {
                    session,
                    kinds,
                    jobs_max,
                    ahead: BTreeMap::new(),
                },
                EncodedBody::Complete {
                    job,
                    token,
                    outputs,
                } => Self::complete(job, token, outputs),
                EncodedBody::OpenSession {
                    node,
                    generation,
                    slots,
                    cuda,
                } => Self::OpenSession {
                    node,
                    generation,
                    offer: Offer::plain(slots, cuda)
                },
                EncodedBody::OpenWorker {
                    node,
                    generation,
                    offer,
                } => Self::OpenSession {
                    node,
                    generation,
                    offer
                },
                EncodedBody::Submit { jobs } => Self::submit(jobs),
                EncodedBody::SubmitWith { jobs } => Self::submit_with(jobs, false),
                EncodedBody::Preemption(PreemptionVerb::SubmitPreemptible(jobs)) =>
                    Self::submit_with(jobs, true),
                EncodedBody::SubmitJobs(submission) => Self::Submit(submission),
                EncodedBody::Preemption(PreemptionVerb::Checkpoint(job, token, checkpoint)) =>
                    Self::Checkpoint {
                        job,
                        token,
                        checkpoint
                    },
                EncodedBody::Cancel { job } => Self::cancel(job),
                EncodedBody::Requeue { job } => Self::requeue(job),
                EncodedBody::TakeBack { job } => Self::take_back(job),
                EncodedBody::Order(node, verb) => Self::from(verb).ordered_at(node),
                EncodedBody::Rollback {
                    configuration,
                    model,
                    reason,
                } => Self::Rollback {
                    configuration,
                    model,
                    expected: None,
                    reason
                },
                EncodedBody::PutBack {
                    configuration,
                    model,
                    expected,
                    reason,
                } => Self::Rollback {
                    configuration,
                    model,
                    expected: Some(expected),
                    reason
                },
                EncodedBody::DrainNode { node, drain: true } =>
                    Self::DrainNode { node, grace: None },
                EncodedBody::DrainNode { node, drain: false } => Self::UndrainNode { node },
                EncodedBody::DrainWithin { node, grace } => Self::DrainNode {
                    node,
                    grace: Some(grace)
                },
            }
        )
    }
}

impl From<OrderVerb> for Body {
    fn from(verb: OrderVerb) -> Self {
        match verb {
            OrderVerb::Submit { jobs, preemptible } => Self::submit_with(jobs, preemptible),
            OrderVerb::Cancel(job) => Self::cancel(job),
            OrderVerb::Requeue(job) => Self::requeue(job),
            OrderVerb::TakeBack(job) => Self::take_back(job),
        }
    }
}

impl EncodedBody {
    fn of(body: Body) -> Option<Self> {
        if body.first_level() > 8 {
            return None;
        }
        let encoded = convert!(
            Body,
            match body {
                Body::Claim {
                    session,
                    kinds,
                    jobs_max,
                    ..
                } => Self::Claim {
                    session,
                    kinds,
                    jobs_max,
                },
                Body::Complete {
                    job,
                    token,
                    outputs,
                    ..
                } => Self::Complete {
                    job,
                    token,
                    outputs,
                },
                Body::OpenSession {
                    node,
                    generation,
                    offer,
                } => Self::session(node, generation, offer),
                Body::Submit(submission) => Self::submission(submission),
                Body::Checkpoint {
                    job,
                    token,
                    checkpoint,
                } => Self::Preemption(PreemptionVerb::Checkpoint(job, token, checkpoint)),
                Body::Cancel { job, ordered_at } => match ordered_at {
                    Some(node) => Self::Order(node, OrderVerb::Cancel(job)),
                    None => Self::Cancel { job },
                },
                Body::Requeue { job, ordered_at } => match ordered_at {
                    Some(node) => Self::Order(node, OrderVerb::Requeue(job)),
                    None => Self::Requeue { job },
                },
                Body::TakeBack { job, ordered_at } => match ordered_at {
                    Some(node) => Self::Order(node, OrderVerb::TakeBack(job)),
                    None => Self::TakeBack { job },
                },
                Body::Rollback {
                    configuration,
                    model,
                    expected,
                    reason,
                } => match expected {
                    Some(expected) => Self::PutBack {
                        configuration,
                        model,
                        expected,
                        reason
                    },
                    None => Self::Rollback {
                        configuration,
                        model,
                        reason
                    },
                },
                Body::DrainNode { node, grace } => match grace {
                    Some(grace) => Self::DrainWithin { node, grace },
                    None => Self::DrainNode { node, drain: true },
                },
                Body::UndrainNode { node } => Self::DrainNode { node, drain: false },
                _ => return None,
            }
        );
        Some(encoded)
    }

    fn session(node: NodeId, generation: u64, offer: Offer) -> Self {
        let Offer { slots, cuda, .. } = offer;
        if offer == Offer::plain(slots, cuda) {
            return Self::OpenSession {
                node,
                generation,
                slots,
                cuda,
            };
        }
        Self::OpenWorker {
            node,
            generation,
            offer,
        }
    }

    fn submission(submission: Submission) -> Self {
        if submission.needs_level_8() {
            return Self::SubmitJobs(submission);
        }
        let preemptible = submission.yielding;
        let jobs: Vec<_> = submission.jobs.into_iter().map(|job| job.request).collect();
        match submission.ordered_at {
            Some(node) => Self::Order(node, OrderVerb::Submit { jobs, preemptible }),
            None if preemptible => Self::Preemption(PreemptionVerb::SubmitPreemptible(jobs)),
            None if jobs.iter().any(|job| job.terms != Terms::default()) => {
                Self::SubmitWith { jobs }
            }
            None => Self::Submit {
                jobs: jobs.into_iter().map(|job| job.spec).collect(),
            },
        }
    }
}
