//! The invariants of locks, settings, trust, preemption and the archive.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{FencingToken, LogIndex};

use super::Violation;
use crate::bounds::{
    ARCHIVE_OUTBOX_MAX, DATE_MARKS_MAX, FORGOTTEN_MAX, LOCKS_MAX, REVOCATIONS_MAX,
    SETTING_CHANGES_KEPT, SETTINGS_MAX, TENANTS_MAX, TOKENS_MAX,
};
use crate::cluster::setting::Settings;
use crate::queue::archive::{ArchiveBatch, ArchiveLink, batch_jobs};
use crate::queue::job::{JobState, StoredJob};
use crate::queue::preemption::Preemptions;
use crate::state::State;

impl State {
    pub(super) fn check_locks(&self, found: &mut Vec<Violation>) {
        if *self.locks.index() != self.locks.derived_index() {
            found.push(Violation::LockIndex);
        }
        let end = FencingToken::new(LogIndex(self.head.applied.0 + 1), 0);
        let grants = self.queue.records().filter_map(|record| record.last_token);
        let mut seen: BTreeSet<FencingToken> = grants.collect();
        for record in self.locks.records() {
            let name = record.name.clone();
            if record.until <= self.head.now || record.since > self.head.now {
                found.push(Violation::LockTime(name.clone()));
            }
            if record.token >= end || !seen.insert(record.token) {
                let token = record.token;
                found.push(Violation::LockToken { name, token });
            }
        }
    }

    pub(super) fn check_settings(&self, found: &mut Vec<Violation>) {
        for table in [&self.settings, &self.leader_records] {
            self.check_settings_table(table, found);
        }
    }

    fn check_settings_table(&self, settings: &Settings, found: &mut Vec<Violation>) {
        let (last, history) = (settings.revision(), settings.history());
        let revisions = history.iter().map(|change| change.revision);
        let first = history.front().map_or(last + 1, |change| change.revision);
        let is_in_order = match self.has_level_9() {
            // The move of the leader's records leaves gaps in both histories.
            true => revisions.chain([last + 1]).is_sorted_by(|a, b| a < b),
            false => revisions.eq(first..=last),
        };
        if !is_in_order {
            found.push(Violation::SettingHistory);
        }
        let keys = settings.records().map(|record| &record.key);
        for key in keys.chain(history.iter().map(|change| &change.key)) {
            if !std::ptr::eq(self.settings_table(key), settings) {
                found.push(Violation::Setting(key.clone()));
            }
        }
        // The last recorded change of each setting.
        let mut last_changes = BTreeMap::new();
        for change in settings.history() {
            last_changes.insert(&change.key, change);
        }
        for record in settings.records() {
            let agrees = match last_changes.remove(&record.key) {
                Some(change) => {
                    change.revision == record.revision
                        && change.value.as_ref() == Some(&record.value)
                }
                None => record.revision < first,
            };
            if !agrees || record.revision > last {
                found.push(Violation::Setting(record.key.clone()));
            }
        }
        let missing = last_changes
            .into_values()
            .filter(|change| change.value.is_some());
        found.extend(missing.map(|change| Violation::Setting(change.key.clone())));
    }

    pub(super) fn check_trust(&self, found: &mut Vec<Violation>) {
        for token in self.trust.tokens() {
            if token.used() > u64::from(token.new.uses) {
                found.push(Violation::TokenOverspent(token.new.id));
            }
        }
        for revocation in self.trust.revocations() {
            let entry = self.nodes.roster.get(&revocation.node);
            if entry.is_some_and(|entry| entry.session.is_some()) {
                found.push(Violation::RevokedSession(revocation.node));
            }
        }
        let roster = &self.nodes.roster;
        for node in self.authorities.reports() {
            if !roster.contains_key(&node) && !self.trust.is_certified(node) {
                found.push(Violation::Adoption(node));
            }
        }
        for (node, until) in self.drains.nodes() {
            let draining = roster.get(&node).is_some_and(|entry| entry.draining);
            if !draining || until <= self.head.now {
                found.push(Violation::Drain(node));
            }
        }
    }

