//! The reference model of how attempts and jobs end.

use super::*;

impl Reference {
    pub(super) fn complete(
        &mut self,
        id: JobId,
        token: FencingToken,
        outputs: &[Output],
    ) -> Answered {
        let job = self.job(id).ok_or("fenced")?;
        let repeat = job.phase == JobPhase::Done && job.token == Some(token);
        if repeat && job.outputs == outputs {
            return Ok(Answer::Done);
        }
        let job = self.held(id, token)?;
        let fits = |output: &Output| match output {
            Output::Segment(_) => job.spec.kind == JobKind::Selfplay,
            Output::Model(_) => job.spec.kind == JobKind::Train,
            Output::Match(_) => job.spec.kind == JobKind::Evaluate,
        };
        if !outputs.iter().all(fits) {
            return Err("invalid");
        }
        if job.phase == JobPhase::Cancelling {
            self.note(id, "cancelled");
            self.end(id, JobPhase::Cancelled);
            return Ok(Answer::Cancelled);
        }
        let is_evidence = self.level < 10 || job.terms.tenant.is_empty();
        self.note(id, "done");
        self.job_mut(id).outputs = outputs.to_vec();
        self.end(id, JobPhase::Done);
        for output in outputs {
            match output {
                Output::Segment(segment) => self.accept(segment, id),
                Output::Model(model) => self.register(model),
                Output::Match(result) if is_evidence => self.count(result),
                Output::Match(_) => {}
            }
        }
        Ok(Answer::Done)
    }

    pub(super) fn fail(&mut self, id: JobId, token: FencingToken, retry: bool) -> Answered {
        if self.held(id, token)?.phase == JobPhase::Cancelling {
            self.note(id, "cancelled");
            self.end(id, JobPhase::Cancelled);
            return Ok(Answer::Cancelled);
        }
        self.note(id, "failed");
        let now = self.now;
        let job = self.job_mut(id);
        job.failures += 1;
        let policy = job.spec.retry;
        if !retry || job.failures >= policy.attempts_max {
            self.end(id, JobPhase::Dead);
            return Ok(Answer::Done);
        }
        let mut wait = policy.backoff.0;
        (1..job.failures).for_each(|_| wait *= 2);
        let wait = wait.min(policy.backoff_max.0);
        job.holder = None;
        job.until = now + wait;
        job.phase = if wait > 0 {
            JobPhase::Delayed
        } else {
            JobPhase::Ready
        };
        self.prefer_others(id, now + wait);
        Ok(Answer::Done)
    }

    pub(super) fn release(&mut self, id: JobId, token: FencingToken, reason: Loss) -> Answered {
        let cancelling = self.held(id, token)?.phase == JobPhase::Cancelling;
        if self.is_being_preempted(id) {
            self.preempt(id);
            return Ok(Answer::Done);
        }
        if reason.is_return() && !cancelling {
            self.take_return(id, reason);
            return Ok(Answer::Done);
        }
        match reason {
            Loss::Left => self.hand_over(id),
            Loss::Process => self.lose_as(id, "crashed"),
            _ => self.lose(id),
        }
        Ok(if cancelling {
            Answer::Cancelled
        } else {
            Answer::Done
        })
    }

    pub(super) fn take_back(&mut self, id: JobId) -> Answered {
        if self.job(id).ok_or("unknown")?.holder.is_none() {
            return Err("conflict");
        }
        self.lose(id);
        Ok(Answer::Done)
    }

    /// Takes a job from a node that leaves or is drained. That is free from level 9 on.
    pub(super) fn hand_over(&mut self, id: JobId) {
        if self.level < 9 || self.job(id).unwrap().phase == JobPhase::Cancelling {
            return self.lose(id);
        }
        self.note(id, "handed over");
        let job = self.job_mut(id);
        (job.holder, job.phase) = (None, JobPhase::Ready);
    }

    pub(super) fn lose(&mut self, id: JobId) {
        self.lose_as(id, "lost");
    }

    pub(super) fn lose_as(&mut self, id: JobId, word: &'static str) {
        let (losses_max, now) = (self.bounds.losses_max, self.now);
        if self.job(id).unwrap().phase == JobPhase::Cancelling {
            self.note(id, "cancelled");
            return self.end(id, JobPhase::Cancelled);
        }
        self.note(id, word);
        let job = self.job_mut(id);
        job.losses += 1;
        if job.losses >= losses_max {
            return self.end(id, JobPhase::Dead);
        }
        job.holder = None;
        job.phase = JobPhase::Ready;
        self.prefer_others(id, now);
    }

