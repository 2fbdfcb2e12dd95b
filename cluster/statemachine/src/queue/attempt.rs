//! The history of attempts at jobs, and the records by which retries are steered away from failing nodes.
//!
//! A fault (a failure, a timeout or a return) can be caused by the job or by the node, so the retry prefers another
//! node. A job that fails on several nodes does not count against them. A node on which several jobs in a row have a
//! fault enters a cooldown.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use riftmesh_base::{FencingToken, JobId, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::bounds::{
    ATTEMPT_ERROR_BYTES_MAX, ATTEMPT_ERRORS_BYTES_MAX, ATTEMPTS_KEPT, FAULTS_BEFORE_COOLDOWN,
    NODE_COOLDOWN, PREFER_OTHERS_MAX, RETURN_BACKOFF, RETURN_BACKOFF_MAX,
};
use crate::cluster::roster::Session;
use crate::command::Loss;
use crate::effect::Effect;
use crate::legacy::level8;
use crate::queue::job::class::Class;
use crate::queue::job::table::class;
use crate::queue::job::{JobKind, JobState};
use crate::shared::change_values;
use crate::state::State;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobAttempt {
    pub node: NodeId,
    /// The cluster time of the grant.
    pub began: Millis,
    pub ended: Millis,
    pub end: AttemptEnd,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AttemptEnd {
    Done,
    /// The job failed. The error is truncated to `ATTEMPT_ERROR_BYTES_MAX`, or empty if the stored errors have reached
    /// `ATTEMPT_ERRORS_BYTES_MAX`.
    Failed(String),
    TimedOut,
    /// The node was lost, or the job was taken from it.
    Lost(Loss),
    /// The node gave the job back because it could not run it there.
    Returned(Loss),
    Preempted,
    Cancelled,
    /// The job failed because its node computed the same thing twice with different results. From level 9 on.
    ReplayDiffered(ReplayDifference),
}

/// The result of a worker's check of its own work, if it showed a difference. That points to faulty hardware.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("replayed games differ ({differed} of {replayed})")]
pub struct ReplayDifference {
    /// The number of games that came out differently.
    pub differed: u32,
    /// The number of games that were played again.
    pub replayed: u32,
}

impl AttemptEnd {
    /// Returns true for a fault: a failure or a return. The next attempt then prefers another node.
    pub fn is_fault(&self) -> bool {
        self.is_failure() || self.is_return()
    }

    fn is_return(&self) -> bool {
        matches!(self, Self::Returned(reason) if reason.is_return())
    }

    /// Returns true if the job failed, timed out, crashed or hung again. The cause may be the job or the node.
    pub fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::Failed(_)
                | Self::TimedOut
                | Self::ReplayDiffered(_)
                | Self::Lost(Loss::Process | Loss::Stalled)
        )
    }

    pub fn word(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed(_) | Self::TimedOut | Self::ReplayDiffered(_) => "failed",
            Self::Lost(_) => "lost",
            Self::Returned(_) => "returned",
            Self::Preempted => "preempted",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns the cause of a failure, loss or return. The text may be empty.
    pub fn reason(&self) -> Option<String> {
        let has_none = matches!(self, Self::Done | Self::Preempted | Self::Cancelled);
        (!has_none).then(|| self.to_string())
    }
}

/// Shows the reason if there is one, and otherwise [`AttemptEnd::word`].
impl Display for AttemptEnd {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => f.write_str(error),
            Self::TimedOut => f.write_str("it took longer than its time limit"),
            Self::ReplayDiffered(difference) => difference.fmt(f),
            Self::Lost(reason) | Self::Returned(reason) => reason.fmt(f),
            Self::Done | Self::Preempted | Self::Cancelled => f.write_str(self.word()),
        }
    }
}

