//! The invariants of the state. They are checked on every restored snapshot, and after every entry in tests.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{ConfigurationName, FencingToken, JobId, LogIndex};

use crate::bounds::{
    ARCHIVE_OUTBOX_MAX, ATTEMPTS_KEPT, CANCEL_GRACE, DATE_MARKS_MAX, FORGOTTEN_MAX, HOLDERS_MAX,
    LOCKS_MAX, MERGES_MAX, REVOCATIONS_MAX, SETTING_CHANGES_KEPT, SETTINGS_MAX, TENANTS_MAX,
    TOKENS_MAX,
};
use crate::cluster::dates::Dates;
use crate::cluster::setting::Settings;
use crate::cluster::trust::Revocation;
use crate::files::FileTable;
use crate::learning::curves::CURVE_POINTS_MAX;
use crate::learning::ledger::Ledger;
use crate::learning::models::ModelState;
use crate::learning::models::registry::Registry;
use crate::legacy::level8;
use crate::legacy::level8::slicing::Slicing;
use crate::legacy::level8::stride::Stride;
use crate::queue::accounts::Accounts;
use crate::queue::archive::{ArchiveBatch, ArchiveLink, batch_jobs};
use crate::queue::attempt::{AttemptEnd, Attempts, JobAttempt};
use crate::queue::job::leases::Held;
use crate::queue::job::table::key_of;
use crate::queue::job::{DeviceNeed, JobPhase, JobState, Lease, StoredJob};
use crate::queue::preemption::{PreemptionPhase, Preemptions};
use crate::queue::terms::AfterPolicy;
use crate::state::State;

/// A broken invariant. It indicates a bug or a damaged snapshot, never a client's mistake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(String);

impl State {
    pub fn validate(&self) -> Result<(), Vec<Violation>> {
        let mut found = Vec::new();
        self.check_bounds(&mut found);
        self.check_sessions(&mut found);
        self.check_jobs(&mut found);
        self.check_tokens(&mut found);
        self.check_queue(&mut found);
        self.check_settings(&self.settings, &mut found);
        self.check_settings(&self.leader_records, &mut found);
        self.check_trust(&mut found);
        self.check_preemptions(&mut found);
        self.check_archive(&mut found);
        self.check_attempts(&mut found);
        self.check_files(&mut found);
        if !self.are_tasks_sound() {
            found.push("the arrays or the uploads do not match the jobs".into());
        }
        if !self.matches.is_consistent() {
            found.push("the index of match names does not match its list".into());
        }
        for (name, configuration) in self.configurations.iter() {
            check_ledger(name, &configuration.ledger, &mut found);
            check_registry(name, &configuration.registry, &mut found);
        }
        let found = Vec::from_iter(found.into_iter().map(Violation));
        if found.is_empty() { Ok(()) } else { Err(found) }
    }

    fn check_bounds(&self, found: &mut Vec<String>) {
        let mut check = |what: &str, len: usize, max: usize| {
            if len > max {
                found.push(format!("{what}: {len} entries, at most {max} are allowed"));
            }
        };
        let (bounds, nodes, trust) = (&self.head.bounds, &self.nodes, &self.trust);
        check("roster", nodes.roster.len(), bounds.nodes_max);
        check("sessions", nodes.sessions.len(), bounds.nodes_max);
        check("departures", nodes.departures.len(), nodes.roster.len());
        check("clients", self.clients.len(), bounds.clients_max);
        check("live jobs", self.queue.live(), bounds.jobs_live_max);
        let (archive, finished) = (&self.archive, self.queue.finished.len());
        // Finished jobs are unbounded while the outbox is full, because recurring jobs keep finishing.
        if archive.has_room() {
            check("finished jobs", finished, bounds.jobs_finished_kept);
        }
        check("archive's outbox", archive.outbox.len(), ARCHIVE_OUTBOX_MAX);
        check("open batch", archive.open.len(), batch_jobs(self.level()));
        check("dates", self.dates.len(), DATE_MARKS_MAX);
        check("join tokens", trust.tokens.len(), TOKENS_MAX);
        let certificates = trust.certificates.len();
        check("certificates", certificates, bounds.certificates_max());
        check("forgotten nodes", trust.forgotten.len(), FORGOTTEN_MAX);
        check("revocations", trust.revoked.len(), REVOCATIONS_MAX);
        check("shares", self.tenants.shares.len(), TENANTS_MAX);
        // The default tenant has a pass too.
        check("passes", self.tenants.stride.passes.len(), TENANTS_MAX + 1);
        check("locks", self.locks.held.len(), LOCKS_MAX);
        for (name, table) in [
            ("settings", &self.settings),
            ("leader's records", &self.leader_records),
        ] {
            check(name, table.records.len(), SETTINGS_MAX);
            check(name, table.history.len(), SETTING_CHANGES_KEPT);
        }
        check("match names", self.matches.len(), bounds.matches_kept);
        let configurations = self.configurations.len();
        check("configurations", configurations, bounds.configurations_max);
        for points in self.curves.values() {
            check("curve points", points.len(), CURVE_POINTS_MAX);
        }
        for known in self.configurations.values() {
            check("segments", known.ledger.listed(), self.segments_kept());
            let models = known.registry.models().count();
            check("models", models, bounds.models_kept.max(3));
            check("pairs", known.pairs.scores.len(), bounds.pairs_kept);
            let merges_max = if self.has_level_9() { MERGES_MAX } else { 0 };
            check("merges", known.ledger.merging.len(), merges_max);
        }
    }

