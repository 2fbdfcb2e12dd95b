//! The training data of a configuration: the accepted segments and their totals.
//!
//! Small segments are replaced by a merged file. From level 9 on the parts stay until that file has its copies.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::bounds::{FILES_NAMED_MAX, GAME_FILES_MAX, MERGES_MAX};
use crate::cause::Cause;
use crate::cluster::roster::add_holder;
use crate::effect::Effect;
use crate::files::{FileOwner, OwnedFile};
use crate::form::added;
use crate::learning::configuration::{Configuration, existing};
use crate::learning::data::{NO_JOB, SegmentMerge};
use crate::learning::retention;
use crate::queue::job::SegmentRecord;
use crate::state::State;

/// The newest segments, and totals that include retired segments. A listed hash is never counted twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub totals: LedgerTotals,
    /// The segments by serial number. Shared with frozen copies.
    segments: BTreeMap<u64, Arc<SegmentEntry>>,
    #[serde(skip)]
    pub by_hash: BTreeMap<BlobHash, u64>,
    /// Segments with a lower serial number are old games.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub window_start: u64,
    /// The merges whose files wait for their copies, oldest first.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub merging: Vec<SegmentMerge>,
    /// For each listed file that was merged at level 10, the [`mark`]s of the segments in it.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    merged: OrdMap<BlobHash, Vec<u64>>,
}

/// Returns the start of a segment's hash. It tells segments apart at a quarter of the size.
fn mark(segment: BlobHash) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = segment.0;
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

/// Everything ever accepted, retired segments included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerTotals {
    pub segments: u64,
    pub games: u64,
    pub rows: u64,
    pub bytes: u64,
    /// The number of segments that are no longer listed, or were merged into another entry.
    pub retired: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentEntry {
    /// Counts the segments of a configuration from 1, in the order they were accepted.
    pub serial: u64,
    pub record: SegmentRecord,
    /// The job that made it, or [`NO_JOB`] for an imported or merged file.
    pub job: JobId,
    /// Empty from level 9 on. [`State::holders`] works at every level.
    pub holders: Vec<NodeId>,
    /// Cluster time of acceptance.
    pub accepted: Millis,
}

