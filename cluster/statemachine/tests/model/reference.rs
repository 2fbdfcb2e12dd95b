//! A naive model of the state machine with linear scans and no indexes. It is slow, but easy to check by reading.

#![expect(
    clippy::unwrap_used,
    reason = "callers have just found what is looked up"
)]

mod clients;
mod endings;
mod nodes;
mod plain;

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{BlobHash, FencingToken, JobId, LogIndex, Millis, NodeId, SessionId};
use riftmesh_statemachine::Bounds;
use riftmesh_statemachine::command::{Body, Loss, Origin};
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase, JobSpec, Output};
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::terms::{AfterPolicy, JobRequest, KeyScope, TenantShare, Terms};
use riftmesh_statemachine::trust::TrustVerb;

pub use plain::{
    Answer, PlainClient, PlainJob, PlainModel, PlainNode, PlainSession, PreemptionRequest,
};

use crate::accounts::PlainAccounts;
use crate::data::PlainData;
use crate::generate::configuration;
use crate::keys::PlainKeys;
use crate::services::Services;
use crate::slicing::PlainSlicing;
use crate::trust::PlainTrust;

#[derive(Debug, Default)]
pub struct Reference {
    pub bounds: Bounds,
    pub now: u64,
    pub index: u64,
    pub ordinal: u16,
    pub nodes: BTreeMap<NodeId, PlainNode>,
    pub sessions: Vec<PlainSession>,
    sessions_opened: u64,
    pub jobs: Vec<PlainJob>,
    pub entered: u64,
    /// Finished jobs, in the order in which they finished.
    finished: Vec<JobId>,
    /// The client table, least recently active first.
    pub clients: Vec<PlainClient>,
    /// The client of the current command.
    client: Option<u64>,
    /// The last entry with a command of a client that left the table with its node.
    client_removed: u64,
    /// The last number that each client ever used.
    pub sent: BTreeMap<u64, u64>,
    /// The origins of all applied commands whose sequence number includes a log index.
    done: BTreeSet<Origin>,
    pub data: PlainData,
    pub models: Vec<PlainModel>,
    pub champions: Vec<BlobHash>,
    match_names: Vec<BlobHash>,
    pub services: Services,
    pub slicing: PlainSlicing,
    pub accounts: PlainAccounts,
    pub trust: PlainTrust,
    pub keys: PlainKeys,
    pub shares: BTreeMap<String, TenantShare>,
    pub level: u32,
    /// Each tenant's pass in stride scheduling.
    pub passes: BTreeMap<String, u64>,
    pub min_pass: u64,
    pub preemption: Option<PreemptionRequest>,
    /// The job with the reservation after a preemption, and the reservation's expiry.
    pub reservation: Option<(JobId, u64)>,
}

pub type Answered = Result<Answer, &'static str>;