    pub(super) fn check_preemptions(&self, found: &mut Vec<Violation>) {
        let over = self
            .preemptions
            .checkpoints()
            .keys()
            .chain(self.preemptions.earlier.keys());
        let over = over.filter(|job| !self.queue.is_live(**job));
        found.extend(over.map(|job| Violation::Checkpoint(*job)));
        if *self.preemptions.held() != Preemptions::derived(self.queue.records()) {
            found.push(Violation::PreemptionIndex);
        }
        if let Some(request) = self.preemptions.request() {
            let record = self.queue.get(request.job);
            let has_lease = |record: &StoredJob| matches!(&record.state, JobState::Leased(lease) if lease.token == request.token);
            let able = record.is_some_and(|record| has_lease(record) && record.is_preemptible);
            if !able || request.until <= self.head.now {
                found.push(Violation::PreemptionRequest(request.job));
            }
        }
        if let Some(reservation) = self.preemptions.reservation() {
            let record = self.queue.get(reservation.job);
            let waits = record.is_some_and(|record| record.state == JobState::Ready);
            if !waits || reservation.until <= self.head.now {
                found.push(Violation::SlotReservation(reservation.job));
            }
        }
    }

    pub(super) fn check_archive(&self, found: &mut Vec<Violation>) {
        let archive = &self.archive;
        let head = archive.head();
        for (number, outgoing) in archive.outbox() {
            let (number, hash) = (*number, outgoing.hash);
            let link = ArchiveLink { number, hash };
            let batch = ArchiveBatch::from_bytes(&link, &outgoing.bytes);
            // The previous batch may have left the outbox. If it has not, its hash must match.
            let before = batch.as_ref().ok().and_then(ArchiveBatch::before);
            let fits = |before: &ArchiveLink| {
                let kept = archive.outbox().get(&before.number);
                kept.is_none_or(|kept| kept.hash == before.hash)
            };
            let last = head.is_some_and(|head| number < head.number || link == head);
            if batch.is_err() || !before.as_ref().is_none_or(fits) || !last {
                found.push(Violation::Archive(link.to_string()));
            }
        }
        let listed = archive
            .open()
            .iter()
            .find(|job| self.queue.get(job.id).is_some());
        if let Some(job) = listed {
            found.push(Violation::Archive(job.id.to_string()));
        }
    }

    /// Returns the sizes and caps of the tables that the settable bounds do not limit.
    pub(super) fn service_sizes(&self) -> [(&'static str, usize, usize); 15] {
        let (settings, records, trust) = (&self.settings, &self.leader_records, &self.trust);
        [
            (
                "archive's outbox",
                self.archive.outbox().len(),
                ARCHIVE_OUTBOX_MAX,
            ),
            ("dates", self.dates.len(), DATE_MARKS_MAX),
            (
                "open batch",
                self.archive.open().len(),
                batch_jobs(self.level()),
            ),
            ("join tokens", trust.tokens().len(), TOKENS_MAX),
            (
                "certificates",
                trust.certificates().len(),
                self.bounds().certificates_max(),
            ),
            ("forgotten nodes", trust.forgotten_count(), FORGOTTEN_MAX),
            (
                "departures",
                self.nodes.departures.len(),
                self.nodes.roster.len(),
            ),
            ("revocations", trust.revocations().len(), REVOCATIONS_MAX),
            ("shares", self.tenants.shares().len(), TENANTS_MAX),
            // The default tenant has a pass too.
            ("passes", self.tenants.stride.passes.len(), TENANTS_MAX + 1),
            ("locks", self.locks.records().len(), LOCKS_MAX),
            ("records", records.records().len(), SETTINGS_MAX),
            (
                "record changes",
                records.history().len(),
                SETTING_CHANGES_KEPT,
            ),
            ("settings", settings.records().len(), SETTINGS_MAX),
            (
                "setting changes",
                settings.history().len(),
                SETTING_CHANGES_KEPT,
            ),
        ]
    }
}
