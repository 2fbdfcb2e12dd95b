//! The invariants of the state. They are checked on every restored snapshot, and after every entry in tests.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{
    BlobHash, ConfigurationName, FencingToken, JobId, JoinTokenId, LogIndex, NodeId, SessionId,
};

use crate::bounds::CANCEL_GRACE;
use crate::learning::configuration::Configuration;
use crate::learning::curves::CURVE_POINTS_MAX;
use crate::learning::models::ModelState;
use crate::queue::job::table::key_of;
use crate::queue::job::{DeviceNeed, JobState, StoredJob};
use crate::queue::terms::AfterPolicy;
use crate::state::State;

mod attempts;
mod files;
mod services;

/// A broken invariant. It indicates a bug or a damaged snapshot, never a client's mistake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("{job} is leased to {session}, which does not hold it")]
    LeaseNotHeld { job: JobId, session: SessionId },
    #[error("{session} holds {job} without a lease")]
    HeldWithoutLease { session: SessionId, job: JobId },
    #[error("{session} has {reserved} slots reserved; its jobs need {needed} of {offered}")]
    Reservation {
        session: SessionId,
        reserved: u16,
        needed: u32,
        offered: u16,
    },
    /// A session's CUDA device is missing, overcommitted or wrongly accounted for.
    #[error("{session} has given its device to {jobs} jobs")]
    Device { session: SessionId, jobs: usize },
    #[error("{job} has token {token}, later than entry {applied}")]
    TokenFromFuture {
        job: JobId,
        token: FencingToken,
        applied: LogIndex,
    },
    /// Two jobs have the same token, or a lease's token is not the job's latest.
    #[error("token {token} of {job} is not its own last one")]
    TokenReused { job: JobId, token: FencingToken },
    #[error("the queue's indexes do not match its jobs")]
    QueueIndex,
    #[error("two live jobs have the unique key `{0}`")]
    UniqueKey(String),
    #[error("{0} is finished and not listed as finished, or the reverse")]
    FinishedRing(JobId),
    #[error("{0} is in the wrong state for the jobs it waits for")]
    Dependency(JobId),
    #[error("{0} is delayed until a time in the past")]
    Overdue(JobId),
    #[error("{0} was cancelled longer ago than its holder may take to answer")]
    CancelledTooLong(JobId),
    #[error("{0} has used up its attempts or losses and is alive")]
    Exhausted(JobId),
    /// A job, session or model has a number that has not been assigned yet.
    #[error("{0} was never given out")]
    UnknownId(String),
    #[error("{session} and node {node} do not name each other")]
    SessionNode { session: SessionId, node: NodeId },
    #[error("champion {model} of {configuration} is not registered, or not in the right state")]
    Champion {
        configuration: ConfigurationName,
        model: BlobHash,
    },
    #[error("{model} of {configuration} is promoted and not champion")]
    SecondChampion {
        configuration: ConfigurationName,
        model: BlobHash,
    },
    #[error("the totals of {0} do not cover its segments")]
    LedgerTotals(ConfigurationName),
    #[error("an index of {0} does not match its table")]
    ConfigurationIndex(ConfigurationName),
    #[error("the index of match names does not match its list")]
    MatchIndex,
    #[error("lock `{0}` is held outside its time")]
    LockTime(String),
    /// A lock's token has not been issued yet or is not unique.
    #[error("lock `{name}` has token {token}, which is not its own")]
    LockToken { name: String, token: FencingToken },
    #[error("the index of locks does not match its table")]
    LockIndex,
    #[error("the history of settings has a gap or misses the last revision")]
    SettingHistory,
    #[error("setting `{0}` is not what its history says, or is in the wrong table")]
    Setting(String),
    #[error("join token {0} let in more nodes than it was made for")]
    TokenOverspent(JoinTokenId),
    #[error("node {0} was revoked and has a session")]
    RevokedSession(NodeId),
    #[error("a checkpoint of {0}, which is over or unknown")]
    Checkpoint(JobId),
    #[error("the index of preemptible jobs does not match the jobs")]
    PreemptionIndex,
    #[error("the preemption request for {0} has expired or matches no preemptible lease")]
    PreemptionRequest(JobId),
    #[error("the reservation for {0} has expired, or the job is not ready")]
    SlotReservation(JobId),
    /// A batch in the outbox does not fit the chain, or an archived job is still in the queue.
    #[error("the archive's chain does not end in {0}")]
    Archive(String),
    #[error("node {0} is unknown and has reported in a rotation")]
    Adoption(NodeId),
    #[error("node {0} has a drain deadline, but is not draining or the deadline has passed")]
    Drain(NodeId),
    /// A job's stored attempts are invalid, or belong to an unknown job.
    #[error("the stored attempts of {0} are invalid")]
    Attempts(JobId),
    #[error("the index of attempts does not match its tables")]
    AttemptIndex,
    #[error("{0} prefers another node, but is not queued or the preference has expired")]
    Preference(JobId),
    #[error("node {0} is unknown and has a record of its work")]
    WorkRecord(NodeId),
    #[error("{0} has a purpose, but is finished")]
    Purpose(JobId),
    /// A user's job has a purpose, or a job has an owner that the cluster's level cannot store.
    #[error("{0} has the wrong owner")]
    Owner(JobId),
    #[error("the accounts are invalid, or not those of the cluster's level")]
    Accounts,
    /// A file's owners differ from the segments, models and checkpoints that name it, or its holders are invalid.
    #[error("file {0} has the wrong owners or holders")]
    File(BlobHash),
    #[error("the arrays or the uploads do not match the jobs")]
    Tasks,
    #[error("node {0} is unknown and stores files")]
    Store(NodeId),
    #[error("the dates of cluster time are not in order")]
    Dates,
    /// A table is in use below its level, where older builds would not have it.
    #[error("the cluster is at level {0} and has attempts, options, dates or a table of files")]
    TooEarly(u32),
    #[error("{what}: {found} entries, at most {max} are allowed")]
    Bound {
        what: &'static str,
        found: usize,
        max: usize,
    },
}

