//! The reference model of claims: it sorts all ready jobs and scans them from the front.

#![expect(
    clippy::unwrap_used,
    reason = "callers have just found what is looked up"
)]

use riftmesh_base::{FencingToken, JobId, LogIndex, SessionId};
use riftmesh_statemachine::job::{DeviceNeed, JobKind, JobPhase};

use crate::reference::{Answer, Answered, PlainJob, PlainSession, Reference};

impl Reference {
    pub fn claim(&mut self, session: SessionId, kinds: &[JobKind], jobs_max: u16) -> Answered {
        let session = self.session(session)?.clone();
        let mut grants = Vec::new();
        let jobs_max = usize::from(jobs_max).min(self.claim_limit(&session));
        while grants.len() < jobs_max {
            let Some(id) = self.next_for(&session, kinds) else {
                break;
            };
            let token = FencingToken::new(LogIndex(self.index), self.ordinal);
            self.ordinal += 1;
            self.slicing.granted.insert(token, self.now);
            let in_turn = self
                .reservation
                .is_none_or(|(reservation, _)| reservation != id);
            if self.level < 9 {
                self.take_turn(id, in_turn);
            } else if in_turn {
                self.limit_credit(&self.job(id).unwrap().clone());
            }
            self.reservation = self
                .reservation
                .filter(|(reservation, _)| *reservation != id);
            let job = self.job_mut(id);
            job.phase = JobPhase::Leased;
            job.holder = Some(session.id);
            job.node = Some(session.node);
            job.elsewhere = None;
            job.token = Some(token);
            grants.push((id, token, job.failures + 1, job.losses));
        }
        let from = |id: &JobId| self.job(*id).unwrap().checkpoint;
        let from = grants.iter().filter_map(|(id, ..)| Some((*id, from(id)?)));
        let from: Vec<_> = from.collect();
        let limit = |id: &JobId| self.job(*id).unwrap().limit;
        let limits = grants.iter().filter_map(|(id, ..)| Some((*id, limit(id)?)));
        let limits: Vec<_> = limits.collect();
        Ok(if !limits.is_empty() {
            Answer::GrantedWith(grants, from, limits)
        } else if from.is_empty() {
            Answer::Granted(grants)
        } else {
            Answer::GrantedFrom(grants, from)
        })
    }

    /// Returns the first job that fits now, unless an earlier job blocks it.
    fn next_for(&self, session: &PlainSession, kinds: &[JobKind]) -> Option<JobId> {
        if let Some(job) = self.awaited()
            && kinds.contains(&job.spec.kind)
            && self.has_room(session, job, None)
            && !self.prefers_other_node(job, session.node)
        {
            return Some(job.id);
        }
        let ready = self.jobs.iter().filter(|job| job.phase == JobPhase::Ready);
        let mut line: Vec<&PlainJob> = ready
            .filter(|job| kinds.contains(&job.spec.kind) && self.suits(session, job))
            .filter(|job| !self.prefers_other_node(job, session.node))
            .collect();
        let all = line.clone();
        line.retain(|job| self.is_in_turn(job, &all));
        line.sort_by_key(|job| {
            (
                job.spec.needs.slots > 0,
                self.tenant_place(job),
                -self.urgency(job),
                job.id,
            )
        });
        let used: u16 = self.held_by(session.id).map(|j| j.spec.needs.slots).sum();
        let mut blocked = false;
        for job in line {
            if !self.is_entitled(job) || self.is_behind_another(job) {
                continue;
            }
            if is_cuda(job) {
                blocked |= !self.device_is_free(session, job.terms.gpu_memory_mib);
                if blocked {
                    continue;
                }
            }
            return (used + job.spec.needs.slots <= session.slots).then_some(job.id);
        }
        None
    }

    pub fn suits(&self, session: &PlainSession, job: &PlainJob) -> bool {
        job.spec.needs.slots <= session.slots
            && (!is_cuda(job) || session.cuda && job.terms.gpu_memory_mib <= session.memory)
            && job.terms.labels.iter().all(|l| session.labels.contains(l))
    }

    /// Returns true if the job would leave its tenant within its share of slots.
    pub fn is_entitled(&self, job: &PlainJob) -> bool {
        let tenant = &job.terms.tenant;
        let holds = self.live_of(tenant).filter(|job| job.holder.is_some());
        let holds: u32 = holds.map(|job| u32::from(job.spec.needs.slots)).sum();
        let max = self.shares.get(tenant).and_then(|share| share.slots_max);
        max.is_none_or(|max| holds + u32::from(job.spec.needs.slots) <= max)
    }

    /// Returns true if a more urgent, runnable job of the same tenant waits for room in the share.
    pub fn is_behind_another(&self, job: &PlainJob) -> bool {
        let place = |job: &PlainJob| (-self.urgency(job), job.id);
        let is_runnable = |other: &PlainJob| {
            let mut working = self.sessions.iter();
            working.any(|s| self.claim_limit(s) > 0 && self.suits(s, other))
        };
        let mut others = self.live_of(&job.terms.tenant);
        others.any(|other| {
            let max = self.shares.get(&other.terms.tenant);
            let max = max.and_then(|share| share.slots_max).unwrap_or(u32::MAX);
            other.phase == JobPhase::Ready
                && place(other) < place(job)
                && !self.is_entitled(other)
                && u32::from(other.spec.needs.slots) <= max
                && is_runnable(other)
        })
    }

    fn device_is_free(&self, session: &PlainSession, memory: u32) -> bool {
        let users = self.held_by(session.id).filter(|job| is_cuda(job));
        let users: Vec<u32> = users.map(|job| job.terms.gpu_memory_mib).collect();
        if users.is_empty() || memory == 0 {
            return users.is_empty();
        }
        !users.contains(&0) && users.iter().sum::<u32>() + memory <= session.memory
    }

    pub fn pass(&self, tenant: &str) -> u64 {
        self.min_pass
            .max(self.passes.get(tenant).copied().unwrap_or(0))
    }

    /// Advances the pass of the job's tenant, unless only the default tenant is active.
    fn take_turn(&mut self, id: JobId, in_turn: bool) {
        let named = |job: &PlainJob| !job.terms.tenant.is_empty() && !job.phase.is_final();
        let mut passes = self.passes.iter();
        let owes = passes.any(|(tenant, pass)| !tenant.is_empty() && *pass > self.min_pass);
        let is_settled = !owes;
        if self.shares.is_empty() && !self.jobs.iter().any(named) && is_settled {
            self.passes.clear();
            self.min_pass = 0;
            return;
        }
        let job = self.job(id).unwrap();
        let (tenant, slots) = (job.terms.tenant.clone(), u64::from(job.spec.needs.slots));
        let weight = self.shares.get(&tenant).map_or(1, |share| share.weight);
        let pass = self.pass(&tenant);
        if in_turn && slots > 0 {
            self.min_pass = pass;
        }
        self.passes
            .insert(tenant, pass + slots * 720_720 / u64::from(weight));
        let min_pass = self.min_pass;
        let is_gone = |(tenant, pass): &(&String, &u64)| {
            self.live_of(tenant).next().is_none() && **pass <= min_pass
        };
        let gone = self.passes.iter().filter(is_gone);
        let gone: Vec<String> = gone.map(|(tenant, _)| tenant.clone()).collect();
        for tenant in gone {
            self.passes.remove(&tenant);
        }
    }
}

pub fn is_cuda(job: &PlainJob) -> bool {
    job.spec.needs.device == DeviceNeed::Cuda
}
