//! The encoding of a batch's payload, which is a sequence of log changes. The first batch of a file holds an
//! [`opening`] instead.
//!
//! ```text
//! opening:  MAGIC (4) | version (2) | number of the file (8) | head of the log (length (4), encoded)
//! change:   tag (1) | index (8; append, truncate, purge) | length (4) and bytes (append, purge, vote, committed)
//! ```

use riftmesh_base::{decode, encode};

use crate::log::{LogHead, LogOp, PurgePoint};

const MAGIC: [u8; 4] = *b"RMls";
/// Format of the file. Raised by any change that an older build would misread.
const VERSION: u16 = 1;

const APPEND: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const VOTE: u8 = 4;
const COMMITTED: u8 = 5;

#[derive(Debug, PartialEq, Eq)]
pub enum Record {
    /// An appended entry, as a range of the payload.
    Entry {
        /// The entry's log index.
        index: u64,
        /// The entry's offset in the payload.
        skip: usize,
        len: usize,
    },
    Other(LogOp),
}

/// A description of a decoding failure. The caller adds the file name.
pub type DecodeFailure = String;

/// Encodes `ops`. Returns the payload and the offset of each appended entry in it.
pub fn payload(ops: &[LogOp]) -> (Vec<u8>, Vec<usize>) {
    let (mut out, mut skips) = (Vec::new(), Vec::new());
    for op in ops {
        let (tag, index, bytes) = match op {
            LogOp::Append { index, bytes } => (APPEND, Some(index), Some(bytes)),
            LogOp::TruncateFrom(from) => (TRUNCATE, Some(from), None),
            LogOp::Purge(point) => (PURGE, Some(&point.index), Some(&point.mark)),
            LogOp::Vote(bytes) => (VOTE, None, Some(bytes)),
            LogOp::Committed(bytes) => (COMMITTED, None, Some(bytes)),
        };
        out.push(tag);
        if let Some(index) = index {
            out.extend_from_slice(&index.to_le_bytes());
        }
        if let Some(bytes) = bytes {
            put(&mut out, bytes);
            skips.extend((tag == APPEND).then_some(out.len() - bytes.len()));
        }
    }
    (out, skips)
}

/// Encodes the payload of a file's first batch: the file number and the current head of the log.
pub fn opening(number: u64, head: &LogHead) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.extend_from_slice(&VERSION.to_le_bytes());
    out.extend_from_slice(&number.to_le_bytes());
    put(&mut out, &encode(head));
    out
}

/// Decodes an [`opening`] into the file number and the head.
pub fn read_opening(payload: &[u8]) -> Result<(u64, LogHead), DecodeFailure> {
    let mut rest = Reader(payload);
    if rest.array()? != MAGIC {
        return Err("it is not a log segment".to_owned());
    }
    let version = u16::from_le_bytes(rest.array()?);
    if version != VERSION {
        return Err(format!(
            "its format version is {version} and this build reads {VERSION}; run the riftmesh that wrote it"
        ));
    }
    let number = u64::from_le_bytes(rest.array()?);
    let head = decode(rest.piece()?).map_err(|e| format!("the log's head: {e}"))?;
    match rest.0.len() {
        0 => Ok((number, head)),
        left => Err(format!("{left} bytes left over after the log's head")),
    }
}

pub fn read(payload: &[u8]) -> Result<Vec<Record>, DecodeFailure> {
    let mut rest = Reader(payload);
    let mut records = Vec::new();
    while !rest.0.is_empty() {
        let [tag] = rest.array()?;
        let record = match tag {
            APPEND => {
                let index = u64::from_le_bytes(rest.array()?);
                let len = rest.piece()?.len();
                let skip = payload.len() - rest.0.len() - len;
                Record::Entry { index, skip, len }
            }
            TRUNCATE => Record::Other(LogOp::TruncateFrom(u64::from_le_bytes(rest.array()?))),
            PURGE => Record::Other(LogOp::Purge(PurgePoint {
                index: u64::from_le_bytes(rest.array()?),
                mark: rest.piece()?.to_vec(),
            })),
            VOTE => Record::Other(LogOp::Vote(rest.piece()?.to_vec())),
            COMMITTED => Record::Other(LogOp::Committed(rest.piece()?.to_vec())),
            other => return Err(format!("a change of unknown kind {other}")),
        };
        records.push(record);
    }
    Ok(records)
}

/// Appends `bytes` with a 32-bit length prefix. The length fits, because entries are limited to `ENTRY_BYTES_MAX` and
/// all other values are short.
fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// The unread part of a payload.
struct Reader<'a>(&'a [u8]);

const CUT_OFF: &str = "a change is longer than its batch";

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeFailure> {
        let (array, rest) = self.0.split_first_chunk().ok_or(CUT_OFF)?;
        self.0 = rest;
        Ok(*array)
    }

    /// Reads what [`put`] wrote.
    fn piece(&mut self) -> Result<&'a [u8], DecodeFailure> {
        let len = u32::from_le_bytes(self.array()?) as usize;
        Ok(self.0.split_off(..len).ok_or(CUT_OFF)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_suite::{append, purge};

    fn all_kinds() -> Vec<LogOp> {
        vec![
            append(3, "three"),
            LogOp::TruncateFrom(2),
            purge(1, "one"),
            LogOp::Vote(b"v".to_vec()),
            LogOp::Committed(Vec::new()),
        ]
    }

    /// These bytes are the on-disk format. Changing them requires a new version.
    #[test]
    fn golden_bytes() {
        let (bytes, skips) = payload(&all_kinds());
        assert_eq!(
            bytes,
            b"\x01\x03\0\0\0\0\0\0\0\x05\0\0\0three\x02\x02\0\0\0\0\0\0\0\x03\x01\0\0\0\0\0\0\0\x03\0\0\0one\
              \x04\x01\0\0\0v\x05\0\0\0\0"
        );
        assert_eq!(skips, [13]);
        let head = LogHead {
            vote: Some(b"v".to_vec()),
            entries: Some((3, 300)),
            ..LogHead::default()
        };
        assert_eq!(
            opening(9, &head),
            b"RMls\x01\0\x09\0\0\0\0\0\0\0\x09\0\0\0\x01\x01v\0\0\x01\x03\xAC\x02"
        );
    }

    #[test]
    fn changes_round_trip() {
        let ops = all_kinds();
        let records = read(&payload(&ops).0).unwrap();
        let entry = Record::Entry {
            index: 3,
            skip: 13,
            len: 5,
        };
        assert_eq!(records[0], entry);
        let others: Vec<Record> = ops[1..].iter().cloned().map(Record::Other).collect();
        assert_eq!(records[1..], others);
        let head = LogHead {
            entries: Some((1, 2)),
            ..LogHead::default()
        };
        assert_eq!(read_opening(&opening(4, &head)).unwrap(), (4, head));
    }

    /// Decoding never panics on truncated or corrupt input, and a truncated change is an error.
    #[test]
    fn malformed_payloads_are_errors() {
        let (bytes, _) = payload(&all_kinds()[..1]);
        for cut in 1..bytes.len() {
            read(&bytes[..cut]).unwrap_err();
        }
        let opening = opening(4, &LogHead::default());
        for cut in 0..opening.len() {
            read_opening(&opening[..cut]).unwrap_err();
        }
        for at in 0..opening.len() {
            let mut flipped = opening.clone();
            flipped[at] ^= 0xFF;
            drop(read_opening(&flipped));
        }
        let mut newer = opening;
        newer[4] = 2;
        let error = read_opening(&newer).unwrap_err();
        assert!(error.contains("format version is 2"), "{error}");
    }
}