    fn check_sessions(&self, found: &mut Vec<String>) {
        for (id, session) in &self.nodes.sessions {
            let node = session.record.node;
            if self.node(node).and_then(|entry| entry.session) != Some(*id) {
                found.push(format!("{id} and node {node} do not name each other"));
            }
            if id.0 > self.nodes.opened {
                found.push(format!("{id} was never given out"));
            }
            let (mut needed, mut reserved) = (0, 0);
            let (mut devices, mut sharers, mut memory) = (0, 0, 0);
            for job in &session.held {
                let record = self.queue.get(*job);
                let holder = record.and_then(|r| r.state.lease()).map(|l| l.session);
                if holder != Some(*id) {
                    found.push(format!("{id} holds {job} without a lease"));
                }
                if let Some(record) = record {
                    needed += u32::from(record.spec.needs.slots);
                    let device = record.spec.needs.device == DeviceNeed::Cuda;
                    let shares = device && record.terms.gpu_memory_mib > 0;
                    let needs = record.spec.task_needs();
                    reserved += u64::from(needs.memory_mib);
                    devices += usize::from(device && !shares) * needs.gpus() as usize;
                    sharers += usize::from(shares);
                    memory += u64::from(record.terms.gpu_memory_mib);
                }
            }
            let offered = session.record.slots;
            if needed != u32::from(session.slots_used) || needed > u32::from(offered) {
                found.push(format!("{id} miscounts or exceeds its {offered} slots"));
            }
            if reserved != session.memory_used || !session.has_memory_free(0) {
                found.push(format!("{id} miscounts or overcommits its memory"));
            }
            // A device for each job, or jobs that fit the memory of one device together.
            let gpus = usize::from(session.record.cuda) + session.abilities.further_gpus as usize;
            let together =
                gpus > 0 && devices == 0 && memory <= u64::from(session.record.gpu_memory_mib);
            let apart = devices + sharers <= gpus
                && memory <= sharers as u64 * u64::from(session.record.gpu_memory_mib);
            let fits = (apart || together) && memory == session.gpu_memory_used;
            if !fits || devices + sharers != session.cuda_jobs as usize {
                found.push(format!("{id} miscounts or overcommits its devices"));
            }
        }
        for (node, entry) in &self.nodes.roster {
            if let Some(session) = entry.session
                && self.session_node(session) != Some(*node)
            {
                found.push(format!("{session} and node {node} do not name each other"));
            }
        }
    }

