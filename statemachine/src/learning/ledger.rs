//! The training data of a configuration: the accepted segments and their totals.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::cluster::roster::add_holder;
use crate::effect::Effect;
use crate::learning::data::{NO_JOB, SegmentMerge};
use crate::queue::job::SegmentRecord;
use crate::reply::Reply;
use crate::state::{ApplyContext, State};

/// The newest segments, and totals that include retired segments. A listed hash is never counted twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    totals: LedgerTotals,
    /// The segments by serial number. Shared with frozen copies.
    segments: BTreeMap<u64, Arc<SegmentEntry>>,
    #[serde(skip)]
    by_hash: BTreeMap<BlobHash, u64>,
}

/// Everything ever accepted, retired segments included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerTotals {
    /// The number of segments.
    pub segments: u64,
    /// The number of games.
    pub games: u64,
    /// The number of training rows.
    pub rows: u64,
    /// The total size in bytes.
    pub bytes: u64,
    /// The number of segments that are no longer listed, or were merged into another entry.
    pub retired: u64,
}

/// An accepted segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentEntry {
    /// Counts the segments of a configuration from 1, in the order they were accepted.
    pub serial: u64,
    /// The segment as its job reported it.
    pub record: SegmentRecord,
    /// The job that made it, or [`NO_JOB`] for an imported or merged file.
    pub job: JobId,
    /// Nodes known to have the bytes, at most `HOLDERS_MAX`, oldest first.
    pub holders: Vec<NodeId>,
    /// Cluster time of acceptance.
    pub accepted: Millis,
}

impl Ledger {
    pub fn totals(&self) -> LedgerTotals {
        self.totals
    }

    /// Returns the listed segments, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &SegmentEntry> {
        self.segments.values().map(Arc::as_ref)
    }

    pub fn listed(&self) -> usize {
        self.segments.len()
    }

    fn accept(&mut self, record: &SegmentRecord, job: JobId, now: Millis) -> bool {
        if let Some(serial) = self.by_hash.get(&record.hash) {
            if let Some(entry) = self.segments.get_mut(serial) {
                add_holder(&mut Arc::make_mut(entry).holders, record.holder);
            }
            return false;
        }
        self.totals.segments += 1;
        self.totals.games += u64::from(record.games);
        self.totals.rows += u64::from(record.rows);
        self.totals.bytes = self.totals.bytes.saturating_add(record.bytes);
        let serial = self.totals.segments;
        let entry = SegmentEntry {
            serial,
            record: record.clone(),
            job,
            holders: vec![record.holder],
            accepted: now,
        };
        self.by_hash.insert(record.hash, serial);
        self.segments.insert(serial, Arc::new(entry));
        true
    }

    /// Replaces the parts by one entry. It takes the oldest part's place, so that old games never pass for new ones,
    /// and the newest part's time, so that it is excluded whenever one of its parts would be.
    pub fn merge(&mut self, merge: &SegmentMerge) -> Result<(), Cause> {
        if self.by_hash.contains_key(&merge.hash) {
            return Ok(());
        }
        let parts = self.parts(merge)?;
        let (oldest, newest) = parts.first().zip(parts.last()).ok_or(Cause::EmptySegment)?;
        let records = || parts.iter().map(|part| &part.record);
        let entry = SegmentEntry {
            serial: oldest.serial,
            record: SegmentRecord {
                hash: merge.hash,
                bytes: merge.bytes,
                games: records()
                    .map(|part| part.games)
                    .fold(0, u32::saturating_add),
                rows: records().map(|part| part.rows).fold(0, u32::saturating_add),
                ..newest.record
            },
            job: NO_JOB,
            holders: vec![merge.holder],
            accepted: newest.accepted,
        };
        for part in &parts {
            self.segments.remove(&part.serial);
            self.by_hash.remove(&part.record.hash);
        }
        self.totals.retired += parts.len() as u64 - 1;
        self.by_hash.insert(merge.hash, entry.serial);
        self.segments.insert(entry.serial, Arc::new(entry));
        Ok(())
    }

    /// Finds the entries of a merge. Their serials must rise, which rules out repeats and bounds their number.
    fn parts(&self, merge: &SegmentMerge) -> Result<Vec<Arc<SegmentEntry>>, Cause> {
        let mut parts: Vec<Arc<SegmentEntry>> = Vec::new();
        for &blob in &merge.parts {
            let after = parts.last().map_or(0, |part| part.serial);
            let entry = self
                .by_hash
                .get(&blob)
                .and_then(|serial| self.segments.get(serial));
            let entry =
                entry.filter(|entry| entry.serial > after && entry.record.holder == merge.holder);
            parts.push(Arc::clone(entry.ok_or(Cause::UnknownBlob { blob })?));
        }
        Ok(parts)
    }

    /// Takes the oldest segment off the list if there are more than `kept`.
    fn retire(&mut self, kept: usize) -> Option<BlobHash> {
        if self.segments.len() <= kept {
            return None;
        }
        let (_, entry) = self.segments.pop_first()?;
        self.by_hash.remove(&entry.record.hash);
        self.totals.retired += 1;
        Some(entry.record.hash)
    }

    pub fn holders(&self, blob: BlobHash) -> Option<&[NodeId]> {
        let serial = self.by_hash.get(&blob)?;
        Some(&self.segments.get(serial)?.holders)
    }

    pub fn holders_mut(&mut self, blob: BlobHash) -> Option<&mut Vec<NodeId>> {
        let serial = self.by_hash.get(&blob)?;
        let entry = self.segments.get_mut(serial)?;
        Some(&mut Arc::make_mut(entry).holders)
    }

    pub fn drop_holder(&mut self, node: NodeId) {
        let held = |entry: &&mut Arc<SegmentEntry>| entry.holders.contains(&node);
        for entry in self.segments.values_mut().filter(held) {
            Arc::make_mut(entry)
                .holders
                .retain(|holder| *holder != node);
        }
    }

    pub fn derived_index(&self) -> BTreeMap<BlobHash, u64> {
        let segments = self.segments.iter();
        segments
            .map(|(serial, e)| (e.record.hash, *serial))
            .collect()
    }

    pub fn index(&self) -> &BTreeMap<BlobHash, u64> {
        &self.by_hash
    }

    /// Rebuilds the index, which snapshots do not store.
    pub fn rebuild(&mut self) {
        self.by_hash = self.derived_index();
    }
}

