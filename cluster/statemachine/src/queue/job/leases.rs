//! Grants jobs and handles the reports of workers.
//!
//! Every report carries a job id and a fencing token. It is refused unless the token matches the job's current lease.

use std::collections::BTreeMap;

use riftmesh_base::limits::CLAIM_JOBS_MAX;
use riftmesh_base::{ConfigurationName, FencingToken, JobId, Millis, NodeId, SessionId};

use crate::bounds::{CANCEL_GRACE, EXCHANGE_BYTES};
use crate::cause::Cause;
use crate::cluster::roster::Session;
use crate::command::Loss;
use crate::effect::Effect;
use crate::note::{JobEvent, Note};
use crate::outcome::Outcome;
use crate::queue::attempt::AttemptEnd;
use crate::queue::job::class::Class;
use crate::queue::job::output::check_outputs;
use crate::queue::job::table::spec_bytes;
use crate::queue::job::{
    Grant, GrantedJob, JobKind, JobState, Lease, Output, RetryPolicy, StoredJob,
};
use crate::queue::order::Ordered;
use crate::reply::{Replied, Reply};
use crate::state::State;

impl State {
    /// Grants up to `jobs_max` jobs, and at most [`CLAIM_JOBS_MAX`]. A node that is draining, outdated or in a
    /// cooldown gets none.
    ///
    /// `kinds` is deduplicated first, because it can be very long and is searched for every class and grant.
    pub(crate) fn claim(
        &mut self,
        session: SessionId,
        kinds: &[JobKind],
        jobs_max: u16,
        ahead: &BTreeMap<String, u16>,
    ) -> Result<Outcome, Cause> {
        let claimant = self.nodes.sessions.get(&session);
        let claimant = claimant.ok_or(Cause::SessionOver(session))?;
        let kinds = &deduplicate(kinds);
        let is_excluded = self.is_excluded(claimant);
        let limit = self.claim_limit(claimant);
        let jobs_max = usize::from(jobs_max).min(CLAIM_JOBS_MAX).min(limit);
        // A grant adds no class, so one search serves the whole claim.
        let classes = self.queue.classes_for(claimant, kinds);
        let mut grants = Vec::new();
        while !is_excluded
            && grants.len() < jobs_max
            && let Some(claimant) = self.nodes.sessions.get(&session)
            && let Some((job, turn)) = self.next_for(claimant, kinds, &classes)
            && let Some(grant) = self.grant(session, job, turn)
        {
            grants.push(grant);
        }
        // A node on trial gets its one job and no more.
        if limit == usize::MAX {
            self.grant_ahead(session, ahead, &mut grants);
        }
        Ok(Outcome::Granted(grants))
    }

    /// Grants a ready job, or the next member of a ready array.
    pub(super) fn grant(
        &mut self,
        session: SessionId,
        job: JobId,
        turn: Turn,
    ) -> Option<GrantedJob> {
        let token = FencingToken::new(self.head.applied, self.tokens_issued.try_into().ok()?);
        let job = match self.array(job) {
            Some(_) => {
                self.preemptions.end_reservation(job);
                self.issue_member(job, turn == Turn::Ahead)?
            }
            None => job,
        };
        self.tokens_issued += 1;
        self.lease(session, job, turn, token)
    }

    /// Leases a ready job under `token`.
    pub(crate) fn lease(
        &mut self,
        session: SessionId,
        job: JobId,
        turn: Turn,
        token: FencingToken,
    ) -> Option<GrantedJob> {
        let (claimant, in_turn) = (self.nodes.sessions.get_mut(&session)?, turn == Turn::Fair);
        let lease = Lease {
            session,
            node: claimant.record.node,
            token,
            since: self.head.now,
        };
        let record = self.queue.get(job)?;
        let mut needs = record.spec.needs;
        if turn == Turn::Ahead {
            needs.slots = 0;
            claimant.ahead.insert(token, job);
        }
        claimant.reserve(record, needs.slots);
        if !self.has_level_9() {
            let (tenant, slots) = (record.terms.tenant.clone(), record.spec.needs.slots);
            self.advance_pass(&tenant, slots, in_turn);
        } else if in_turn {
            self.limit_credit(job);
        }
        self.change_job(job, |record| {
            record.state = JobState::Leased(lease);
            record.spec.needs = needs;
            record.last_token = Some(token);
            record.progress = (0, 0);
        });
        self.effects.push(Effect::JobGranted {
            job,
            session,
            token,
        });
        self.attempts.drop_preference(job);
        let record = self.queue.get(job)?;
        self.preemptions.grant(record);
        Some(self.granted(record, token))
    }