    fn check_jobs(&self, found: &mut Vec<String>) {
        for record in self.queue.records() {
            let (job, live) = (record.id, record.is_live());
            if job.0 > self.queue.entered {
                found.push(format!("{job} was never given out"));
            }
            if let Some(Lease { session, .. }) = record.state.lease()
                && let holder = self.nodes.sessions.get(session)
                && holder.is_none_or(|holder| !holder.held.contains(&job))
            {
                found.push(format!("{job} is leased to {session}, which lacks it"));
            }
            let waits = self.waits(&record.spec, record.terms.after);
            let waiting = record.state == JobState::Waiting;
            // Only the default policy can be checked in both directions. With other policies a dependency may have been
            // requeued after it released the job, or the completed dependency may have been archived.
            let strict = record.terms.after == AfterPolicy::AllDone;
            // An array also waits for its last members.
            let has_members = self.array(job).is_some_and(|run| run.live > 0);
            if live && (waiting && !waits && !has_members || strict && waits && !waiting) {
                found.push(format!("{job} is in the wrong state for its dependencies"));
            }
            if matches!(record.state, JobState::Delayed { until } if until <= self.head.now) {
                found.push(format!("{job} is delayed until a time in the past"));
            }
            let too_long = matches!(record.state, JobState::Cancelling(_))
                && record.changed + CANCEL_GRACE <= self.head.now;
            if too_long {
                found.push(format!("{job} has been cancelling for too long"));
            }
            let is_exhausted = record.failures >= record.spec.retry.attempts_max
                || record.losses >= self.head.bounds.losses_max;
            if live && is_exhausted {
                found.push(format!("{job} is alive beyond its attempts or losses"));
            }
        }
    }

    /// Checks that each token of a job or a lock has been issued, and only once.
    fn check_tokens(&self, found: &mut Vec<String>) {
        let mut seen = BTreeSet::new();
        let end = FencingToken::new(LogIndex(self.head.applied.0 + 1), 0);
        let mut is_own = |token| token < end && seen.insert(token);
        for record in self.queue.records() {
            let (job, lease) = (record.id, record.state.lease());
            if let Some(token) = record.last_token
                && (!is_own(token) || lease.is_some_and(|lease| lease.token != token))
            {
                found.push(format!("token {token} of {job} is not its own last one"));
            }
        }
        for (name, lock) in &self.locks.held {
            if lock.until <= self.head.now || lock.since > self.head.now {
                found.push(format!("lock `{name}` is held outside its time"));
            }
            if !is_own(lock.token) {
                found.push(format!("lock `{name}` has a token that is not its own"));
            }
        }
    }

    fn check_queue(&self, found: &mut Vec<String>) {
        if self.queue.index != self.queue.derived_index(self.has_level_9()) {
            found.push("the queue's indexes do not match its jobs".into());
        }
        let mut listed: BTreeSet<JobId> = self.queue.finished.iter().copied().collect();
        let mut keys = BTreeSet::new();
        for record in self.queue.records() {
            let (job, finished) = (record.id, record.state.phase().is_final());
            if listed.remove(&job) != (finished && !record.is_kept()) {
                found.push(format!("the list of finished jobs is wrong about {job}"));
            }
            if let Some(key) = key_of(record)
                && !finished
                && !keys.insert(key.clone())
            {
                found.push(format!("two live jobs have the unique key `{}`", key.2));
            }
        }
        found.extend(
            listed
                .iter()
                .map(|job| format!("finished {job} is unknown")),
        );
    }