impl State {
    pub fn validate(&self) -> Result<(), Vec<Violation>> {
        let mut found = Vec::new();
        self.check_bounds(&mut found);
        self.check_sessions(&mut found);
        self.check_jobs(&mut found);
        self.check_tokens(&mut found);
        self.check_queue(&mut found);
        self.check_locks(&mut found);
        self.check_settings(&mut found);
        self.check_trust(&mut found);
        self.check_preemptions(&mut found);
        self.check_archive(&mut found);
        self.check_attempts(&mut found);
        self.check_files(&mut found);
        if !self.are_tasks_sound() {
            found.push(Violation::Tasks);
        }
        if !self.matches.is_consistent() {
            found.push(Violation::MatchIndex);
        }
        for (name, configuration) in self.configurations.iter() {
            check_ledger(name, configuration, &mut found);
            check_registry(name, configuration, &mut found);
        }
        if found.is_empty() { Ok(()) } else { Err(found) }
    }

    fn check_bounds(&self, found: &mut Vec<Violation>) {
        let bounds = &self.head.bounds;
        // Finished jobs are unbounded while the outbox is full, because recurring jobs keep finishing.
        let finished_max = if self.archive.has_room() {
            bounds.jobs_finished_kept
        } else {
            usize::MAX
        };
        let mut sizes = vec![
            ("roster", self.nodes.roster.len(), bounds.nodes_max),
            ("sessions", self.nodes.sessions.len(), bounds.nodes_max),
            ("clients", self.clients.len(), bounds.clients_max),
            ("live jobs", self.queue.live(), bounds.jobs_live_max),
            ("finished jobs", self.queue.finished().len(), finished_max),
            ("match names", self.matches.len(), bounds.matches_kept),
            (
                "configurations",
                self.configurations.len(),
                bounds.configurations_max,
            ),
        ];
        sizes.extend(self.service_sizes());
        sizes.extend(
            self.curves
                .values()
                .map(|points| ("curve points", points.len(), CURVE_POINTS_MAX)),
        );
        for configuration in self.configurations.values() {
            let models = configuration.registry.models().count();
            sizes.push((
                "segments",
                configuration.ledger.listed(),
                self.segments_kept(),
            ));
            sizes.push(("models", models, bounds.models_kept.max(3)));
            sizes.push(("pairs", configuration.pairs.len(), bounds.pairs_kept));
        }
        let over = sizes.into_iter().filter(|(_, len, max)| len > max);
        found.extend(over.map(|(what, found, max)| Violation::Bound { what, found, max }));
    }