/// The outcomes of a node's attempts since the cluster reached level 8.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkRecord {
    pub done: u64,
    /// Includes the attempts that timed out.
    pub failed: u64,
    /// The number of jobs that were lost with the node, or taken from it.
    pub lost: u64,
    /// The number of jobs that it gave back because it could not run them.
    pub returned: u64,
    /// The last `FAULTS_BEFORE_COOLDOWN` distinct jobs that failed or were returned since the node completed a job.
    pub consecutive_faults: Vec<JobId>,
    pub last_fault: Option<AttemptEnd>,
    /// The cluster time at which the node's cooldown ends. It then gets one job at a time until it completes a job,
    /// which resets this to `None`.
    pub cooldown_until: Option<Millis>,
}

/// The cooldown of a node: it gets no jobs for a while because of repeated faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCooldown {
    pub node: NodeId,
    /// The remaining cluster time. Zero if the node may now run one trial job.
    pub left: Millis,
    pub reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempts {
    /// The attempts of the jobs in the queue, oldest first. Shared with frozen copies.
    pub jobs: OrdMap<JobId, Arc<[JobAttempt]>>,
    /// Jobs that prefer another node after a fault, with the time at which the preference expires.
    pub preferences: OrdMap<JobId, Millis>,
    pub nodes: OrdMap<NodeId, WorkRecord>,
    #[serde(skip)]
    pub index: AttemptIndex,
}

/// Data that is derived from [`Attempts`] and not stored in snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AttemptIndex {
    preferences: OrdSet<(Millis, JobId)>,
    error_bytes: u64,
}

fn error_bytes(attempt: &JobAttempt) -> u64 {
    match &attempt.end {
        AttemptEnd::Failed(error) => error.len() as u64,
        _ => 0,
    }
}

impl Attempts {
    pub fn of(&self, job: JobId) -> &[JobAttempt] {
        self.jobs.get(&job).map_or(&[], |known| known)
    }

    pub fn derived_index(&self) -> AttemptIndex {
        let preferences = self.preferences.iter();
        let attempts = self.jobs.values().flat_map(|known| known.iter());
        AttemptIndex {
            preferences: preferences.map(|(job, until)| (*until, *job)).collect(),
            error_bytes: attempts.map(error_bytes).sum(),
        }
    }

    fn push(&mut self, job: JobId, mut attempt: JobAttempt) {
        if let AttemptEnd::Failed(error) = &mut attempt.end {
            let left = ATTEMPT_ERRORS_BYTES_MAX.saturating_sub(self.index.error_bytes);
            error.truncate(error.floor_char_boundary(ATTEMPT_ERROR_BYTES_MAX));
            if left < ATTEMPT_ERROR_BYTES_MAX as u64 {
                error.clear();
            }
        }
        self.index.error_bytes += error_bytes(&attempt);
        let known = self.of(job);
        let (dropped, kept) = known.split_at(usize::from(known.len() >= ATTEMPTS_KEPT));
        let attempts = kept.iter().cloned().chain([attempt]).collect();
        self.index.error_bytes -= dropped.iter().map(error_bytes).sum::<u64>();
        self.jobs.insert(job, attempts);
    }

    /// Replaces the sentences of level 8 in the stored attempts with their values.
    pub fn convert_sentences(&mut self) {
        change_values(&mut self.jobs, |attempts| {
            let attempts = Arc::make_mut(attempts).iter_mut();
            attempts.for_each(level8::convert_sentence);
        });
        self.index = self.derived_index();
    }

    pub fn forget_job(&mut self, job: JobId) {
        if let Some(known) = self.jobs.remove(&job) {
            self.index.error_bytes -= known.iter().map(error_bytes).sum::<u64>();
        }
    }

    /// Returns the nodes on which a stored attempt of the job had a fault.
    fn faulted_on(&self, job: JobId) -> BTreeSet<NodeId> {
        let wrong = self.of(job).iter().filter(|known| known.end.is_fault());
        wrong.map(|known| known.node).collect()
    }

    /// Counts the consecutive returns at the end of the job's stored attempts.
    fn returns(&self, job: JobId) -> usize {
        let last = self.of(job).iter().rev();
        last.take_while(|known| known.end.is_return()).count()
    }

