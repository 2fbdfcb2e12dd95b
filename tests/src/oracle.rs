//! Records the replies that clients receive, and checks them against the replicas' final state.
//!
//! The oracle sees only replies and states. It keeps its own, much simpler model of the queue, without leases, heaps or
//! indexes.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{FencingToken, JobId, LogIndex, NodeId, SessionId};
use riftmesh_statemachine::job::{JobPhase, Output, StoredJob};
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::{State, Violation};

use crate::jobs::{GAMES_PER_JOB, configuration, marker_of, segment};

/// A violation of a guarantee given to clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    /// An acknowledged job is missing, or belongs to a different submission.
    #[error("lost: {job} was acknowledged for submission {marker}")]
    LostJob { job: JobId, marker: u64 },
    /// A job was never submitted, or its submission created two jobs.
    #[error(
        "invented: {job} carries submission {marker}, which nobody sent or which made another job"
    )]
    InventedJob { job: JobId, marker: u64 },
    /// After the faults ended, a job was not done in time.
    #[error("stuck: {job} is {phase} after the heal phase")]
    Stuck {
        job: JobId,
        /// The job's phase at the end of the run.
        phase: JobPhase,
    },
    /// Completions of one job were acknowledged under different tokens.
    #[error("completed twice: {job} under {tokens:?}")]
    CompletedTwice {
        job: JobId,
        tokens: Vec<FencingToken>,
    },
    /// A completion was acknowledged, but the job's recorded result does not come from it.
    #[error("a stale completion was acknowledged: {job} under {token}")]
    StaleCompletion { job: JobId, token: FencingToken },
    /// A fencing token was used for two grants.
    #[error("{token} was granted for {first} and for {second}")]
    TokenReused {
        token: FencingToken,
        first: JobId,
        second: JobId,
    },
    /// A fencing token encodes a later log index than that of the entry that granted it.
    #[error("{token} of {job} was granted by entry {index}")]
    TokenFromFuture {
        job: JobId,
        token: FencingToken,
        index: LogIndex,
    },
    /// A job was granted under an older token than one that was granted before.
    #[error("{job} was granted under {later} after {earlier}")]
    TokenDecreased {
        job: JobId,
        earlier: FencingToken,
        later: FencingToken,
    },
    /// A checkpoint was acknowledged, and a later grant of its job does not carry it or a later one.
    #[error("{job} was saved at {saved} and granted from {from:?}")]
    CheckpointLost {
        job: JobId,
        /// The progress of the acknowledged checkpoint.
        saved: u64,
        /// The progress of the grant's checkpoint, if it had one.
        from: Option<u64>,
    },
    /// A node was granted a job between an acknowledged drain and the next undrain.
    #[error(
        "{job} was granted to {node} by entry {index}, and the node was drained by entry {drained}"
    )]
    GrantedWhileDrained {
        job: JobId,
        node: NodeId,
        index: LogIndex,
        drained: LogIndex,
    },
    /// The state's game count does not match the completed jobs.
    #[error("{counted} games are counted, the jobs done made {made}")]
    GamesMiscounted { counted: u64, made: u64 },
    #[error("replicas differ at entry {index}")]
    Diverged { index: LogIndex },
    /// A linearizable read was answered from a state older than something acknowledged before the read began.
    #[error("a linearizable read saw entry {seen}; entry {acknowledged} had been acknowledged")]
    StaleRead {
        acknowledged: LogIndex,
        seen: LogIndex,
    },
    /// The state violates one of its own invariants.
    #[error("after entry {index}: {violation}")]
    Invariant {
        index: LogIndex,
        violation: Violation,
    },
    /// The log replay stopped early, so the invariants were checked for only part of the log.
    #[error("the log was replayed up to entry {replayed}, but the replicas are at {applied}")]
    ReplayIncomplete {
        replayed: LogIndex,
        applied: LogIndex,
    },
}

