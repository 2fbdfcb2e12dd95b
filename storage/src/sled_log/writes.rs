//! The layout of the log in sled. Each write is stored as one record with all its changes, split into parts if large.
//!
//! ```text
//! key:    w | number of the write (8) | part (2)       numbers big-endian
//! value:  a part of the write, at most 16 KiB
//! write:  sealed (head after this write, number of entries) | entry | entry | ...
//! entry:  length (4) | CRC-32 (4) | bytes
//! ```
//!
//! The entries are the last ones in the head's range. Entries that the same write adds and removes are omitted.

use riftmesh_base::codec::{SEAL_BYTES, open, seal};
use riftmesh_base::{decode, encode};

use crate::log::{LogHead, LogOp};

/// Writes are stored in parts of this size: sixteen parts, a full tree page, stay below a quarter segment.
const PART_BYTES: usize = 16 << 10;
const MAGIC: [u8; 4] = *b"RMsl";
/// Format of a write. Raised by any change that an older build would misread.
const VERSION: u16 = 1;
/// Length and checksum in front of an entry.
const ENTRY_HEADER_BYTES: usize = 8;
/// The first byte of every key.
const PREFIX: u8 = b'w';

/// The position of an entry within its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The offset of the entry's content, just past its header.
    pub skip: usize,
    pub len: usize,
}

impl Span {
    /// Returns the offset of the entry's header.
    fn start(self) -> usize {
        self.skip - ENTRY_HEADER_BYTES
    }

    /// Returns the first and last part that hold the entry and its header.
    pub fn parts(self) -> (u16, u16) {
        let part = |at: usize| (at / PART_BYTES) as u16;
        (part(self.start()), part((self.skip + self.len).max(1) - 1))
    }

    /// Extracts the entry from the concatenated parts that hold it and verifies its checksum.
    pub fn extract(self, parts: &[u8]) -> Result<Vec<u8>, &'static str> {
        let start = self.start() % PART_BYTES;
        let entry = parts.get(start..).ok_or("cut off")?;
        let (bytes, crc) = read_entry(entry).ok_or("cut off")?;
        let is_whole = bytes.len() == self.len && crc32fast::hash(bytes) == crc;
        is_whole
            .then(|| bytes.to_vec())
            .ok_or("not what was written")
    }
}

pub fn key(write: u64, part: u16) -> [u8; 11] {
    let mut key = [PREFIX; 11];
    key[1..9].copy_from_slice(&write.to_be_bytes());
    key[9..].copy_from_slice(&part.to_be_bytes());
    key
}

pub fn split_key(key: &[u8]) -> Option<(u64, u16)> {
    let (write, part) = key.strip_prefix(&[PREFIX])?.split_first_chunk::<8>()?;
    let part = u16::from_be_bytes(*part.as_array()?);
    Some((u64::from_be_bytes(*write), part))
}

pub fn parts(write: u64, bytes: &[u8]) -> impl Iterator<Item = ([u8; 11], &[u8])> {
    let parts = (0..=u16::MAX).zip(bytes.chunks(PART_BYTES));
    parts.map(move |(part, bytes)| (key(write, part), bytes))
}

/// Encodes `ops`, which result in `head`. Returns the bytes and the position of each entry in them.
pub fn pack(head: &LogHead, ops: &[LogOp]) -> (Vec<u8>, Vec<Span>) {
    let mut added: Vec<(u64, &[u8])> = Vec::new();
    for op in ops {
        match op {
            LogOp::Append { index, bytes } => added.push((*index, bytes)),
            LogOp::TruncateFrom(from) => added.retain(|(index, _)| index < from),
            LogOp::Purge(point) => added.retain(|(index, _)| *index > point.index),
            LogOp::Vote(_) | LogOp::Committed(_) => {}
        }
    }
    let mut out = seal(MAGIC, VERSION, &encode(&(head, added.len() as u64)));
    let sizes = added.iter().map(|(_, b)| ENTRY_HEADER_BYTES + b.len());
    out.reserve_exact(sizes.sum());
    let mut spans = Vec::with_capacity(added.len());
    for (_, bytes) in added {
        // Bounded by `ENTRY_BYTES_MAX`.
        out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
        out.extend_from_slice(&crc32fast::hash(bytes).to_be_bytes());
        let (skip, len) = (out.len(), bytes.len());
        out.extend_from_slice(bytes);
        spans.push(Span { skip, len });
    }
    (out, spans)
}