    pub fn drop_preference(&mut self, job: JobId) {
        if let Some(until) = self.preferences.remove(&job) {
            self.index.preferences.remove(&(until, job));
        }
    }

    pub fn end_preferences(&mut self, now: Millis) {
        while let Some((until, job)) = self.index.preferences.get_min().copied()
            && until <= now
        {
            self.drop_preference(job);
        }
    }

    /// Returns the next time at which a preference or a cooldown ends.
    pub fn next_deadline(&self, now: Millis) -> Option<Millis> {
        let cooldowns = self.nodes.values().filter_map(|it| it.cooldown_until);
        let cooldowns = cooldowns.filter(|until| *until > now);
        let preference = self.index.preferences.get_min().map(|(until, _)| *until);
        cooldowns.chain(preference).min()
    }
}

impl State {
    /// Records the outcome of a leased job's attempt. Does nothing below level 8.
    pub(crate) fn record_attempt(&mut self, job: JobId, end: AttemptEnd) {
        let record = self.queue.get(job).filter(|_| self.has_level_8());
        let Some(lease) = record.and_then(|record| record.state.lease()) else {
            return;
        };
        let (node, began) = (lease.node, lease.since);
        let task = record.filter(|it| it.spec.setup.is_some()).map(class);
        let cooldown = self.cooldown_until(node);
        // A node that gets only users' tasks would otherwise stay on trial for ever.
        let passes_trial =
            end == AttemptEnd::Done && cooldown.is_some_and(|until| until <= self.head.now);
        if let Some(task) = &task {
            self.rate_task(node, task, &end);
        }
        if task.is_none() || passes_trial {
            self.rate_node(node, job, &end);
        }
        let ended = self.head.now;
        let attempt = JobAttempt {
            node,
            began,
            ended,
            end,
        };
        self.attempts.push(job, attempt);
    }

    /// Counts an attempt for or against the node that made it.
    fn rate_node(&mut self, node: NodeId, job: JobId, end: &AttemptEnd) {
        if !self.nodes.roster.contains_key(&node) {
            return;
        }
        let watches_its_disk = self.has_level_9();
        let record = self.attempts.nodes.entry(node).or_default();
        match end {
            AttemptEnd::Done => {
                record.done += 1;
                record.consecutive_faults.clear();
                record.last_fault = None;
                if record.cooldown_until.take().is_some() {
                    self.effects.push(Effect::CooldownEnded { node });
                }
            }
            AttemptEnd::Failed(_) | AttemptEnd::TimedOut | AttemptEnd::ReplayDiffered(_) => {
                record.failed += 1
            }
            AttemptEnd::Returned(reason) => {
                record.returned += 1;
                // A missing input is not the node's fault, and a cooldown would outlast a full disk.
                let is_excused =
                    *reason == Loss::MissingInput || (*reason == Loss::NoSpace && watches_its_disk);
                if end.is_fault() && !is_excused {
                    self.record_fault(node, job, end);
                }
            }
            AttemptEnd::Lost(_) => record.lost += 1,
            AttemptEnd::Preempted | AttemptEnd::Cancelled => {}
        }
        if end.is_failure() && !self.clear_faults_elsewhere(node, job) {
            self.record_fault(node, job, end);
        }
    }

    /// Clears the job from the records of other nodes on which it failed, because the job itself is the likely cause.
    /// Returns false if there are no such nodes.
    fn clear_faults_elsewhere(&mut self, node: NodeId, job: JobId) -> bool {
        let failed = self.attempts.of(job).iter();
        let failed = failed.filter(|known| known.end.is_failure() && known.node != node);
        let others: BTreeSet<NodeId> = failed.map(|known| known.node).collect();
        for other in &others {
            let Some(record) = self.attempts.nodes.get_mut(other) else {
                continue;
            };
            record.consecutive_faults.retain(|known| *known != job);
            let is_enough = record.consecutive_faults.len() >= FAULTS_BEFORE_COOLDOWN;
            if !is_enough && record.cooldown_until.take().is_some() {
                self.effects.push(Effect::CooldownEnded { node: *other });
            }
        }
        !others.is_empty()
    }