#[derive(Debug, Clone, Default)]
pub struct Oracle {
    sent: BTreeSet<u64>,
    submitted: BTreeMap<JobId, u64>,
    grants: BTreeMap<FencingToken, (JobId, SessionId)>,
    /// By job, the index of the granting entry and the token.
    granted: BTreeMap<JobId, BTreeSet<(LogIndex, FencingToken)>>,
    completed: BTreeMap<JobId, BTreeSet<FencingToken>>,
    /// The fencing token and the progress of each job's last acknowledged checkpoint.
    saved: BTreeMap<JobId, (FencingToken, u64)>,
    /// The nodes that are known to be drained, each with the entry that drained it.
    drained: BTreeMap<NodeId, LogIndex>,
    /// Grants that carried a checkpoint.
    resumed: usize,
    /// The first state that any replica showed at an index. A clone shares nearly all of its memory.
    states: BTreeMap<LogIndex, State>,
    /// The highest index at which the state's invariants were checked.
    checked_through: LogIndex,
    /// The highest index acknowledged to any client.
    acknowledged: LogIndex,
    reads: usize,
    breaches: Vec<Breach>,
}

impl Oracle {
    pub fn sending(&mut self, marker: u64) {
        self.sent.insert(marker);
    }

    pub fn submitted(&mut self, marker: u64, job: JobId) {
        if let Some(other) = self.submitted.insert(job, marker)
            && other != marker
        {
            self.breaches.push(Breach::LostJob { job, marker: other });
        }
    }

    /// Records and checks a grant. It was made by the entry at `index`, or by an earlier one if the reply was
    /// deduplicated. `from` is the progress of the grant's checkpoint, if any.
    pub fn granted(
        &mut self,
        index: LogIndex,
        (session, node): (SessionId, NodeId),
        (job, token): (JobId, FencingToken),
        from: Option<u64>,
    ) {
        let given_at = LogIndex(token.0 >> 16);
        self.resumed += usize::from(from.is_some());
        let saved = self.saved.get(&job).filter(|(under, _)| *under < token);
        if let Some((_, saved)) = saved
            && from.is_none_or(|from| from < *saved)
        {
            let saved = *saved;
            self.breaches
                .push(Breach::CheckpointLost { job, saved, from });
        }
        if let Some(drained) = self.drained.get(&node).filter(|at| **at < given_at) {
            self.breaches.push(Breach::GrantedWhileDrained {
                job,
                node,
                index: given_at,
                drained: *drained,
            });
        }
        if given_at > index {
            self.breaches
                .push(Breach::TokenFromFuture { job, token, index });
        }
        let first = *self.grants.entry(token).or_insert((job, session));
        if first != (job, session) {
            self.breaches.push(Breach::TokenReused {
                token,
                first: first.0,
                second: job,
            });
        }
        self.granted.entry(job).or_default().insert((index, token));
    }

    pub fn completed(&mut self, job: JobId, token: FencingToken) {
        self.completed.entry(job).or_default().insert(token);
    }

    pub fn saved(&mut self, job: JobId, token: FencingToken, done: u64) {
        self.saved.insert(job, (token, done));
    }

    pub fn resumed(&self) -> usize {
        self.resumed
    }

    pub fn drained(&mut self, node: NodeId, index: LogIndex) {
        self.drained.insert(node, index);
    }

    pub fn undraining(&mut self, node: NodeId) {
        self.drained.remove(&node);
    }