impl Reference {
    pub fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            level: 1,
            ..Self::default()
        }
    }

    pub fn begin(&mut self, index: u64, now: u64) {
        self.index = index;
        self.ordinal = 0;
        self.charge_accounts(now);
        self.now = self.now.max(now);
        let now = self.now;
        self.services.locks.retain(|lock| lock.until > now);
        for job in &mut self.jobs {
            if job.phase == JobPhase::Delayed && job.until <= now {
                job.phase = JobPhase::Ready;
            }
            job.elsewhere = job.elsewhere.filter(|until| *until > now);
        }
        self.end_cancellations();
        self.reservation = self.reservation.filter(|(_, until)| *until > now);
        if let Some(preemption) = self
            .preemption
            .filter(|preemption| preemption.until <= self.now)
        {
            if self.needs_slots(&preemption) {
                self.preempt(preemption.job)
            } else {
                self.preemption = None
            }
        }
        self.end_drains();
        self.drop_stale_preemption();
    }

    /// Ends the jobs that are still leased a minute after their cancellation.
    fn end_cancellations(&mut self) {
        let held = self
            .jobs
            .iter()
            .filter(|job| job.phase == JobPhase::Cancelling);
        let over = held.filter(|job| job.until <= self.now);
        let mut over: Vec<(u64, JobId)> = over.map(|job| (job.until, job.id)).collect();
        over.sort();
        for (_, id) in over {
            self.note(id, "cancelled");
            self.end(id, JobPhase::Cancelled);
        }
    }

    /// Node 1 is the only voter there can be.
    fn upgrade(&mut self, level: u32, advertised: &[NodeId]) -> Answered {
        if level <= self.level {
            return Ok(Answer::Done);
        }
        if level > self.level + 1
            || !self.nodes.contains_key(&NodeId(1))
            || !advertised.contains(&NodeId(1))
        {
            return Err("conflict");
        }
        self.level = level;
        if level == 10 {
            self.keys.give_tenants();
        }
        if level == 9 {
            self.services.shared_writes = Some(self.services.writes.len());
            // No generated key looks like one of the planner's, so users have owned all jobs so far.
            self.jobs
                .iter_mut()
                .for_each(|job| job.is_planned = job.has_purpose);
            self.slicing.set_quotas(&BTreeMap::new(), self.now);
        }
        Ok(Answer::Done)
    }

    fn run(&mut self, body: &Body) -> Answer {
        let answer = self.dispatch(body).unwrap_or_else(Answer::Refused);
        self.drop_stale_preemption();
        answer
    }

    fn dispatch(&mut self, body: &Body) -> Answered {
        match body {
            Body::AdmitNode(record) => {
                self.check_not_revoked(record.id)?;
                self.nodes.entry(record.id).or_default().closed_by = None;
                Ok(Answer::Done)
            }
            Body::ForgetNode { node } => self.forget(*node),
            Body::DrainNode { node, grace } => self.drain(*node, true, grace.map(|grace| grace.0)),
            Body::UndrainNode { node } => self.drain(*node, false, None),
            Body::OpenSession {
                node,
                generation,
                offer,
            } => {
                let device = (offer.slots, offer.cuda, offer.gpu_memory_mib);
                self.open(*node, *generation, device, &offer.labels)
            }
            Body::ExpireSession { session, reason } => self.expire(*session, *reason),
            Body::SetTenant { tenant, share } => {
                if self.shares.remove(tenant).is_none() && share.is_none() {
                    return Err("unknown");
                }
                let shares = share.iter().map(|share| (tenant.clone(), *share));
                self.shares.extend(shares);
                Ok(Answer::Done)
            }
            Body::Claim {
                session,
                kinds,
                jobs_max,
                ..
            } => self.claim(*session, kinds, *jobs_max),
            Body::Progress { job, token, .. } => {
                self.held(*job, *token)?;
                Ok(self.progress_reply(*job))
            }
            Body::Checkpoint {
                job,
                token,
                checkpoint,
            } => self.checkpoint(*job, *token, checkpoint),
            Body::Complete {
                job,
                token,
                outputs,
                ..
            } => self.complete(*job, *token, outputs),
            Body::Fail {
                job, token, retry, ..
            } => self.fail(*job, *token, *retry),
            Body::Release { reason, .. } if reason.is_return() && self.level < 8 => Err("conflict"),
            Body::Release { job, token, reason } => self.release(*job, *token, *reason),
            Body::TimedOut { .. } if self.level < 8 => Err("conflict"),
            Body::SetQuotas { .. } | Body::ReportTime { .. } if self.level < 8 => Err("conflict"),
            Body::SubmitTasks { .. } => unreachable!("`tasks.rs` tests this command"),
            Body::Untie { .. } => unreachable!("`rentals.rs` tests this command"),
            Body::Task(_) => unreachable!("`arrays.rs` tests users' tasks"),
            Body::Files { .. } | Body::Retain { .. } | Body::TrimArchive { .. } => {
                unreachable!("`files.rs` and `archive.rs` test these")
            }
            Body::SetWeights { .. } if self.level < 9 => Err("conflict"),
            Body::SetWeights { weights } => self.set_weights(weights),
            Body::SetQuotas { .. } if self.level > 8 => Ok(Answer::Done),
            Body::SetQuotas { quotas } => Ok(self.slicing.set_quotas(quotas, self.now)),
            Body::ReportTime { session, attempts } => self.report_time(*session, attempts),
            Body::Data { .. } | Body::Trust(TrustVerb::Key(_)) if self.level < 8 => Err("conflict"),
            Body::Data { verb, .. } => self.change_data(verb),
            Body::Trust(TrustVerb::Key(verb)) => self.keys.run(verb),
            Body::Submit(all)
                if self.level < 8
                    && all
                        .jobs
                        .iter()
                        .any(|job| !job.options.is_empty() || job.purpose.is_some()) =>
            {
                Err("conflict")
            }
            Body::ReplayDiffered { .. } if self.level < 9 => Err("conflict"),
            Body::TimedOut { job, token } | Body::ReplayDiffered { job, token, .. } => {
                self.fail(*job, *token, true)
            }
            Body::Submit(submission) => self.submit_with_options(submission),
            Body::Cancel { job, .. } => self.cancel(*job),
            Body::Requeue { job, .. } => self.requeue(*job),
            Body::TakeBack { job, .. } => self.take_back(*job),
            Body::RejectModel { reason, .. } if reason.value().is_some() && self.level < 8 => {
                Err("conflict")
            }
            Body::RejectModel { model, .. } => self.reject(*model),
            Body::RegisterModel { model, .. } => {
                self.data.exists = true;
                self.register(model);
                Ok(Answer::Done)
            }
            Body::ReportMatch { id, result, .. } => {
                self.data.exists = true;
                if !self.match_names.contains(id) {
                    self.match_names.push(*id);
                    self.count(result);
                }
                Ok(Answer::Done)
            }
            Body::Promote {
                model, expected, ..
            } => self.promote(*model, *expected),
            Body::Rollback {
                model, expected, ..
            } => self.roll_back(*model, *expected),
            Body::Tick => Ok(Answer::Done),
            Body::UpgradeTo { level, advertised } => self.upgrade(*level, advertised),
            Body::Lock(verb) => {
                let token = FencingToken::new(LogIndex(self.index), self.ordinal);
                let answer = self.services.lock(verb, self.now, token);
                self.ordinal +=
                    u16::from(matches!(verb, LockVerb::Acquire { .. }) && answer.is_ok());
                answer
            }
            Body::WriteSetting(write) => self.services.write(write),
            Body::Trust(verb) => {
                let roster = self.nodes.keys().copied().collect();
                match (self.trust.run(verb, &roster), verb) {
                    (Some(answer), _) => answer,
                    (None, TrustVerb::RevokeCertificate { node, .. }) => self.distrust(*node),
                    (None, _) => unreachable!("every other verb has an answer"),
                }
            }
            Body::FoundCluster { .. } | Body::AddHolder { .. } => unreachable!("not generated"),
        }
    }

    // Nodes and sessions.

    pub fn session(&self, id: SessionId) -> Result<&PlainSession, &'static str> {
        self.sessions
            .iter()
            .find(|s| s.id == id)
            .ok_or("session over")
    }

    fn open(
        &mut self,
        node: NodeId,
        generation: u64,
        (slots, cuda, memory): (u16, bool, u32),
        labels: &[String],
    ) -> Answered {
        self.check_not_revoked(node)?;
        let known = self.nodes.get_mut(&node).ok_or("unknown")?;
        if generation < known.generation {
            return Err("conflict");
        }
        (known.generation, known.closed_by) = (generation, None);
        if let Some(older) = self.sessions.iter().find(|s| s.node == node) {
            self.end_session(older.id);
        }
        self.sessions_opened += 1;
        let id = SessionId(self.sessions_opened);
        self.sessions.push(PlainSession {
            id,
            node,
            slots,
            cuda,
            memory,
            labels: labels.to_vec(),
        });
        Ok(Answer::Session(id))
    }

    fn end_session(&mut self, id: SessionId) {
        let held: Vec<JobId> = self.held_by(id).map(|job| job.id).collect();
        self.sessions.retain(|s| s.id != id);
        for job in held {
            self.lose(job);
        }
    }

    pub fn held_by(&self, id: SessionId) -> impl Iterator<Item = &PlainJob> {
        self.jobs.iter().filter(move |job| job.holder == Some(id))
    }

    // Jobs.

    pub fn job(&self, id: JobId) -> Option<&PlainJob> {
        self.jobs.iter().find(|job| job.id == id)
    }

    pub fn job_mut(&mut self, id: JobId) -> &mut PlainJob {
        self.jobs.iter_mut().find(|job| job.id == id).unwrap()
    }

    fn by_key(&self, spec: &JobSpec, terms: &Terms, is_planned: bool) -> Option<JobId> {
        spec.unique_key.as_ref()?;
        let same = |job: &&PlainJob| {
            let space = match terms.scope {
                KeyScope::Cluster => true,
                KeyScope::Configuration => job.spec.configuration == spec.configuration,
                KeyScope::Tenant => job.terms.tenant == terms.tenant,
            };
            space
                && job.is_planned == is_planned
                && job.terms.scope == terms.scope
                && job.spec.unique_key == spec.unique_key
        };
        let mut live = self.jobs.iter().filter(|job| !job.phase.is_final());
        live.find(same).map(|job| job.id)
    }

    fn check_after(&self, spec: &JobSpec, policy: AfterPolicy) -> Result<(), &'static str> {
        let mut lost = 0;
        for id in &spec.after {
            if matches!(
                self.job(*id).ok_or("unknown")?.phase,
                JobPhase::Dead | JobPhase::Cancelled
            ) {
                lost += 1;
            }
            if lost > 0 && policy == AfterPolicy::AllDone {
                return Err("conflict");
            }
        }
        if policy == AfterPolicy::AnyDone && lost > 0 && lost == spec.after.len() {
            return Err("conflict");
        }
        Ok(())
    }

    pub fn live_of<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = &'a PlainJob> {
        let live = self.jobs.iter().filter(|job| !job.phase.is_final());
        live.filter(move |job| job.terms.tenant == tenant)
    }

    fn check_room(&self, specs: &[(JobSpec, Terms)], is_planned: bool) -> Result<(), &'static str> {
        let live = self.jobs.iter().filter(|job| !job.phase.is_final()).count();
        let new = specs
            .iter()
            .filter(|(s, t)| self.by_key(s, t, is_planned).is_none());
        let new: Vec<&Terms> = new.map(|(_, terms)| terms).collect();
        if live + new.len() > self.bounds.jobs_live_max {
            return Err("full");
        }
        for (tenant, share) in &self.shares {
            let more = new.iter().filter(|terms| terms.tenant == *tenant).count();
            let after = self.live_of(tenant).count() + more;
            if more > 0 && share.jobs_live_max.is_some_and(|max| after > max as usize) {
                return Err("full");
            }
        }
        Ok(())
    }

    pub fn submit(&mut self, specs: &[(JobSpec, Terms)], is_planned: bool) -> Answered {
        for (spec, terms) in specs {
            if terms.gpu_memory_mib > 0 && spec.needs.device != DeviceNeed::Cuda {
                return Err("invalid");
            }
            self.check_after(spec, terms.after)?;
        }
        self.check_room(specs, is_planned)?;
        self.data.exists |= specs[0].0.configuration == configuration();
        let ids = specs
            .iter()
            .map(|(spec, terms)| self.enter(spec, terms, is_planned));
        Ok(Answer::Submitted(ids.collect()))
    }

    pub fn submit_requests(
        &mut self,
        jobs: &[JobRequest],
        yielding: bool,
        is_planned: bool,
    ) -> Answered {
        let before = self.entered;
        let jobs = jobs.iter().map(|job| (job.spec.clone(), job.terms.clone()));
        let answer = self.submit(&jobs.collect::<Vec<_>>(), is_planned)?;
        let new = self.jobs.iter_mut().filter(|job| job.id.0 > before);
        new.for_each(|job| job.yields = yielding);
        Ok(answer)
    }

    fn enter(&mut self, spec: &JobSpec, terms: &Terms, is_planned: bool) -> JobId {
        if let Some(known) = self.by_key(spec, terms, is_planned) {
            return known;
        }
        self.entered += 1;
        let id = JobId(self.entered);
        self.jobs.push(PlainJob {
            id,
            spec: spec.clone(),
            phase: JobPhase::Waiting,
            until: 0,
            holder: None,
            token: None,
            failures: 0,
            losses: 0,
            submitted: self.now,
            outputs: Vec::new(),
            terms: terms.clone(),
            yields: false,
            is_planned,
            has_purpose: false,
            checkpoint: None,
            node: None,
            attempts: Vec::new(),
            elsewhere: None,
            limit: None,
        });
        self.settle(id);
        id
    }

    fn waits(&self, id: JobId) -> bool {
        let job = self.job(id).unwrap();
        let phase = |id: &JobId| self.job(*id).map(|job| job.phase);
        let phases: Vec<JobPhase> = job.spec.after.iter().filter_map(phase).collect();
        let live = phases.iter().any(|phase| !phase.is_final());
        let done = phases.contains(&JobPhase::Done);
        live && !(job.terms.after == AfterPolicy::AnyDone && done)
    }

    /// Makes a waiting job ready or delayed if its dependencies are satisfied.
    fn settle(&mut self, id: JobId) {
        let waits = self.waits(id);
        self.settle_as(id, waits);
    }

    fn settle_as(&mut self, id: JobId, waits: bool) {
        let now = self.now;
        let job = self.job_mut(id);
        job.until = job.spec.not_before.0;
        job.phase = if waits {
            JobPhase::Waiting
        } else if job.until > now {
            JobPhase::Delayed
        } else {
            JobPhase::Ready
        };
    }

    /// Returns the priority with age, exactly as the rule says it: one step per ten seconds of waiting.
    pub fn urgency(&self, job: &PlainJob) -> i128 {
        let since = job.submitted.max(job.spec.not_before.0);
        i128::from(job.spec.priority) * 10_000 + i128::from(self.now) - i128::from(since)
    }

    pub fn held(&self, id: JobId, token: FencingToken) -> Result<&PlainJob, &'static str> {
        let job = self.job(id).ok_or("fenced")?;
        if job.holder.is_some() && job.token == Some(token) {
            Ok(job)
        } else {
            Err("fenced")
        }
    }
}