    /// Counts a fault against a node. Starts a cooldown at the threshold, provided that another node is healthy.
    fn record_fault(&mut self, node: NodeId, job: JobId, end: &AttemptEnd) {
        let is_other = |other: &Session| other.record.node != node && other.record.slots > 0;
        let has_others = self.healthy_sessions().any(is_other);
        let has_several_gpus = |it: &Session| it.record.node == node && it.record.gpus() > 1;
        // Such a worker rests the GPU that has failed, and the others go on.
        let rests_one_gpu = matches!(end, AttemptEnd::Returned(Loss::NoDevice | Loss::Stalled))
            && self.has_level_10()
            && self.nodes.sessions.values().any(has_several_gpus);
        let record = self.attempts.nodes.entry(node).or_default();
        // All the jobs that such a GPU returns count as one fault.
        if rests_one_gpu {
            record.consecutive_faults.pop();
        }
        record.consecutive_faults.retain(|known| *known != job);
        record.consecutive_faults.push(job);
        if record.consecutive_faults.len() > FAULTS_BEFORE_COOLDOWN {
            record.consecutive_faults.remove(0);
        }
        let mut end = end.clone();
        if let AttemptEnd::Failed(error) = &mut end {
            error.truncate(error.floor_char_boundary(ATTEMPT_ERROR_BYTES_MAX));
        }
        record.last_fault = Some(end);
        let begins = match record.cooldown_until {
            // A fault of the trial job starts another cooldown.
            Some(until) => until <= self.head.now,
            None => record.consecutive_faults.len() >= FAULTS_BEFORE_COOLDOWN,
        };
        if begins && has_others && !rests_one_gpu {
            let until = self.head.now + NODE_COOLDOWN;
            record.cooldown_until = Some(until);
            self.effects.push(Effect::CooldownStarted { node, until });
        }
    }

    /// Returns the sessions of nodes that are neither draining, outdated, in a cooldown nor on trial.
    fn healthy_sessions(&self) -> impl Iterator<Item = &Session> {
        let sessions = self.nodes.sessions.values();
        sessions.filter(|it| self.cooldown_until(it.record.node).is_none() && !self.is_excluded(it))
    }

    fn cooldown_until(&self, node: NodeId) -> Option<Millis> {
        self.node_record(node)?.cooldown_until
    }

    /// Returns the number of jobs that the node's cooldown lets a session claim now.
    ///
    /// A cooldown applies only while another node is healthy: if jobs fail everywhere, the nodes are not the cause.
    pub(crate) fn claim_limit(&self, session: &Session) -> usize {
        let Some(until) = self.cooldown_until(session.record.node) else {
            return usize::MAX;
        };
        let mut others = self.healthy_sessions();
        if !others.any(|other| other.record.slots > 0) {
            usize::MAX
        } else if until > self.head.now {
            0
        } else {
            usize::from(session.held.is_empty())
        }
    }

    /// Returns true if a healthy node outside `faulted_on` could run a job of `class` when idle.
    fn has_alternative_node(&self, class: &Class, faulted_on: &BTreeSet<NodeId>) -> bool {
        let mut fresh = self.healthy_sessions();
        fresh.any(|session| {
            !faulted_on.contains(&session.record.node)
                && class.suits(session, &JobKind::ALL)
                && self.rest_left(session, class).is_none()
        })
    }

    /// Returns true if a ready job had a fault on `node` and still waits for another suitable node.
    pub(crate) fn prefers_other_node(&self, job: JobId, class: &Class, node: NodeId) -> bool {
        if !self.attempts.preferences.contains_key(&job) {
            return false;
        }
        let faulted_on = self.attempts.faulted_on(job);
        faulted_on.contains(&node) && self.has_alternative_node(class, &faulted_on)
    }

