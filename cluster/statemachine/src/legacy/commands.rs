//! Reads the positional form of commands, which levels 7 and 8 wrote. The first release had several forms of some
//! commands, and all of them decode to one [`Body`].

use std::collections::BTreeMap;

use riftmesh_base::{
    BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId,
};
use serde::Deserialize;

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
use crate::queue::terms::{JobRequest, Offer, TenantShare};

#[derive(Deserialize)]
pub(crate) struct PositionalCommand {
    origin: Option<Origin>,
    body: EncodedBody,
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
#[derive(Deserialize)]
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

#[derive(Deserialize)]
enum PreemptionVerb {
    Checkpoint(JobId, FencingToken, JobCheckpoint),
    SubmitPreemptible(Vec<JobRequest>),
}

#[derive(Deserialize)]
enum OrderVerb {
    Submit {
        jobs: Vec<JobRequest>,
        preemptible: bool,
    },
    Cancel(JobId),
    Requeue(JobId),
    TakeBack(JobId),
}

/// A `match` on an [`EncodedBody`] that copies the variants which are the same in [`Body`], followed by `$arms`.
macro_rules! convert {
    (match $value:ident { $($arms:tt)* }) => {
        convert!($value, { $($arms)* },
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
    ($value:ident, { $($arms:tt)* }, $($variant:ident $fields:tt),*) => {
        match $value {
            $(EncodedBody::$variant $fields => Self::$variant $fields,)*
            $($arms)*
        }
    };
}

impl From<EncodedBody> for Body {
    fn from(encoded: EncodedBody) -> Self {
        convert!(match encoded {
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
            EncodedBody::DrainNode { node, drain: true } => Self::DrainNode { node, grace: None },
            EncodedBody::DrainNode { node, drain: false } => Self::UndrainNode { node },
            EncodedBody::DrainWithin { node, grace } => Self::DrainNode {
                node,
                grace: Some(grace)
            },
        })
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