    fn check_sessions(&self, found: &mut Vec<Violation>) {
        for (id, session) in &self.nodes.sessions {
            let (session_id, node) = (*id, session.record.node);
            let entry = self.nodes.roster.get(&node);
            if entry.and_then(|entry| entry.session) != Some(session_id) {
                found.push(Violation::SessionNode {
                    session: session_id,
                    node,
                });
            }
            if id.0 > self.nodes.opened {
                found.push(Violation::UnknownId(id.to_string()));
            }
            let mut needed = 0;
            let (mut devices, mut sharers, mut memory) = (0, 0, 0);
            for job in &session.held {
                let record = self.queue.get(*job);
                let holder = record.and_then(|r| r.state.lease()).map(|l| l.session);
                if holder != Some(session_id) {
                    found.push(Violation::HeldWithoutLease {
                        session: session_id,
                        job: *job,
                    });
                }
                if let Some(record) = record {
                    needed += u32::from(record.spec.needs.slots);
                    let device = record.spec.needs.device == DeviceNeed::Cuda;
                    let shares = device && record.terms.gpu_memory_mib > 0;
                    devices += usize::from(device && !shares);
                    sharers += usize::from(shares);
                    memory += u64::from(record.terms.gpu_memory_mib);
                }
            }
            let offered = session.record.slots;
            if needed != u32::from(session.slots_used) || needed > u32::from(offered) {
                found.push(Violation::Reservation {
                    session: session_id,
                    reserved: session.slots_used,
                    needed,
                    offered,
                });
            }
            // A device for each job, or jobs that fit the memory of one device together.
            let gpus = usize::from(session.record.cuda) + session.abilities.further_gpus as usize;
            let together =
                gpus > 0 && devices == 0 && memory <= u64::from(session.record.gpu_memory_mib);
            let apart = devices + sharers <= gpus
                && memory <= sharers as u64 * u64::from(session.record.gpu_memory_mib);
            let fits = (apart || together) && memory == session.gpu_memory_used;
            if !fits || devices + sharers != session.cuda_jobs as usize {
                found.push(Violation::Device {
                    session: session_id,
                    jobs: devices + sharers,
                });
            }
        }
        for (node, entry) in &self.nodes.roster {
            if let Some(session) = entry.session
                && self.nodes.sessions.get(&session).map(|s| s.record.node) != Some(*node)
            {
                found.push(Violation::SessionNode {
                    session,
                    node: *node,
                });
            }
        }
    }

    fn check_jobs(&self, found: &mut Vec<Violation>) {
        for record in self.queue.records() {
            let (job, live) = (record.id, !record.state.phase().is_final());
            if job.0 > self.queue.entered() {
                found.push(Violation::UnknownId(job.to_string()));
            }
            if let Some(lease) = record.state.lease()
                && self
                    .nodes
                    .sessions
                    .get(&lease.session)
                    .is_none_or(|session| !session.held.contains(&job))
            {
                let session = lease.session;
                found.push(Violation::LeaseNotHeld { job, session });
            }
            let waits = self.waits(&record.spec, record.terms.after);
            let waiting = record.state == JobState::Waiting;
            // Only the default policy can be checked in both directions. With other policies a dependency may have been
            // requeued after it released the job, or the completed dependency may have been archived.
            let strict = record.terms.after == AfterPolicy::AllDone;
            // An array also waits for its last members.
            let has_members = self.array(job).is_some_and(|run| run.live > 0);
            if live && (waiting && !waits && !has_members || strict && waits && !waiting) {
                found.push(Violation::Dependency(job));
            }
            if matches!(record.state, JobState::Delayed { until } if until <= self.head.now) {
                found.push(Violation::Overdue(job));
            }
            let too_long = matches!(record.state, JobState::Cancelling(_))
                && record.changed + CANCEL_GRACE <= self.head.now;
            if too_long {
                found.push(Violation::CancelledTooLong(job));
            }
            if live && self.is_exhausted(record) {
                found.push(Violation::Exhausted(job));
            }
        }
    }