    /// Makes a job avoid the nodes of its faults until `PREFER_OTHERS_MAX` after `ready`.
    pub(crate) fn prefer_others(&mut self, job: JobId, ready: Millis) {
        if !self.attempts.faulted_on(job).is_empty() {
            let until = ready + PREFER_OTHERS_MAX;
            self.attempts.drop_preference(job);
            self.attempts.preferences.insert(job, until);
            self.attempts.index.preferences.insert((until, job));
        }
    }

    /// Returns true if an earlier attempt of the job hung.
    pub(crate) fn has_stalled(&self, job: JobId) -> bool {
        let hangs = [AttemptEnd::Returned, AttemptEnd::Lost].map(|end| end(Loss::Stalled));
        self.attempts(job).iter().any(|it| hangs.contains(&it.end))
    }

    /// Requeues a job that its worker cannot run, without counting a failure or a loss. If no other node can run the
    /// job, it is delayed with exponential backoff so that the broken worker does not claim it in a loop.
    pub(crate) fn take_return(&mut self, job: JobId, token: FencingToken, reason: Loss) {
        self.record_return(job, token, reason);
        let Some(record) = self.queue.get(job) else {
            return;
        };
        let returns = self.attempts.returns(job);
        let is_fresh = self.has_alternative_node(&class(record), &self.attempts.faulted_on(job));
        let wait = if is_fresh && returns < ATTEMPTS_KEPT {
            Millis(0)
        } else {
            let doublings = returns.saturating_sub(1).min(ATTEMPTS_KEPT);
            Millis(RETURN_BACKOFF.0 << doublings).min(RETURN_BACKOFF_MAX)
        };
        let until = self.head.now + wait;
        self.change_job(job, |record| record.state = JobState::Delayed { until });
        self.await_retry(job, until);
    }

    /// Lets a job that is delayed after a fault prefer other nodes, and makes it ready if `until` has come.
    pub(crate) fn await_retry(&mut self, job: JobId, until: Millis) {
        self.prefer_others(job, until);
        if until <= self.head.now {
            self.make_ready(job);
        }
    }

    /// Returns the last `ATTEMPTS_KEPT` finished attempts of a job, oldest first. Attempts are recorded from level 8
    /// on.
    pub fn attempts(&self, job: JobId) -> &[JobAttempt] {
        self.attempts.of(job)
    }

    /// Like [`State::attempts`], for callers that decide by how an attempt ended. Level 8 stores one of those ends as a
    /// sentence, which is converted here.
    pub fn attempts_as_values(&self, job: JobId) -> Vec<JobAttempt> {
        let mut attempts = self.attempts.of(job).to_vec();
        if !self.has_level_9() {
            attempts.iter_mut().for_each(level8::convert_sentence);
        }
        attempts
    }

    /// Returns the record of a node, or `None` if it has finished no attempt at level 8.
    pub fn node_record(&self, node: NodeId) -> Option<&WorkRecord> {
        self.attempts.nodes.get(&node)
    }

    /// Returns the cooldown of a node, if it currently gets no jobs or only a trial job.
    pub fn node_cooldown(&self, node: NodeId) -> Option<NodeCooldown> {
        let record = self.attempts.nodes.get(&node)?;
        let left = record.cooldown_until?.since(self.head.now);
        let session = self.session_of(node)?;
        let reason = record.describe_failures()?;
        let is_in_cooldown = self.claim_limit(session) < usize::MAX;
        is_in_cooldown.then_some(NodeCooldown { node, left, reason })
    }
}

impl WorkRecord {
    /// Describes the faults since the node last completed a job, if there were any.
    pub fn describe_failures(&self) -> Option<String> {
        let last = self.last_fault.as_ref()?;
        let job = self.consecutive_faults.last()?;
        Some(match self.consecutive_faults.len() {
            1 => format!("{job} failed or was returned: {last}"),
            jobs => {
                format!("{jobs} jobs in a row failed or were returned, most recently {job}: {last}")
            }
        })
    }
}
