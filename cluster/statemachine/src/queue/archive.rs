//! The archive of finished jobs that have left the queue: a hash chain of batches.
//!
//! A batch has the same bytes on every voter. It stays in the state until enough nodes have stored it. After that the
//! state keeps only the hash of the newest batch, from which the whole chain can be verified.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use riftmesh_base::{BlobHash, ClusterId, DecodeError, Millis, NodeId, codec, encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bounds::{
    ARCHIVE_BATCH_BYTES, ARCHIVE_BATCH_JOBS, ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9, ARCHIVE_COPIES,
    ARCHIVE_COPY_TIMEOUT, ARCHIVE_OUTBOX_MAX,
};
use crate::cluster::roster::add_holder;
use crate::display::short;
use crate::effect::Effect;
use crate::form::{self, added};
use crate::legacy::level8;
use crate::queue::job::StoredJob;
use crate::queue::job::table::weight;
use crate::reply::Reply;
use crate::shared::Shared;
use crate::state::State;

const MAGIC: [u8; 4] = *b"RMja";
/// The format from level 9 on, with whole, tagged records.
const VERSION: u16 = 3;
/// The format of level 8, in which the notes of jobs may be values.
const VALUE_VERSION: u16 = 2;
/// The format of a batch whose notes are all text, as at level 7.
const TEXT_VERSION: u16 = 1;

/// The number, predecessor, cluster and time of a batch. They precede its jobs in every version.
type BatchHead = (u64, Option<BlobHash>, Option<ClusterId>, Millis);

/// A batch of finished jobs, in the order in which they left the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveBatch {
    /// Counts the batches of a cluster from 1.
    pub number: u64,
    /// The hash of the previous batch, or `None` in the first batch.
    pub previous: Option<BlobHash>,
    pub cluster: Option<ClusterId>,
    /// Cluster time at which it was closed.
    pub closed: Millis,
    pub jobs: Vec<StoredJob>,
}

/// A reference to a batch in the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveLink {
    /// Number of the batch.
    pub number: u64,
    /// The hash of the batch's bytes.
    pub hash: BlobHash,
}

/// An error from verifying a batch: its file is damaged or belongs elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("batch {number} of the archive {problem}")]
pub struct ArchiveError {
    number: u64,
    problem: String,
}

impl ArchiveBatch {
    /// Encodes the batch as a cluster at `level` does. The hash of these bytes is its name.
    pub fn to_bytes(&self, level: u32) -> Vec<u8> {
        let has_values = self.jobs.iter().any(|job| job.note.value().is_some());
        let (version, jobs) = match level {
            9.. => (VERSION, form::encode(&self.jobs)),
            _ if has_values => (VALUE_VERSION, level8::jobs::encode_jobs(&self.jobs)),
            _ => (TEXT_VERSION, level8::jobs::encode_jobs(&self.jobs)),
        };
        let head: BatchHead = (self.number, self.previous, self.cluster, self.closed);
        codec::seal(MAGIC, version, &[encode(&head), jobs].concat())
    }

    fn decode(version: u16, payload: &[u8]) -> Result<Self, DecodeError> {
        let ((number, previous, cluster, closed), jobs) =
            codec::decode_first::<BatchHead>(payload)?;
        let jobs = match version {
            VERSION => form::decode(jobs)?,
            _ => level8::jobs::decode_jobs(jobs)?,
        };
        Ok(Self {
            number,
            previous,
            cluster,
            closed,
            jobs,
        })
    }

    pub fn from_bytes(link: &ArchiveLink, bytes: &[u8]) -> Result<Self, ArchiveError> {
        let ArchiveLink { number, hash } = *link;
        let error = |problem| ArchiveError { number, problem };
        let found = BlobHash::of(bytes);
        if found != hash {
            let problem = format!("has the hash {found}, and the chain has {hash} there");
            return Err(error(problem));
        }
        let unreadable = |cause| error(format!("cannot be read: {cause}"));
        let (version, payload, rest) =
            codec::open_any(MAGIC, TEXT_VERSION..=VERSION, bytes).map_err(unreadable)?;
        if !rest.is_empty() {
            return Err(unreadable(DecodeError::Trailing(rest.len())));
        }
        let batch = Self::decode(version, payload).map_err(unreadable)?;
        if batch.number != number || batch.previous.is_none() != (number == 1) {
            let (found, previous) = (batch.number, short(batch.previous));
            let problem = format!("says that it is number {found} and follows {previous}");
            return Err(error(problem));
        }
        Ok(batch)
    }