    fn check_attempts(&self, found: &mut Vec<String>) {
        let attempts = &*self.attempts;
        let is_plain = |job: &StoredJob| job.options.is_empty() && job.purpose.is_none();
        let is_empty = *attempts == Attempts::default()
            && *self.dates == Dates::default()
            && *self.slicing == Slicing::default()
            && self.queue.records().all(is_plain);
        // Older builds would not have a table that is in use below its level.
        if !self.has_level_8() && !is_empty {
            found.push("there are attempts, options or dates below level 8".into());
        }
        if attempts.index != attempts.derived_index() {
            found.push("the index of attempts does not match its tables".into());
        }
        let is_sound = |attempt: &JobAttempt| {
            attempt.began <= attempt.ended
                && (self.has_level_9() || !matches!(attempt.end, AttemptEnd::ReplayDiffered(_)))
        };
        for (job, known) in &attempts.jobs {
            let are_sound =
                (1..=ATTEMPTS_KEPT).contains(&known.len()) && known.iter().all(is_sound);
            if !are_sound || self.queue.get(*job).is_none() {
                found.push(format!("the stored attempts of {job} are invalid"));
            }
        }
        for job in self.slicing.reports.keys() {
            if self.queue.get(*job).is_none() {
                found.push(format!("{job} is unknown and has processor time"));
            }
        }
        for (job, until) in &attempts.preferences {
            let phase = self.queue.get(*job).map(|record| record.state.phase());
            let waits = matches!(phase, Some(JobPhase::Ready | JobPhase::Delayed));
            if !waits || *until <= self.head.now {
                found.push(format!("{job} has a preference that should have ended"));
            }
        }
        for node in attempts.nodes.keys() {
            if self.node(*node).is_none() {
                found.push(format!("node {node} is unknown and has a record of work"));
            }
        }
        for job in self.ended().filter(|job| job.purpose.is_some()) {
            found.push(format!("{} has a purpose, but is finished", job.id));
        }
        let misowned = self.queue.records().filter(|job| {
            if self.has_level_9() {
                job.purpose.is_some() && !job.is_planned()
            } else {
                job.owner != level8::owner(&job.spec)
            }
        });
        found.extend(misowned.map(|job| format!("{} has the wrong owner", job.id)));
        let is_of_its_level = if self.has_level_9() {
            self.tenants.stride == Stride::default() && self.time_accounts().is_empty()
        } else {
            *self.accounts == Accounts::default()
        };
        if !is_of_its_level || !self.accounts.is_sound() {
            found.push("the accounts are invalid, or of another level".into());
        }
        if !self.dates.is_ordered() {
            found.push("the dates of cluster time are not in order".into());
        }
    }

    fn check_files(&self, found: &mut Vec<String>) {
        if !self.has_level_9() {
            if *self.files != FileTable::default() {
                found.push("there is a table of files below level 9".into());
            }
            return;
        }
        let owned = BTreeSet::from_iter(self.owned_files().map(|file| (file.hash, file.owner)));
        let mut listed = BTreeSet::new();
        for (file, record) in self.files.iter() {
            listed.extend(record.owners.iter().map(|owner| (file, owner.clone())));
            let holders: BTreeSet<_> = record.holders.iter().collect();
            let has_owners = !record.owners.is_empty() && record.owners.is_sorted_by(|a, b| a < b);
            if !has_owners || holders.len() != record.holders.len() || holders.len() > HOLDERS_MAX {
                found.push(format!("file {file} has invalid owners or holders"));
            }
        }
        for (file, _) in owned.symmetric_difference(&listed) {
            found.push(format!("file {file} has the wrong owners"));
        }
        for (store, _) in self.files.stores() {
            if self.node(store).is_none() {
                found.push(format!("node {store} is unknown and stores files"));
            }
        }
    }

    fn check_settings(&self, settings: &Settings, found: &mut Vec<String>) {
        let (last, history) = (settings.revision, &settings.history);
        let revisions = history.iter().map(|change| change.revision);
        let first = history.front().map_or(last + 1, |change| change.revision);
        let is_in_order = match self.has_level_9() {
            // The move of the leader's records leaves gaps in both histories.
            true => revisions.chain([last + 1]).is_sorted_by(|a, b| a < b),
            false => revisions.eq(first..=last),
        };
        if !is_in_order {
            found.push("the history of settings has a gap or ends early".into());
        }
        let keys = settings.records.values().map(|record| &record.key);
        for key in keys.chain(history.iter().map(|change| &change.key)) {
            if !std::ptr::eq(self.settings_table(key), settings) {
                found.push(format!("setting `{key}` is in the wrong table"));
            }
        }
        // The last recorded change of each setting.
        let mut last_changes = BTreeMap::new();
        last_changes.extend(history.iter().map(|change| (&change.key, change)));
        for record in settings.records.values() {
            let agrees = match last_changes.remove(&record.key) {
                Some(change) => {
                    change.revision == record.revision
                        && change.value.as_ref() == Some(&record.value)
                }
                None => record.revision < first,
            };
            if !agrees || record.revision > last {
                found.push(format!("setting `{}` differs from its history", record.key));
            }
        }
        for (key, change) in last_changes {
            if change.value.is_some() {
                found.push(format!("setting `{key}` is only in its history"));
            }
        }
    }