impl State {
    /// Adds a completed job's segment to the ledger, unless its hash is already listed.
    pub(crate) fn accept(
        &mut self,
        context: &mut ApplyContext,
        name: &ConfigurationName,
        job: JobId,
        record: &SegmentRecord,
    ) {
        let kept = self.head.bounds.segments_kept;
        let Some(configuration) = self.configurations.get_mut(name) else {
            return;
        };
        let ledger = &mut configuration.ledger;
        if ledger.accept(record, job, context.now) {
            context.emit(Effect::SegmentAccepted {
                configuration: name.clone(),
                segment: record.hash,
            });
        }
        while let Some(segment) = ledger.retire(kept) {
            context.emit(Effect::SegmentRetired {
                configuration: name.clone(),
                segment,
            });
        }
    }

    pub(crate) fn add_holder(
        &mut self,
        context: &mut ApplyContext,
        blob: BlobHash,
        node: NodeId,
    ) -> Result<Reply, Cause> {
        if !self.nodes.roster.contains_key(&node) {
            return Err(Cause::NotInRoster { node });
        }
        let mut known = self.add_archive_holder(context, blob, node);
        for configuration in self.configurations.values_mut() {
            // Look first, because a write copies a configuration that a reader still has.
            if configuration.ledger.holders(blob).is_none()
                && configuration.registry.get(blob).is_none()
            {
                continue;
            }
            let configuration = &mut **configuration;
            let segment = configuration.ledger.holders_mut(blob);
            let lists = segment
                .into_iter()
                .chain(configuration.registry.holders_mut(blob));
            for holders in lists {
                add_holder(holders, node);
                known = true;
            }
        }
        if known {
            Ok(Reply::Done)
        } else {
            Err(Cause::UnknownBlob { blob })
        }
    }
}