    fn is_exhausted(&self, record: &StoredJob) -> bool {
        record.failures >= record.spec.retry.attempts_max
            || record.losses >= self.head.bounds.losses_max
    }

    fn check_tokens(&self, found: &mut Vec<Violation>) {
        let mut seen = BTreeMap::new();
        let end = FencingToken::new(LogIndex(self.head.applied.0 + 1), 0);
        for record in self.queue.records() {
            let job = record.id;
            let Some(token) = record.last_token else {
                continue;
            };
            if token >= end {
                let applied = self.head.applied;
                found.push(Violation::TokenFromFuture {
                    job,
                    token,
                    applied,
                });
            }
            let lease = record.state.lease();
            if seen.insert(token, job).is_some() || lease.is_some_and(|l| l.token != token) {
                found.push(Violation::TokenReused { job, token });
            }
        }
    }

    fn check_queue(&self, found: &mut Vec<Violation>) {
        if *self.queue.index() != self.queue.derived_index(self.has_level_9()) {
            found.push(Violation::QueueIndex);
        }
        let mut listed: BTreeSet<JobId> = self.queue.finished().iter().copied().collect();
        let mut keys = BTreeSet::new();
        for record in self.queue.records() {
            let finished = record.state.phase().is_final();
            if listed.remove(&record.id) != (finished && !record.is_kept()) {
                found.push(Violation::FinishedRing(record.id));
            }
            if let Some(key) = key_of(record)
                && !finished
                && !keys.insert(key.clone())
            {
                found.push(Violation::UniqueKey(key.2));
            }
        }
        found.extend(listed.into_iter().map(Violation::FinishedRing));
    }
}

fn check_ledger(
    name: &ConfigurationName,
    configuration: &Configuration,
    found: &mut Vec<Violation>,
) {
    let ledger = &configuration.ledger;
    let totals = ledger.totals();
    let listed = ledger.segments();
    let (games, rows) = listed.fold((0, 0), |(games, rows), segment| {
        let record = &segment.record;
        (
            games + u64::from(record.games),
            rows + u64::from(record.rows),
        )
    });
    let all = ledger.listed() as u64 + totals.retired;
    let exact = totals.retired > 0 || (games, rows) == (totals.games, totals.rows);
    if all != totals.segments || games > totals.games || rows > totals.rows || !exact {
        found.push(Violation::LedgerTotals(name.clone()));
    }
    if *ledger.index() != ledger.derived_index() {
        found.push(Violation::ConfigurationIndex(name.clone()));
    }
}

fn check_registry(
    name: &ConfigurationName,
    configuration: &Configuration,
    found: &mut Vec<Violation>,
) {
    let registry = &configuration.registry;
    let champion = registry.champion();
    for model in registry.champions() {
        let entry = registry.get(*model);
        let is_promoted = entry.is_some_and(|entry| entry.state == ModelState::Promoted);
        if entry.is_none() || is_promoted != (champion == Some(*model)) {
            found.push(Violation::Champion {
                configuration: name.clone(),
                model: *model,
            });
        }
    }
    for entry in registry.models() {
        let model = entry.record.hash;
        if entry.state == ModelState::Promoted && champion != Some(model) {
            let configuration = name.clone();
            found.push(Violation::SecondChampion {
                configuration,
                model,
            });
        }
        if entry.number > registry.registered() {
            found.push(Violation::UnknownId(format!(
                "model number {}",
                entry.number
            )));
        }
    }
    if *registry.index() != registry.derived_index() {
        found.push(Violation::ConfigurationIndex(name.clone()));
    }
}
