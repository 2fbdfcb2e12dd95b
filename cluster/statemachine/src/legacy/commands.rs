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

/// Converts the commands of an entry, each of which is its origin followed by its body.
pub(crate) fn convert(old: Vec<(Option<Origin>, OldBody)>) -> Vec<Command> {
    let command = |(origin, body): (_, OldBody)| Command {
        origin,
        body: body.into(),
    };
    old.into_iter().map(command).collect()
}

/// A variant's position is its tag on disk. Its fields have no names there, so the conversion below names them.
#[derive(Deserialize)]
pub(crate) enum OldBody {
    FoundCluster(ClusterId),
    AdmitNode(NodeRecord),
    ForgetNode(NodeId),
    OpenSession(NodeId, u64, u16, bool),
    ExpireSession(SessionId, Loss),
    Submit(Vec<JobSpec>),
    Claim(SessionId, Vec<JobKind>, u16),
    Progress(JobId, FencingToken, u64, u64),
    Complete(JobId, FencingToken, Vec<Output>),
    Fail(JobId, FencingToken, String, bool),
    Release(JobId, FencingToken, Loss),
    Cancel(JobId),
    Requeue(JobId),
    RegisterModel(ConfigurationName, ModelRecord),
    ReportMatch(BlobHash, ConfigurationName, MatchRecord),
    Promote(ConfigurationName, BlobHash, Option<BlobHash>),
    Rollback(ConfigurationName, BlobHash, Note<ModelReason>),
    AddHolder(BlobHash, NodeId),
    Tick,
    DrainNode(NodeId, bool),
    Lock(LockVerb),
    WriteSetting(SettingWrite),
    TakeBack(JobId),
    RejectModel(ConfigurationName, BlobHash, Note<ModelReason>),
    SubmitWith(Vec<JobRequest>),
    OpenWorker(NodeId, u64, Offer),
    SetTenant(String, Option<TenantShare>),
    UpgradeTo(u32, Vec<NodeId>),
    Trust(TrustVerb),
    Preemption(PreemptionVerb),
    DrainWithin(NodeId, Millis),
    Order(NodeId, OrderVerb),
    PutBack(ConfigurationName, BlobHash, BlobHash, Note<ModelReason>),
    SubmitJobs(Submission),
    TimedOut(JobId, FencingToken),
    Data(ConfigurationName, DataVerb),
    SetQuotas(TimeQuotas),
    ReportTime(SessionId, Vec<AttemptTime>),
}

#[derive(Deserialize)]
pub(crate) enum PreemptionVerb {
    Checkpoint(JobId, FencingToken, JobCheckpoint),
    SubmitPreemptible(Vec<JobRequest>),
}

#[derive(Deserialize)]
pub(crate) enum OrderVerb {
    Submit(Vec<JobRequest>, bool),
    Cancel(JobId),
    Requeue(JobId),
    TakeBack(JobId),
}

impl From<OldBody> for Body {
    fn from(old: OldBody) -> Self {
        match old {
            OldBody::FoundCluster(cluster) => Self::FoundCluster { cluster },
            OldBody::AdmitNode(record) => Self::AdmitNode(record),
            OldBody::ForgetNode(node) => Self::ForgetNode { node },
            OldBody::OpenSession(node, generation, slots, cuda) => {
                OldBody::OpenWorker(node, generation, Offer::plain(slots, cuda)).into()
            }
            OldBody::ExpireSession(session, reason) => Self::ExpireSession { session, reason },
            OldBody::Submit(jobs) => Self::submit(jobs),
            OldBody::Claim(session, kinds, jobs_max) => Self::Claim {
                session,
                kinds,
                jobs_max,
                ahead: BTreeMap::new(),
            },
            OldBody::Progress(job, token, done, total) => Self::progress(job, token, (done, total)),
            OldBody::Complete(job, token, outputs) => Self::complete(job, token, outputs),
            OldBody::Fail(job, token, error, retry) => Self::Fail {
                job,
                token,
                error,
                retry,
            },
            OldBody::Release(job, token, reason) => Self::Release { job, token, reason },
            OldBody::Cancel(job) => Self::cancel(job),
            OldBody::Requeue(job) => Self::requeue(job),
            OldBody::RegisterModel(configuration, model) => Self::RegisterModel {
                configuration,
                model,
            },
            OldBody::ReportMatch(id, configuration, result) => Self::ReportMatch {
                id,
                configuration,
                result,
            },
            OldBody::Promote(configuration, model, expected) => Self::Promote {
                configuration,
                model,
                expected,
            },
            OldBody::Rollback(configuration, model, reason) => Self::Rollback {
                configuration,
                model,
                expected: None,
                reason,
            },
            OldBody::AddHolder(blob, node) => Self::AddHolder { blob, node },
            OldBody::Tick => Self::Tick,
            OldBody::DrainNode(node, true) => Self::DrainNode { node, grace: None },
            OldBody::DrainNode(node, false) => Self::UndrainNode { node },
            OldBody::Lock(verb) => Self::Lock(verb),
            OldBody::WriteSetting(write) => Self::WriteSetting(write),
            OldBody::TakeBack(job) => Self::take_back(job),
            OldBody::RejectModel(configuration, model, reason) => Self::RejectModel {
                configuration,
                model,
                reason,
            },
            OldBody::SubmitWith(jobs) => Self::submit_with(jobs, false),
            OldBody::OpenWorker(node, generation, offer) => Self::OpenSession {
                node,
                generation,
                offer,
            },
            OldBody::SetTenant(tenant, share) => Self::SetTenant { tenant, share },
            OldBody::UpgradeTo(level, advertised) => Self::UpgradeTo { level, advertised },
            OldBody::Trust(verb) => Self::Trust(verb),
            OldBody::Preemption(PreemptionVerb::Checkpoint(job, token, checkpoint)) => {
                Self::Checkpoint {
                    job,
                    token,
                    checkpoint,
                }
            }
            OldBody::Preemption(PreemptionVerb::SubmitPreemptible(jobs)) => {
                Self::submit_with(jobs, true)
            }
            OldBody::DrainWithin(node, grace) => Self::DrainNode {
                node,
                grace: Some(grace),
            },
            OldBody::Order(node, verb) => {
                let order = match verb {
                    OrderVerb::Submit(jobs, preemptible) => Self::submit_with(jobs, preemptible),
                    OrderVerb::Cancel(job) => Self::cancel(job),
                    OrderVerb::Requeue(job) => Self::requeue(job),
                    OrderVerb::TakeBack(job) => Self::take_back(job),
                };
                order.ordered_at(node)
            }
            OldBody::PutBack(configuration, model, expected, reason) => Self::Rollback {
                configuration,
                model,
                expected: Some(expected),
                reason,
            },
            OldBody::SubmitJobs(submission) => Self::Submit(submission),
            OldBody::TimedOut(job, token) => Self::TimedOut { job, token },
            OldBody::Data(configuration, verb) => Self::Data {
                configuration,
                verb,
            },
            OldBody::SetQuotas(quotas) => Self::SetQuotas { quotas },
            OldBody::ReportTime(session, attempts) => Self::ReportTime { session, attempts },
        }
    }
}
