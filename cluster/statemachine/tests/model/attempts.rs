//! The reference model of attempts and cooldowns.

#![expect(
    clippy::unwrap_used,
    reason = "callers have just found what is looked up"
)]

use std::collections::BTreeMap;

use riftmesh_base::{JobId, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::attempt::ReplayDifference;
use riftmesh_statemachine::command::Loss;
use riftmesh_statemachine::job::JobPhase;
use riftmesh_statemachine::submission::{NewJob, Submission, time_limit};

use crate::reference::{Answer, Answered, PlainJob, PlainSession, Reference};

pub const DIFFERENCE: ReplayDifference = ReplayDifference {
    differed: 1,
    replayed: 9,
};
const MINUTE: u64 = 60_000;
const FAULTS: [&str; 3] = ["failed", "crashed", "returned"];

/// The state reports the crash of a job's process as a loss, and a job that was handed over as returned.
fn reported(word: &str) -> &str {
    match word {
        "crashed" => "lost",
        "handed over" => "returned",
        word => word,
    }
}

impl Reference {
    pub fn submit_with_options(&mut self, submission: &Submission) -> Answered {
        let is_foreign_guest = |job: &NewJob| {
            job.request.spec.needs.slots == 0 && (job.purpose.is_none() || self.level > 8)
        };
        if submission.jobs.iter().any(is_foreign_guest) {
            return Err("invalid");
        }
        let entered = self.entered;
        let jobs = submission.jobs.iter().map(|job| job.request.clone());
        // All jobs of a generated submission have the same purpose and options.
        let has_purpose = submission.jobs[0].purpose.is_some();
        let is_planned = has_purpose && self.level >= 9;
        let answer =
            self.submit_requests(&jobs.collect::<Vec<_>>(), submission.yielding, is_planned)?;
        if let Answer::Submitted(ids) = &answer {
            ids.iter()
                .for_each(|id| self.job_mut(*id).has_purpose |= has_purpose);
        }
        let limit = time_limit(&submission.jobs[0].options).map(|limit| limit.0);
        let new = self.jobs.iter_mut().filter(|job| job.id.0 > entered);
        new.for_each(|job| job.limit = limit);
        Ok(answer)
    }

    pub fn note(&mut self, id: JobId, word: &'static str) {
        self.note_with(id, word, true);
    }

    fn note_with(&mut self, id: JobId, word: &'static str, is_node_to_blame: bool) {
        if self.level < 8 {
            return;
        }
        let job = self.job(id).unwrap();
        let node = job.node.unwrap();
        let failed = job
            .attempts
            .iter()
            .filter(|(_, word)| ["failed", "crashed"].contains(word));
        let others: Vec<NodeId> = failed.map(|known| known.0).filter(|n| *n != node).collect();
        let record = self.nodes.get_mut(&node).unwrap();
        *record.tally.entry(reported(word)).or_default() += 1;
        match word {
            "done" => {
                record.faults.clear();
                record.cooldown_until = None;
            }
            "failed" | "crashed" if !others.is_empty() => {
                for other in others {
                    if let Some(record) = self.nodes.get_mut(&other) {
                        record.faults.retain(|known| *known != id);
                        record.cooldown_until =
                            record.cooldown_until.filter(|_| record.faults.len() >= 5);
                    }
                }
            }
            "failed" | "crashed" | "returned" if is_node_to_blame => self.record_fault(node, id),
            _ => {}
        }
        let job = self.job_mut(id);
        job.attempts.push((node, word));
        if job.attempts.len() > 8 {
            job.attempts.remove(0);
        }
    }

    fn record_fault(&mut self, node: NodeId, id: JobId) {
        let has_others = self.healthy().any(|s| s.node != node && s.slots > 0);
        let now = self.now;
        let record = self.nodes.get_mut(&node).unwrap();
        record.faults.retain(|known| *known != id);
        record.faults.push(id);
        if record.faults.len() > 5 {
            record.faults.remove(0);
        }
        let is_enough = record
            .cooldown_until
            .map_or(record.faults.len() == 5, |until| until <= now);
        if is_enough && has_others {
            record.cooldown_until = Some(now + 10 * MINUTE);
        }
    }

    /// Returns the sessions of nodes that are neither draining nor in a cooldown.
    fn healthy(&self) -> impl Iterator<Item = &PlainSession> {
        self.sessions.iter().filter(|session| {
            let node = &self.nodes[&session.node];
            !node.draining && node.cooldown_until.is_none()
        })
    }

    pub fn claim_limit(&self, session: &PlainSession) -> usize {
        let node = &self.nodes[&session.node];
        match node.cooldown_until {
            _ if node.draining => 0,
            Some(until) if self.healthy().any(|other| other.slots > 0) => {
                usize::from(until <= self.now && self.held_by(session.id).next().is_none())
            }
            _ => usize::MAX,
        }
    }

    fn had_fault(job: &PlainJob, node: NodeId) -> bool {
        let mut attempts = job.attempts.iter();
        attempts.any(|known| known.0 == node && FAULTS.contains(&known.1))
    }

    fn has_alternative_node(&self, job: &PlainJob) -> bool {
        let mut healthy = self.healthy();
        healthy.any(|session| self.suits(session, job) && !Self::had_fault(job, session.node))
    }

    pub fn prefers_other_node(&self, job: &PlainJob, node: NodeId) -> bool {
        job.elsewhere.is_some() && Self::had_fault(job, node) && self.has_alternative_node(job)
    }

    pub fn prefer_others(&mut self, id: JobId, ready: u64) {
        let job = self.job_mut(id);
        let faults = job.attempts.iter();
        let mut faults = faults.filter(|(_, word)| FAULTS.contains(word));
        if faults.next().is_some() {
            job.elsewhere = Some(ready + MINUTE);
        }
    }

    /// Requeues a job that its worker cannot run.
    pub fn take_return(&mut self, id: JobId, reason: Loss) {
        let is_excused =
            reason == Loss::MissingInput || (reason == Loss::NoSpace && self.level >= 9);
        self.note_with(id, "returned", !is_excused);
        let job = self.job(id).unwrap();
        let last = job.attempts.iter().rev();
        let returns = last.take_while(|(_, word)| *word == "returned").count();
        let mut wait = 0;
        if returns == 8 || !self.has_alternative_node(job) {
            wait = 2_000;
            (1..returns).for_each(|_| wait *= 2);
        }
        let until = self.now + wait.min(4 * MINUTE);
        let job = self.job_mut(id);
        job.holder = None;
        job.until = until;
        job.phase = if wait > 0 {
            JobPhase::Delayed
        } else {
            JobPhase::Ready
        };
        self.prefer_others(id, until);
    }

    /// Returns the times at which cooldowns and node preferences end.
    pub fn attempt_deadlines(&self) -> impl Iterator<Item = u64> {
        let cooldown_until = self.nodes.values().filter_map(|node| node.cooldown_until);
        let waits = self.jobs.iter().filter_map(|job| job.elsewhere);
        cooldown_until
            .filter(|until| *until > self.now)
            .chain(waits)
    }

    pub fn compare_attempts(&self, state: &State) {
        for job in &self.jobs {
            let attempts = state.attempts(job.id).iter();
            let attempts: Vec<_> = attempts.map(|one| (one.node, one.end.word())).collect();
            let expected: Vec<_> = job
                .attempts
                .iter()
                .map(|(node, word)| (*node, reported(word)))
                .collect();
            assert_eq!(attempts, expected, "{}", job.id);
            assert_eq!(state.time_limit(job.id).map(|limit| limit.0), job.limit);
        }
        for (id, node) in &self.nodes {
            let record = state.node_record(*id).cloned().unwrap_or_default();
            let tally = BTreeMap::from([
                ("done", record.done),
                ("failed", record.failed),
                ("lost", record.lost),
                ("returned", record.returned),
            ]);
            for (word, count) in tally {
                let known = node.tally.get(word).copied().unwrap_or(0);
                assert_eq!(count, known, "{id}: {word}");
            }
            assert_eq!(record.consecutive_faults, node.faults, "{id}");
            assert_eq!(
                record.cooldown_until.map(|until| until.0),
                node.cooldown_until,
                "{id}"
            );
        }
    }
}