impl Ledger {
    /// Returns the listed segments, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &SegmentEntry> {
        self.segments.values().map(Arc::as_ref)
    }

    pub fn listed(&self) -> usize {
        self.segments.len()
    }

    pub fn bytes_listed(&self) -> u64 {
        let sizes = self.segments().map(|entry| entry.record.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    pub fn get(&self, blob: BlobHash) -> Option<&SegmentEntry> {
        self.segments.get(self.by_hash.get(&blob)?).map(Arc::as_ref)
    }

    pub fn range(&self, serials: Range<u64>) -> impl Iterator<Item = &SegmentEntry> {
        self.segments.range(serials).map(|(_, entry)| &**entry)
    }

    pub fn file(&self, name: &ConfigurationName, entry: &SegmentEntry) -> OwnedFile {
        OwnedFile {
            hash: entry.record.hash,
            bytes: entry.record.bytes,
            owner: retention::owner(name, entry, self.window_start),
            made: entry.accepted,
        }
    }

    /// Describes the file of a merge that waits. Its parts may have left the ledger.
    pub fn merged_file(&self, name: &ConfigurationName, merge: &SegmentMerge) -> OwnedFile {
        let newest = merge.parts.last().and_then(|part| self.get(*part));
        OwnedFile {
            hash: merge.hash,
            bytes: merge.bytes,
            owner: FileOwner::Merge(name.clone()),
            made: newest.map_or_default(|part| part.accepted),
        }
    }

    /// Lists a new segment.
    fn accept(&mut self, record: &SegmentRecord, job: JobId, now: Millis) {
        self.totals.segments += 1;
        self.totals.games += u64::from(record.games);
        self.totals.rows += u64::from(record.rows);
        self.totals.bytes = self.totals.bytes.saturating_add(record.bytes);
        let serial = self.totals.segments;
        let entry = SegmentEntry {
            serial,
            record: record.clone(),
            job,
            holders: Vec::new(),
            accepted: now,
        };
        self.by_hash.insert(record.hash, serial);
        self.segments.insert(serial, Arc::new(entry));
    }

    /// Replaces the parts by one entry. It takes the oldest part's place, so that old games never pass for new ones,
    /// and the newest part's time, so that it is excluded whenever one of its parts would be. Returns the parts.
    pub fn merge(
        &mut self,
        merge: &SegmentMerge,
        holder: Option<NodeId>,
    ) -> Result<Vec<Arc<SegmentEntry>>, Cause> {
        let parts = self.parts(merge)?;
        let (oldest, newest) = parts.first().zip(parts.last()).ok_or(Cause::EmptySegment)?;
        let records = || parts.iter().map(|part| &part.record);
        let entry = SegmentEntry {
            serial: oldest.serial,
            record: SegmentRecord {
                hash: merge.hash,
                bytes: merge.bytes,
                games: records().map(|it| it.games).fold(0, u32::saturating_add),
                rows: records().map(|part| part.rows).fold(0, u32::saturating_add),
                ..newest.record
            },
            job: NO_JOB,
            holders: holder.into_iter().collect(),
            accepted: newest.accepted,
        };
        for part in &parts {
            self.segments.remove(&part.serial);
            self.by_hash.remove(&part.record.hash);
        }
        self.totals.retired += parts.len() as u64 - 1;
        self.by_hash.insert(merge.hash, entry.serial);
        self.segments.insert(entry.serial, Arc::new(entry));
        Ok(parts)
    }

    /// Remembers which segments a merged file has, so that none is accepted again. Of a file that is made of more
    /// segments than one command can name, it remembers the newest.
    pub fn note_parts(&mut self, merge: &SegmentMerge) {
        let mut marks = Vec::new();
        for part in &merge.parts {
            let own = || vec![mark(*part)];
            marks.extend(self.merged.remove(part).unwrap_or_else(own));
        }
        let newest = marks.split_off(marks.len().saturating_sub(FILES_NAMED_MAX));
        self.merged.insert(merge.hash, newest);
    }

    /// Returns the merged files that contain a segment.
    pub fn merged_into(&self, segment: BlobHash) -> impl Iterator<Item = BlobHash> {
        let files = self.merged.iter();
        files.filter_map(move |(file, marks)| marks.contains(&mark(segment)).then_some(*file))
    }

    /// Finds the entries of a merge. Their serials must rise, which rules out repeats and bounds their number.
    pub fn parts(&self, merge: &SegmentMerge) -> Result<Vec<Arc<SegmentEntry>>, Cause> {
        let mut parts: Vec<Arc<SegmentEntry>> = Vec::new();
        for &blob in &merge.parts {
            let after = parts.last().map_or(0, |part| part.serial);
            let entry = self.by_hash.get(&blob).and_then(|at| self.segments.get(at));
            let entry =
                entry.filter(|entry| entry.serial > after && entry.record.holder == merge.holder);
            parts.push(Arc::clone(entry.ok_or(Cause::UnknownBlob { blob })?));
        }
        (!parts.is_empty()).ok_or(Cause::EmptySegment)?;
        Ok(parts)
    }

    fn retire(&mut self, segment: BlobHash) -> Option<Arc<SegmentEntry>> {
        let entry = self.segments.remove(&self.by_hash.remove(&segment)?)?;
        self.merged.remove(&segment);
        self.totals.retired += 1;
        Some(entry)
    }

    pub fn holders_mut(&mut self, blob: BlobHash) -> Option<&mut Vec<NodeId>> {
        let serial = self.by_hash.get(&blob)?;
        let entry = self.segments.get_mut(serial)?;
        Some(&mut Arc::make_mut(entry).holders)
    }

    pub fn retain_holders(&mut self, keeps: impl Fn(&NodeId) -> bool) {
        let changed = |entry: &&mut Arc<SegmentEntry>| !entry.holders.iter().all(&keeps);
        for entry in self.segments.values_mut().filter(changed) {
            Arc::make_mut(entry).holders.retain(&keeps);
        }
    }

    pub fn derived_index(&self) -> BTreeMap<BlobHash, u64> {
        let segments = self.segments.iter();
        segments.map(|(at, it)| (it.record.hash, *at)).collect()
    }
}

impl State {
    /// Returns the length beyond which a ledger retires its oldest segments. Level 10 has none.
    pub(crate) fn segments_kept(&self) -> usize {
        if self.has_level_10() {
            return usize::MAX;
        }
        self.head.bounds.segments_kept
    }

    /// True if the leader should neither plan nor admit more games for a configuration, which bounds the state.
    pub fn is_ledger_full(&self, name: &ConfigurationName) -> bool {
        let known = self.configurations.get(name);
        known.is_some_and(|known| known.ledger.listed() >= GAME_FILES_MAX)
    }

    /// Adds a completed job's segment to the ledger, unless its hash is already listed.
    pub(crate) fn accept(&mut self, name: &ConfigurationName, job: JobId, record: &SegmentRecord) {
        let (kept, has_table) = (self.segments_kept(), self.has_level_9());
        let Some(configuration) = self.configurations.get_mut(name) else {
            return;
        };
        let ledger = &mut configuration.ledger;
        if ledger.get(record.hash).is_none() {
            ledger.accept(record, job, self.head.now);
            self.effects.push(Effect::SegmentAccepted {
                configuration: name.clone(),
                segment: record.hash,
            });
        }
        if !has_table && let Some(holders) = ledger.holders_mut(record.hash) {
            add_holder(holders, record.holder);
        }
        let excess = ledger.segments().take(ledger.listed().saturating_sub(kept));
        let excess: Vec<_> = excess.map(|entry| entry.record.hash).collect();
        if let Some(file) = ledger.get(record.hash).map(|it| ledger.file(name, it)) {
            self.enter_file(file, record.holder);
        }
        for segment in excess {
            self.retire_segment(name, segment);
        }
    }

    pub(crate) fn retire_segment(&mut self, name: &ConfigurationName, segment: BlobHash) {
        if let Ok(Configuration { ledger, .. }) = existing(&mut self.configurations, name)
            && let Some(entry) = ledger.retire(segment)
        {
            let owner = ledger.file(name, &entry).owner;
            self.files.disown(segment, &owner);
            let configuration = name.clone();
            self.effects.push(Effect::SegmentRetired {
                configuration,
                segment,
            });
        }
    }

    /// Oldest first.
    pub fn waiting_merges(&self, name: &ConfigurationName) -> &[SegmentMerge] {
        let known = self.configurations.get(name);
        known.map_or(&[], |known| &known.ledger.merging)
    }

    /// True if a segment is a part of a merged file that some node has.
    pub(crate) fn is_merged(&self, name: &ConfigurationName, segment: BlobHash) -> bool {
        self.configurations.get(name).is_some_and(|known| {
            let mut files = known.ledger.merged_into(segment);
            known.ledger.get(segment).is_none() && files.any(|file| !self.holders(file).is_empty())
        })
    }

    pub(crate) fn begin_merge(
        &mut self,
        name: &ConfigurationName,
        merge: &SegmentMerge,
    ) -> Result<(), Cause> {
        let has_table = self.has_level_9();
        let ledger = &mut existing(&mut self.configurations, name)?.ledger;
        if ledger.get(merge.hash).is_some()
            || ledger.merging.iter().any(|known| known.hash == merge.hash)
        {
            return Ok(());
        }
        if !has_table {
            return ledger.merge(merge, Some(merge.holder)).map(drop);
        }
        ledger.parts(merge)?;
        ledger.merging.push(merge.clone());
        // The oldest may wait for ever, because its only holder has vanished.
        let abandoned = (ledger.merging.len() > MERGES_MAX).then(|| ledger.merging.remove(0));
        let file = ledger.merged_file(name, merge);
        self.enter_file(file, merge.holder);
        if let Some(abandoned) = abandoned {
            self.files
                .disown(abandoned.hash, &FileOwner::Merge(name.clone()));
        }
        self.finish_merges();
        Ok(())
    }

    /// Ends the merges whose files have their copies. One that has lost its file or a part is abandoned.
    pub(crate) fn finish_merges(&mut self) {
        let mut ready = Vec::new();
        for (name, configuration) in self.configurations.iter() {
            for merge in &configuration.ledger.merging {
                let record = self.files.get(merge.hash);
                let record = record.filter(|record| !record.holders.is_empty());
                if record.is_none_or(|record| self.has_copies(record)) {
                    ready.push((name.clone(), merge.clone(), record.is_some()));
                }
            }
        }
        let notes_parts = self.has_level_10();
        for (name, merge, is_copied) in ready {
            let Ok(Configuration { ledger, .. }) = existing(&mut self.configurations, &name) else {
                continue;
            };
            ledger.merging.retain(|known| known.hash != merge.hash);
            if is_copied
                && ledger.get(merge.hash).is_none()
                && let Ok(parts) = ledger.merge(&merge, None)
                && let Some(merged) = ledger.get(merge.hash)
            {
                self.files.own(ledger.file(&name, merged));
                for part in parts {
                    self.files
                        .disown(part.record.hash, &ledger.file(&name, &part).owner);
                }
                if notes_parts {
                    ledger.note_parts(&merge);
                }
            }
            self.files.disown(merge.hash, &FileOwner::Merge(name));
        }
    }
}