    fn granted(&self, record: &StoredJob, token: FencingToken) -> GrantedJob {
        GrantedJob {
            grant: Grant {
                job: record.id,
                token,
                attempt: record.failures + 1,
                losses: record.losses,
                spec: record.spec.clone(),
            },
            owner: record.owner,
            from: self.preemptions.checkpoints.get(&record.id).cloned(),
            time_limit: record.time_limit(),
            trace: record.trace(),
        }
    }

    /// Returns the grants of a session whose token is later than `seen`, in the order of their tokens, or `None` if the
    /// session is over. Jobs that are being cancelled are among them, because only their worker frees their slots.
    /// The list ends with the grant that reaches [`EXCHANGE_BYTES`].
    pub fn grants_after(&self, session: SessionId, seen: FencingToken) -> Option<Vec<GrantedJob>> {
        let held = self.nodes.sessions.get(&session)?.held.iter();
        let records = held.filter_map(|job| self.queue.get(*job));
        let unseen = records.filter_map(|record| {
            let token = record.state.lease()?.token;
            (token > seen).then_some((token, record))
        });
        let (mut unseen, mut bytes) = (Vec::from_iter(unseen), 0);
        unseen.sort_unstable_by_key(|(token, _)| *token);
        let fitting = unseen.into_iter().take_while(|(_, record)| {
            let before = bytes;
            bytes += spec_bytes(&record.spec);
            before < EXCHANGE_BYTES
        });
        let grants = fitting.map(|(token, record)| self.granted(record, token));
        Some(grants.collect())
    }

    /// Returns the next job for `session` from the `classes` that suit it, and why it is next.
    fn next_for(
        &self,
        session: &Session,
        kinds: &[JobKind],
        classes: &[Class],
    ) -> Option<(JobId, Turn)> {
        if let Some(job) = self.reserved_for(session, kinds) {
            return Some((job, Turn::Reserved));
        }
        let awaiting = self.blocked_by_share();
        let node = session.record.node;
        let first = |class: &Class| {
            let elsewhere =
                |job| self.prefers_other_node(job, class, node) || self.is_held_back(job);
            self.takes_task(session, class)
                .then(|| self.queue.first_of(class, elsewhere))?
        };
        let in_turn = self.in_turn(classes, |class| first(class).is_some());
        let offered = classes.iter().filter(|class| in_turn(class));
        let offered = offered.filter_map(|class| Some((first(class)?, class)));
        let place = |tenant: &str| self.tenant_place(tenant);
        let job = (self.queue).head_for(session, offered, place, &self.tenants, &awaiting)?;
        Some((job, Turn::Fair))
    }

    /// Returns the session of `node`, unless its claims are granted nothing now.
    pub(crate) fn claimant(&self, node: NodeId) -> Option<&Session> {
        self.session_of(node).filter(|it| self.gets_work(it))
    }

    /// Returns the job of one of `kinds` that `node` would be granted first if it claimed some now.
    pub fn work_for(&self, node: NodeId, kinds: &[JobKind]) -> Option<&StoredJob> {
        let (session, kinds) = (self.claimant(node)?, &deduplicate(kinds));
        let (job, _) = self.next_for(session, kinds, &self.queue.classes_for(session, kinds))?;
        self.queue.get(job)
    }

    /// Checks the fencing token against the job's lease, and returns the status of the lease.
    pub(crate) fn fence(&self, job: JobId, token: FencingToken) -> Result<Held, Cause> {
        let state = self.queue.get(job).map(|record| &record.state);
        match state {
            Some(JobState::Leased(lease)) if lease.token == token => Ok(Held::Leased),
            Some(JobState::Cancelling(lease)) if lease.token == token => Ok(Held::Cancelling),
            Some(_) | None => Err(Cause::Fenced { job }),
        }
    }