    /// Ends a job and then its dependants, breadth first and by id.
    pub(super) fn end(&mut self, id: JobId, phase: JobPhase) {
        let mut ending = vec![id];
        while !ending.is_empty() {
            let id = ending.remove(0);
            let job = self.job_mut(id);
            if job.phase.is_final() {
                continue;
            }
            job.phase = phase;
            job.holder = None;
            job.checkpoint = None;
            job.has_purpose = false;
            job.elsewhere = None;
            self.finished.push(id);
            let waiting = self
                .jobs
                .iter()
                .filter(|job| job.phase == JobPhase::Waiting && job.spec.after.contains(&id));
            let mut waiting: Vec<JobId> = waiting.map(|job| job.id).collect();
            waiting.sort();
            for dependant in waiting {
                let doomed = match self.job(dependant).unwrap().terms.after {
                    AfterPolicy::AllDone => true,
                    AfterPolicy::AnyDone => !self.waits(dependant),
                    AfterPolicy::AllOver => false,
                };
                if phase != JobPhase::Done && doomed {
                    ending.push(dependant);
                } else {
                    self.settle(dependant);
                }
            }
            if phase != JobPhase::Cancelled {
                self.recur(id);
            }
        }
        while self.finished.len() > self.bounds.jobs_finished_kept {
            let oldest = self.finished.remove(0);
            self.jobs.retain(|job| job.id != oldest);
        }
    }

    /// Submits the successor of a recurring job for the next period.
    pub(super) fn recur(&mut self, id: JobId) {
        let now = self.now;
        let job = self.job_mut(id);
        let Some(every) = job.terms.every else {
            return;
        };
        let mut spec = job.spec.clone();
        let terms = job.terms.clone();
        let (yields, limit, is_planned) = (job.yields, job.limit, job.is_planned);
        job.terms.every = None;
        let mut next = job.submitted.max(spec.not_before.0);
        while next <= now {
            next += every.0;
        }
        if next == job.submitted.max(spec.not_before.0) {
            next += every.0;
        }
        spec.not_before = Millis(next);
        spec.after.clear();
        let entered = self.entered;
        let next = self.enter(&spec, &terms, is_planned);
        if self.entered > entered {
            let next = self.job_mut(next);
            (next.yields, next.limit) = (yields, limit);
        }
    }

    pub(super) fn cancel(&mut self, id: JobId) -> Answered {
        match self.job(id).ok_or("unknown")?.phase {
            JobPhase::Done | JobPhase::Dead => return Err("conflict"),
            JobPhase::Cancelling | JobPhase::Cancelled => {}
            JobPhase::Leased => {
                let until = self.now + 60_000;
                let job = self.job_mut(id);
                job.phase = JobPhase::Cancelling;
                job.until = until;
            }
            JobPhase::Waiting | JobPhase::Delayed | JobPhase::Ready => {
                self.end(id, JobPhase::Cancelled);
            }
        }
        Ok(Answer::Done)
    }

    pub(super) fn requeue(&mut self, id: JobId) -> Answered {
        let job = self.job(id).ok_or("unknown")?.clone();
        if !matches!(job.phase, JobPhase::Dead | JobPhase::Cancelled) {
            return Err("conflict");
        }
        if self.by_key(&job.spec, &job.terms, job.is_planned).is_some() {
            return Err("conflict");
        }
        if job.token.is_none() {
            let mut spec = job.spec.clone();
            let is_known = |parent: &JobId| self.job(*parent).is_some();
            spec.after.retain(is_known);
            self.check_after(&spec, job.terms.after)?;
        }
        self.check_room(&[(job.spec.clone(), job.terms.clone())], job.is_planned)?;
        self.finished.retain(|finished| *finished != id);
        let had_all = job.token.is_some();
        let job = self.job_mut(id);
        job.failures = 0;
        job.losses = 0;
        job.phase = JobPhase::Waiting;
        let waits = !had_all && self.waits(id);
        self.settle_as(id, waits);
        Ok(Answer::Done)
    }
}
