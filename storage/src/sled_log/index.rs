//! The in-memory index of a sled log.

use std::collections::BTreeMap;
use std::path::Path;

use super::writes::{Span, split_key, unpack};
use crate::error::{Doing, Result, StorageError};
use crate::log::{LogHead, select};

#[derive(Debug, Clone, Copy)]
pub struct SledLocation {
    /// The number of the write that added it.
    pub write: u64,
    pub span: Span,
}

/// A write that is still stored in sled.
#[derive(Debug, Clone, Copy)]
struct StoredWrite {
    /// The number of sled values that the write is split into.
    parts: u16,
    /// The highest entry that it added.
    highest: Option<u64>,
}

#[derive(Debug, Default)]
pub struct SledIndex {
    pub head: LogHead,
    entries: BTreeMap<u64, SledLocation>,
    /// Keyed by write number. The numbers are consecutive.
    writes: BTreeMap<u64, StoredWrite>,
}

impl SledIndex {
    /// `path` is only used in errors.
    pub fn read(tree: &sled::Db, path: &Path) -> Result<Self> {
        let mut index = Self::default();
        let mut open: Option<(u64, u16, Vec<u8>)> = None;
        for item in tree.iter() {
            let (key, value) = item.doing("read", path)?;
            let (write, part) = split_key(&key)
                .ok_or_else(|| StorageError::damaged(path, "a key of unknown form"))?;
            match &mut open {
                Some((of, parts, bytes)) if *of == write && *parts == part => {
                    bytes.extend_from_slice(&value);
                    *parts += 1;
                }
                _ if part == 0 => index.replay(open.replace((write, 1, value.to_vec())), path)?,
                _ => {
                    let reason = format!("the part before part {part} of write {write} is missing");
                    return Err(StorageError::damaged(path, reason));
                }
            }
        }
        index.replay(open, path)?;
        if let Some((first, last)) = index.head.range_if_incomplete(&index.entries) {
            let reason = format!("some of entries {first} to {last} are missing");
            return Err(StorageError::damaged(path, reason));
        }
        Ok(index)
    }

    /// Indexes a write that has been reassembled from its parts.
    fn replay(&mut self, write: Option<(u64, u16, Vec<u8>)>, path: &Path) -> Result<()> {
        let Some((number, parts, bytes)) = write else {
            return Ok(());
        };
        let next = self.last_write() + 1;
        if number != next && !self.writes.is_empty() {
            return Err(StorageError::damaged(path, format!("write {next} is gone")));
        }
        let (head, spans) = unpack(&bytes)
            .map_err(|reason| StorageError::damaged(path, format!("write {number}: {reason}")))?;
        self.add(number, parts, head, &spans);
        Ok(())
    }

    /// Records a write. `head` is the head after the write, and `spans` locates the entries it added, which are the
    /// last of the log.
    pub fn add(&mut self, write: u64, parts: u16, head: LogHead, spans: &[Span]) {
        let (first, end) = head
            .entries
            .map_or((0, 0), |(first, last)| (first, last + 1));
        let begin = end.saturating_sub(spans.len() as u64);
        // Drop the replaced or truncated entries, then the purged ones.
        self.entries.extract_if(begin.., |_, _| true).for_each(drop);
        self.entries.extract_if(..first, |_, _| true).for_each(drop);
        let places = spans.iter().map(|&span| SledLocation { write, span });
        self.entries.extend((begin..end).zip(places));
        let highest = (begin < end).then(|| end - 1);
        self.writes.insert(write, StoredWrite { parts, highest });
        self.head = head;
    }

    /// The number of the last write; zero if there was none.
    pub fn last_write(&self) -> u64 {
        let last = self.writes.last_key_value();
        last.map_or(0, |(number, _)| *number)
    }

    /// Returns the number of the oldest write still needed. Earlier writes hold only purged entries and outdated heads.
    pub fn first_needed(&self) -> u64 {
        let purged = self.head.purged.as_ref().map(|point| point.index);
        let needed = self.writes.iter().find(|(_, write)| write.highest > purged);
        needed.map_or(self.last_write(), |(number, _)| *number)
    }

    /// Returns at least `keys_min` keys of the oldest obsolete writes, or none if there are fewer.
    pub fn garbage(&self, keys_min: usize) -> Vec<(u64, u16)> {
        let mut keys = Vec::new();
        for (number, write) in self.writes.range(..self.first_needed()) {
            keys.extend((0..write.parts).map(|part| (*number, part)));
            if keys.len() >= keys_min {
                return keys;
            }
        }
        Vec::new()
    }

    /// Removes the writes before `number` from the index.
    pub fn forget_before(&mut self, number: u64) {
        self.writes = self.writes.split_off(&number);
    }

    /// Returns the locations of the stored entries in `from..to`, stopping once their size exceeds `bytes_max`.
    pub fn places(&self, from: u64, to: u64, bytes_max: usize) -> Vec<(u64, SledLocation)> {
        let wanted = select(&self.entries, from..to, bytes_max, |place| place.span.len);
        wanted.map(|(index, place)| (*index, *place)).collect()
    }

    pub fn live_bytes(&self) -> u64 {
        let places = self.entries.values();
        places.map(|place| place.span.len as u64).sum()
    }
}