    /// Takes the reservation of a held job off its session, and notes how the attempt ended.
    pub(crate) fn give_back(&mut self, job: JobId, end: AttemptEnd) {
        self.record_attempt(job, end);
        let Some(record) = self.queue.get(job) else {
            return;
        };
        let session = record.state.lease().map(|lease| lease.session);
        if let Some(session) = session.and_then(|id| self.nodes.sessions.get_mut(&id)) {
            session.give_back(record);
        }
        self.preemptions.give_back(record);
        if record.spec.is_ahead() {
            self.end_wait(job);
        } else if let Some(session) = session {
            self.pass_slot_on(session, job);
        }
    }

    pub(crate) fn progress(
        &mut self,
        job: JobId,
        token: FencingToken,
        done: u64,
        total: u64,
    ) -> Replied {
        let held = self.fence(job, token)?;
        if done > total {
            return Err(Cause::ProgressBeyondTotal { done, total });
        }
        self.queue.set_progress(job, (done, total));
        Ok(self.holder_reply(job, token, held))
    }

    /// Finishes a job and stores its outputs in its record. Returns the configuration for which the caller is to
    /// publish them, unless the completion is a repeat or the job was cancelled.
    pub(crate) fn complete(
        &mut self,
        job: JobId,
        token: FencingToken,
        outputs: &[Output],
        processor: Option<Millis>,
    ) -> Result<(Reply, Option<ConfigurationName>), Cause> {
        if self.is_repeat(job, token, outputs) {
            return Ok((Reply::Done, None));
        }
        let held = self.fence(job, token)?;
        let record = self.job(job)?;
        check_outputs(&record.spec.task, outputs)?;
        if held == Held::Cancelling {
            return Ok((self.end_cancelled(job), None));
        }
        let configuration = record.spec.configuration().cloned();
        self.give_back(job, AttemptEnd::Done);
        if !outputs.is_empty() || processor.is_some() {
            self.queue.amend(job, |record| {
                record.outputs = outputs.to_vec();
                record.processor = processor;
            });
        }
        self.finish(job, JobState::Done, Note::default());
        Ok((Reply::Done, configuration))
    }

    /// Returns true if the same completion was already applied. A worker retries when it misses the reply.
    fn is_repeat(&self, job: JobId, token: FencingToken, outputs: &[Output]) -> bool {
        self.queue.get(job).is_some_and(|record| {
            record.state == JobState::Done
                && record.last_token == Some(token)
                && record.outputs == outputs
        })
    }

    pub(crate) fn fail(
        &mut self,
        job: JobId,
        token: FencingToken,
        end: AttemptEnd,
        retry: bool,
    ) -> Replied {
        if self.fence(job, token)? == Held::Cancelling {
            return Ok(self.end_cancelled(job));
        }
        let note = match &end {
            AttemptEnd::Failed(error) => Note::text(error),
            &AttemptEnd::ReplayDiffered(difference) => {
                Note::Value(JobEvent::ReplayDiffered(difference))
            }
            _ => self.job_note(JobEvent::TimedOut),
        };
        self.effects.push(Effect::JobFailed { job, token });
        self.give_back(job, end);
        let record = self.job(job)?;
        let (failures, policy) = (record.failures + 1, record.spec.retry);
        let until = self.head.now + backoff(policy, failures);
        let again = retry && failures < policy.attempts_max;
        self.change_job(job, |record| {
            record.failures = failures;
            record.note = note.clone();
            record.state = JobState::Delayed { until };
        });
        if again {
            self.await_retry(job, until);
        } else {
            self.finish(job, JobState::Dead, note);
        }
        Ok(Reply::Done)
    }

    pub(crate) fn release(&mut self, job: JobId, token: FencingToken, reason: Loss) -> Replied {
        let held = self.fence(job, token)?;
        if self.preempt(job, token) {
            return Ok(Reply::Done);
        }
        // Only the first hang is free, so that a job which hangs everywhere is quarantined in the end.
        let hangs_again = reason == Loss::Stalled && self.has_stalled(job);
        if held == Held::Leased && reason.is_return() && !hangs_again {
            self.take_return(job, token, reason);
            return Ok(Reply::Done);
        }
        self.lose(job, reason);
        Ok(match held {
            Held::Leased => Reply::Done,
            Held::Cancelling => Reply::Cancelled { job },
        })
    }