    /// Decodes the start of a batch without its jobs.
    fn head_in(bytes: &[u8]) -> Option<BatchHead> {
        let payload = bytes.get(codec::SEAL_BYTES..)?;
        Some(codec::decode_first(payload).ok()?.0)
    }

    /// Like [`ArchiveBatch::before`], for an encoded batch whose hash the caller has checked.
    pub fn before_in(bytes: &[u8]) -> Option<ArchiveLink> {
        let (number, previous, ..) = Self::head_in(bytes)?;
        Some(ArchiveLink {
            number: number.checked_sub(1)?,
            hash: previous?,
        })
    }

    /// Returns the prefix that distinguishes batches from all other blobs.
    pub const fn magic() -> &'static [u8] {
        &MAGIC
    }

    /// Returns the number of the batch that starts with these bytes, or `None` for any other blob. 32 bytes suffice.
    pub fn number_in(start: &[u8]) -> Option<u64> {
        start.strip_prefix(&MAGIC)?;
        let payload = start.get(codec::SEAL_BYTES..)?;
        Some(codec::decode_first::<u64>(payload).ok()?.0)
    }

    /// Returns the link to the previous batch, or `None` for the first batch.
    pub fn before(&self) -> Option<ArchiveLink> {
        Some(ArchiveLink {
            number: self.number.checked_sub(1)?,
            hash: self.previous?,
        })
    }
}

impl Display for ArchiveLink {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "batch {} ({})", self.number, self.hash.short())
    }
}

/// The part of the archive that is kept in the state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Archive {
    pub head: Option<ArchiveLink>,
    /// The number of jobs in all batches.
    pub jobs: u64,
    /// Jobs that have left the queue since the last batch was closed, oldest first.
    pub open: Vec<Arc<StoredJob>>,
    /// The estimated size of the jobs in `open`.
    #[serde(skip)]
    open_bytes: u64,
    /// Batches that too few nodes have stored, by number.
    pub outbox: BTreeMap<u64, Shared<Outgoing>>,
    /// The batches up to this number have been deleted for room.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub trimmed: u64,
}

/// A batch that the state still has to keep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outgoing {
    pub hash: BlobHash,
    pub bytes: Vec<u8>,
    pub holders: Vec<NodeId>,
}

pub(crate) fn batch_jobs(level: u32) -> usize {
    match level {
        9.. => ARCHIVE_BATCH_JOBS,
        _ => ARCHIVE_BATCH_JOBS_BELOW_LEVEL_9,
    }
}

impl Archive {
    /// Returns true if finished jobs may leave the queue. Otherwise they exceed their bound.
    pub fn has_room(&self) -> bool {
        self.outbox.len() < ARCHIVE_OUTBOX_MAX
    }

    /// Returns true if the outbox is full and its oldest batch has waited for `ARCHIVE_COPY_TIMEOUT`.
    fn is_stuck(&self, now: Millis) -> bool {
        let oldest = self.outbox.values().next();
        let oldest = oldest.and_then(|outgoing| ArchiveBatch::head_in(&outgoing.bytes));
        !self.has_room()
            && oldest.is_some_and(|(.., closed)| now.since(closed) >= ARCHIVE_COPY_TIMEOUT)
    }

    pub fn rebuild(&mut self) {
        self.open_bytes = self.open.iter().map(|job| weight(job)).sum();
    }

    fn close(&mut self, cluster: Option<ClusterId>, now: Millis, level: u32) -> ArchiveLink {
        let batch = ArchiveBatch {
            number: self.head.map_or(0, |head| head.number) + 1,
            previous: self.head.map(|head| head.hash),
            cluster,
            closed: now,
            jobs: self.open.drain(..).map(Arc::unwrap_or_clone).collect(),
        };
        let bytes = batch.to_bytes(level);
        let link = ArchiveLink {
            number: batch.number,
            hash: BlobHash::of(&bytes),
        };
        (self.head, self.open_bytes) = (Some(link), 0);
        self.jobs += batch.jobs.len() as u64;
        let outgoing = Outgoing {
            hash: link.hash,
            bytes,
            holders: Vec::new(),
        };
        self.outbox.insert(link.number, outgoing.into());
        link
    }
}