/// Decodes the output of [`pack`]. Entry checksums are verified later, when the entries are read.
pub fn unpack(write: &[u8]) -> Result<(LogHead, Vec<Span>), String> {
    let (sealed, mut rest) = open(MAGIC, VERSION, write).map_err(|e| e.to_string())?;
    let mut skip = SEAL_BYTES + sealed.len();
    let (head, count): (LogHead, u64) = decode(sealed).map_err(|e| e.to_string())?;
    let mut spans = Vec::new();
    while !rest.is_empty() {
        let (bytes, _) = read_entry(rest).ok_or("an entry is cut off")?;
        let len = bytes.len();
        skip += ENTRY_HEADER_BYTES;
        spans.push(Span { skip, len });
        skip += len;
        rest = &rest[ENTRY_HEADER_BYTES + len..];
    }
    if spans.len() as u64 != count {
        return Err(format!("it has {} of {count} entries", spans.len()));
    }
    Ok((head, spans))
}

/// Returns the entry at the start of `bytes` and its stored checksum.
fn read_entry(bytes: &[u8]) -> Option<(&[u8], u32)> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (crc, rest) = rest.split_first_chunk()?;
    let entry = rest.get(..u32::from_be_bytes(*length) as usize)?;
    Some((entry, u32::from_be_bytes(*crc)))
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::log_suite::{append, purge};

    /// These bytes are the on-disk format. Changing them requires a new version.
    #[test]
    fn golden_bytes() {
        let head = LogHead {
            vote: Some(b"v".to_vec()),
            entries: Some((3, 300)),
            ..LogHead::default()
        };
        let (bytes, spans) = pack(&head, &[append(300, b"last")]);
        assert_eq!(
            bytes,
            b"RMsl\x01\0\x0A\0\0\0\x7B\x97\xE4\xB8\x01\x01v\0\0\x01\x03\xAC\x02\x01\0\0\0\x04J\xDB\xA9\xA0last"
        );
        assert_eq!(spans, [Span { skip: 32, len: 4 }]);
        assert_eq!(unpack(&bytes).unwrap(), (head, spans));
        assert_eq!(key(258, 3), *b"w\0\0\0\0\0\0\x01\x02\0\x03");
        assert_eq!(split_key(&key(258, 3)), Some((258, 3)));
    }

    #[test]
    fn entries_removed_by_the_same_write_are_omitted() {
        let ops = [
            append(5, b"5"),
            append(6, b"six"),
            LogOp::TruncateFrom(6),
            append(6, b"6"),
            append(7, b"7"),
            purge(5, ""),
        ];
        let (bytes, spans) = pack(&LogHead::default(), &ops);
        let stored: Vec<_> = spans.iter().map(|s| &bytes[s.skip..][..s.len]).collect();
        assert_eq!(stored, [b"6", b"7"]);
    }

    /// An entry is extracted wherever the part boundaries fall, and a checksum mismatch is detected.
    #[test]
    fn entries_are_extracted_across_part_boundaries() {
        for len in [0, 1, PART_BYTES - 30, PART_BYTES, 3 * PART_BYTES] {
            let ops = [append(1, vec![1; len]), append(2, b"two")];
            let (write, spans) = pack(&LogHead::default(), &ops);
            for (span, expected) in spans.iter().zip([&vec![1; len][..], b"two"]) {
                let (first, last) = span.parts();
                let stored = parts(9, &write).skip(first.into());
                let held = stored.take(usize::from(last - first) + 1);
                let mut held: Vec<u8> = held.flat_map(|(_, part)| part.to_vec()).collect();
                assert_eq!(span.extract(&held).unwrap(), expected);
                held[span.start() % PART_BYTES + 4] ^= 1;
                assert_eq!(span.extract(&held).unwrap_err(), "not what was written");
            }
        }
    }

    #[test]
    fn malformed_writes_are_errors() {
        let (write, _) = pack(&LogHead::default(), &[append(1, b"one")]);
        for cut in 0..write.len() {
            unpack(&write[..cut]).unwrap_err();
        }
        for at in 0..write.len() {
            let mut flipped = write.clone();
            flipped[at] ^= 0xFF;
            drop(unpack(&flipped));
        }
    }
}