    /// Ends a lease on an operator's order, which needs no fencing token.
    pub(crate) fn take_back(&mut self, job: JobId, ordered_at: Option<NodeId>) -> Replied {
        let record = self.job(job)?;
        if record.state.lease().is_none() {
            let phase = record.state.phase();
            return Err(Cause::NotRunning { job, phase });
        }
        self.lose(job, Loss::TakenBack);
        self.record_order(ordered_at, Ordered::TakenBack, vec![job]);
        Ok(Reply::Done)
    }

    /// Ends a lease as a loss. The job becomes ready, or is quarantined after too many losses.
    pub(crate) fn lose(&mut self, job: JobId, reason: Loss) {
        let Some(record) = self.queue.get(job) else {
            return;
        };
        let token = match &record.state {
            JobState::Leased(lease) => lease.token,
            JobState::Cancelling(_) => return self.stop(job, false),
            _ => return,
        };
        // A node that goes on purpose says nothing about the job.
        if self.has_level_9() && matches!(reason, Loss::Left | Loss::Drained) {
            self.record_return(job, token, reason);
            return self.make_ready(job);
        }
        let losses = record.losses + 1;
        self.effects.push(Effect::JobLost { job, token, reason });
        self.give_back(job, AttemptEnd::Lost(reason));
        let note = self.job_note(JobEvent::Lost(reason));
        self.change_job(job, |record| {
            record.losses = losses;
            record.note = note;
            record.state = JobState::Ready;
        });
        if losses >= self.head.bounds.losses_max {
            let note = self.job_note(JobEvent::Quarantined {
                losses,
                last: reason,
            });
            self.finish(job, JobState::Dead, note);
        } else {
            self.prefer_others(job, self.head.now);
            self.effects.push(Effect::JobReady { job });
        }
    }

    /// Ends an attempt that counts as neither a failure nor a loss.
    pub(crate) fn record_return(&mut self, job: JobId, token: FencingToken, reason: Loss) {
        self.effects
            .push(Effect::JobReturned { job, token, reason });
        self.give_back(job, AttemptEnd::Returned(reason));
        let note = self.job_note(JobEvent::Returned(reason));
        self.change_job(job, |record| record.note = note);
    }

    fn end_cancelled(&mut self, job: JobId) -> Reply {
        self.stop(job, false);
        Reply::Cancelled { job }
    }

    /// Ends cancelled jobs whose workers have not answered within the grace period.
    pub(crate) fn end_cancellations(&mut self) {
        let cancelling = self.queue.index.cancelling.iter();
        let late = cancelling.take_while(|(since, _)| *since + CANCEL_GRACE <= self.head.now);
        for job in Vec::from_iter(late.map(|(_, job)| *job)) {
            self.stop(job, true);
        }
    }

    fn stop(&mut self, job: JobId, timed_out: bool) {
        self.give_back(job, AttemptEnd::Cancelled);
        let node = self.cancelled_at(job);
        let note = self.job_note(JobEvent::Stopped { node, timed_out });
        self.finish(job, JobState::Cancelled, note);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It is next by rank and share.
    Fair,
    /// A preemption has freed its slots.
    Reserved,
    /// It will follow another job in the same slot.
    Ahead,
}

fn deduplicate(named: &[JobKind]) -> Vec<JobKind> {
    let all = JobKind::ALL.into_iter();
    all.filter(|kind| named.contains(kind)).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Held {
    Leased,
    Cancelling,
}

/// Returns the wait after the `failures`-th failure: doubled each time, up to the policy's longest.
fn backoff(policy: RetryPolicy, failures: u32) -> Millis {
    let doublings = failures.saturating_sub(1).min(63);
    let wait = policy.backoff.0.saturating_mul(1 << doublings);
    Millis(wait.min(policy.backoff_max.0))
}