    pub fn acknowledged(&mut self, index: LogIndex) {
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Returns the highest acknowledged index, which a linearizable read that starts now must see.
    pub fn must_be_seen(&self) -> LogIndex {
        self.acknowledged
    }

    /// Checks a linearizable read that had to see index `acknowledged` and saw index `seen`.
    pub fn read(&mut self, acknowledged: LogIndex, seen: LogIndex) {
        self.reads += 1;
        if seen < acknowledged {
            self.breaches.push(Breach::StaleRead { acknowledged, seen });
        }
    }

    pub fn reads(&self) -> usize {
        self.reads
    }

    /// Checks a replica's state at `index` against those of the other replicas.
    pub fn replica_at(&mut self, index: LogIndex, state: &State) {
        if self.states.entry(index).or_insert_with(|| state.clone()) != state {
            self.breaches.push(Breach::Diverged { index });
        }
    }

    /// Checks the state's invariants, unless this index or a later one was already checked.
    pub fn check_invariants(&mut self, state: &State) {
        let index = state.applied();
        if index <= self.checked_through {
            return;
        }
        self.checked_through = index;
        if let Err(violations) = state.validate() {
            let broken = violations.into_iter();
            let broken = broken.map(|violation| Breach::Invariant { index, violation });
            self.breaches.extend(broken);
        }
    }

    /// Checks that replaying the log produced the replicas' final state.
    pub fn check_replay(&mut self, replayed: &State, replicas: &State) {
        let (replayed_to, applied) = (replayed.applied(), replicas.applied());
        if replayed_to < applied {
            let replayed = replayed_to;
            self.breaches
                .push(Breach::ReplayIncomplete { replayed, applied });
        } else if replayed_to == applied && replayed != replicas {
            self.breaches.push(Breach::Diverged { index: applied });
        }
    }

    /// Returns the numbers of acknowledged submissions, grants and completions, to show that a run made progress.
    pub fn counts(&self) -> (usize, usize, usize) {
        (
            self.submitted.len(),
            self.grants.len(),
            self.completed.len(),
        )
    }

    /// Returns the violations found so far, without the checks that need the final state.
    pub fn breaches(&self) -> &[Breach] {
        &self.breaches
    }

    /// True if every acknowledged job is finished in `state`, and its queue is empty.
    pub fn is_settled(&self, state: &State) -> bool {
        let finished = |job: &JobId| {
            state
                .job_record(*job)
                .is_some_and(|record| record.state.phase().is_final())
        };
        let mut live = JobPhase::ALL.into_iter().filter(|phase| !phase.is_final());
        live.all(|phase| state.jobs_in(phase) == 0) && self.submitted.keys().all(finished)
    }

    /// Returns all violations, given the replicas' final state.
    pub fn judge(&self, state: &State) -> Vec<Breach> {
        let mut breaches = self.breaches.clone();
        self.judge_submissions(state, &mut breaches);
        self.judge_completions(state, &mut breaches);
        self.judge_tokens(&mut breaches);
        self.judge_games(state, &mut breaches);
        breaches
    }

    fn judge_submissions(&self, state: &State, breaches: &mut Vec<Breach>) {
        for (&job, &marker) in &self.submitted {
            if state.job_record(job).and_then(marker_of) != Some(marker) {
                breaches.push(Breach::LostJob { job, marker });
            }
        }
        let mut seen = BTreeSet::new();
        for record in all_jobs(state) {
            let (job, phase) = (record.id, record.state.phase());
            let marker = marker_of(record).unwrap_or(u64::MAX);
            if !self.sent.contains(&marker) || !seen.insert(marker) {
                breaches.push(Breach::InventedJob { job, marker });
            }
            if phase != JobPhase::Done {
                breaches.push(Breach::Stuck { job, phase });
            }
        }
    }

    fn judge_completions(&self, state: &State, breaches: &mut Vec<Breach>) {
        for (&job, tokens) in &self.completed {
            if tokens.len() > 1 {
                let tokens = tokens.iter().copied().collect();
                breaches.push(Breach::CompletedTwice { job, tokens });
            }
            for &token in tokens {
                if !is_made_under(state, job, token) {
                    breaches.push(Breach::StaleCompletion { job, token });
                }
            }
        }
    }

    fn judge_tokens(&self, breaches: &mut Vec<Breach>) {
        for (&job, grants) in &self.granted {
            let mut highest = FencingToken(0);
            for &(index, token) in grants {
                // A repeated reply carries the old token under a later index.
                let repeat = LogIndex(token.0 >> 16) < index;
                if token < highest && !repeat {
                    breaches.push(Breach::TokenDecreased {
                        job,
                        earlier: highest,
                        later: token,
                    });
                }
                highest = highest.max(token);
            }
        }
    }

    fn judge_games(&self, state: &State, breaches: &mut Vec<Breach>) {
        let made = state.jobs_in(JobPhase::Done) * u64::from(GAMES_PER_JOB);
        let counted = state.ledger(&configuration()).games;
        if counted != made {
            breaches.push(Breach::GamesMiscounted { counted, made });
        }
    }
}

/// True if the result of `job` is the one produced under `token`, or if the job is no longer in the state.
fn is_made_under(state: &State, job: JobId, token: FencingToken) -> bool {
    state.job_record(job).is_none_or(|record| {
        let same = |output: &Output| match output {
            Output::Segment(made) => made.hash == segment(job, token, made.holder).hash,
            Output::Model(_) | Output::Match(_) => false,
        };
        record.last_token == Some(token)
            && record.outputs.len() == 1
            && record.outputs.iter().all(same)
    })
}

fn all_jobs(state: &State) -> Vec<&StoredJob> {
    let every = JobFilter {
        limit: usize::MAX,
        ..JobFilter::default()
    };
    state.jobs(&every)
}