    fn check_trust(&self, found: &mut Vec<String>) {
        for (id, token) in &self.trust.tokens {
            if token.used() > u64::from(token.new.uses) {
                found.push(format!("join token {id} let in too many nodes"));
            }
        }
        for Revocation { node, .. } in self.revocations() {
            if self.node(*node).and_then(|entry| entry.session).is_some() {
                found.push(format!("node {node} was revoked and has a session"));
            }
        }
        for node in self.authorities.reports() {
            if self.node(node).is_none() && !self.trust.is_certified(node) {
                found.push(format!("node {node} is unknown and is in a rotation"));
            }
        }
        for (node, until) in self.drains.iter() {
            if !self.is_node_draining(*node) || *until <= self.head.now {
                found.push(format!("node {node} has a drain that should have ended"));
            }
        }
    }

    fn check_preemptions(&self, found: &mut Vec<String>) {
        let table = &self.preemptions;
        for job in table.checkpoints.keys().chain(table.earlier.keys()) {
            if !self.queue.is_live(*job) {
                found.push(format!("{job} has a checkpoint, but is over or unknown"));
            }
        }
        if table.held != Preemptions::derived(self.queue.records()) {
            found.push("the index of preemptible jobs does not match the jobs".into());
        }
        let is_valid = match table.phase {
            PreemptionPhase::Idle => true,
            PreemptionPhase::Requested(request) => self.queue.get(request.job).is_some_and(|job| {
                job.is_preemptible && self.fence(job.id, request.token) == Ok(Held::Leased)
            }),
            PreemptionPhase::Reserved(reservation) => self.needs_slots(reservation.job),
        };
        let deadline = self.preemption_deadline();
        if !is_valid || deadline.is_some_and(|until| until <= self.head.now) {
            found.push("the preemption has expired, or its job is in the wrong state".into());
        }
    }

    fn check_archive(&self, found: &mut Vec<String>) {
        let archive = &self.archive;
        for (link, bytes, _) in self.archive_outbox() {
            let batch = ArchiveBatch::from_bytes(&link, bytes);
            // The previous batch may have left the outbox. If it has not, its hash must match.
            let before = batch.as_ref().ok().and_then(ArchiveBatch::before);
            let fits = |before: &ArchiveLink| {
                let kept = archive.outbox.get(&before.number);
                kept.is_none_or(|kept| kept.hash == before.hash)
            };
            let is_covered = |head: ArchiveLink| link.number < head.number || link == head;
            let last = archive.head.is_some_and(is_covered);
            if batch.is_err() || !before.as_ref().is_none_or(fits) || !last {
                found.push(format!("{link} does not fit the archive's chain"));
            }
        }
        for job in archive.open.iter().map(|job| job.id) {
            if self.queue.get(job).is_some() {
                found.push(format!("{job} is archived and still in the queue"));
            }
        }
    }
}

fn check_ledger(name: &ConfigurationName, ledger: &Ledger, found: &mut Vec<String>) {
    let totals = ledger.totals;
    let listed = || ledger.segments().map(|segment| &segment.record);
    let games: u64 = listed().map(|record| u64::from(record.games)).sum();
    let rows: u64 = listed().map(|record| u64::from(record.rows)).sum();
    let all = ledger.listed() as u64 + totals.retired;
    let exact = totals.retired > 0 || (games, rows) == (totals.games, totals.rows);
    if all != totals.segments || games > totals.games || rows > totals.rows || !exact {
        found.push(format!("the totals of {name} do not cover its segments"));
    }
    if ledger.by_hash != ledger.derived_index() {
        found.push(format!("the index of {name} does not match its segments"));
    }
}

fn check_registry(name: &ConfigurationName, registry: &Registry, found: &mut Vec<String>) {
    let champion = registry.champion();
    for model in &registry.champions {
        let entry = registry.get(*model);
        let is_promoted = entry.is_some_and(|entry| entry.state == ModelState::Promoted);
        if entry.is_none() || is_promoted != (champion == Some(*model)) {
            found.push(format!("champion {model} of {name} has the wrong state"));
        }
    }
    for entry in registry.models() {
        let model = entry.record.hash;
        if entry.state == ModelState::Promoted && champion != Some(model) {
            found.push(format!("{model} of {name} is promoted and not champion"));
        }
        if entry.number > registry.registered {
            found.push(format!("model number {} was never given out", entry.number));
        }
    }
    if registry.by_hash != registry.derived_index() {
        found.push(format!("the index of {name} does not match its models"));
    }
}