impl State {
    /// Moves finished jobs to the archive until the rest are within their bounds or the outbox is full.
    pub(crate) fn archive_finished(&mut self) {
        while self.queue.has_too_many_finished(&self.head.bounds)
            && self.archive.has_room()
            && let Some(oldest) = self.queue.finished.pop_front()
            && let Some(record) = self.queue.remove(oldest)
        {
            self.attempts.forget_job(record.id);
            self.slicing.reports.remove(&record.id);
            let record = if self.has_level_9() {
                record
            } else {
                level8::jobs::archived(Arc::unwrap_or_clone(record)).into()
            };
            self.archive.open_bytes += weight(&record);
            self.archive.open.push(record);
            let (head, level) = (&self.head, self.level.0);
            let is_full = self.archive.open.len() >= batch_jobs(level);
            if is_full || self.archive.open_bytes >= ARCHIVE_BATCH_BYTES {
                let link = self.archive.close(head.cluster, head.now, level);
                self.effects.push(Effect::ArchiveClosed { link });
            }
        }
    }

    pub(crate) fn trim_archive(&mut self, through: u64) -> Reply {
        let archive = &mut *self.archive;
        let kept = archive.outbox.keys().next().copied();
        let kept = kept.or(archive.head.map(|head| head.number)).unwrap_or(0);
        archive.trimmed = archive.trimmed.max(through.min(kept.saturating_sub(1)));
        Reply::Done
    }

    /// Records that a node has a batch of the outbox; false if there is no such batch.
    pub(crate) fn add_archive_holder(&mut self, blob: BlobHash, node: NodeId) -> bool {
        let mut outbox = self.archive.outbox.iter();
        let Some((&number, _)) = outbox.find(|(_, known)| known.hash == blob) else {
            return false;
        };
        let outgoing = self.archive.outbox.entry(number);
        outgoing.and_modify(|known| add_holder(&mut known.holders, node));
        self.settle_outbox();
        true
    }

    pub(crate) fn drop_archive_holder(&mut self, node: NodeId) {
        for outgoing in self.archive.outbox.values_mut() {
            outgoing.holders.retain(|holder| *holder != node);
        }
        self.settle_outbox();
    }

    /// Accepts a single copy of each batch if the outbox is stuck.
    pub(crate) fn end_archive_wait(&mut self) {
        if self.archive.is_stuck(self.head.now) {
            self.settle_outbox();
        }
    }

    /// Drops the batches that enough nodes have stored, then archives the jobs that waited for room.
    fn settle_outbox(&mut self) {
        let is_stuck = self.archive.is_stuck(self.head.now);
        let wanted = if is_stuck { 1 } else { ARCHIVE_COPIES };
        let enough = self.voters().count().clamp(1, wanted);
        let is_stored = |_: &u64, known: &mut Shared<Outgoing>| known.holders.len() >= enough;
        for (number, outgoing) in self.archive.outbox.extract_if(.., is_stored) {
            let hash = outgoing.hash;
            let link = ArchiveLink { number, hash };
            self.effects.push(Effect::ArchiveStored { link });
        }
        self.archive_finished();
    }
}

/// The result of verifying a part of the chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveWalk {
    /// The verified batches, newest first.
    pub batches: Vec<ArchiveBatch>,
    /// The link at which to continue. `None` if the chain has ended or is broken.
    pub next: Option<ArchiveLink>,
    /// The first link that is broken, and why.
    pub broken: Option<(ArchiveLink, String)>,
}

/// Verifies at most `max` batches, starting at `from`. `read` loads the bytes stored under a hash.
///
/// Starting at the state's newest batch and continuing until `next` is `None` visits every archived job. A caller stops
/// at [`State::archive_trimmed`].
pub fn walk(
    from: Option<ArchiveLink>,
    max: usize,
    mut read: impl FnMut(&BlobHash) -> Result<Vec<u8>, String>,
) -> ArchiveWalk {
    let mut walk = ArchiveWalk {
        batches: Vec::new(),
        next: from,
        broken: None,
    };
    while let Some(link) = walk.next
        && walk.batches.len() < max
    {
        let bytes = read(&link.hash);
        let batch = bytes.and_then(|bytes| {
            ArchiveBatch::from_bytes(&link, &bytes).map_err(|error| error.to_string())
        });
        match batch {
            Ok(batch) => {
                walk.next = batch.before();
                walk.batches.push(batch);
            }
            Err(problem) => {
                walk.next = None;
                walk.broken = Some((link, problem));
            }
        }
    }
    walk
}
