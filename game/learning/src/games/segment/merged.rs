//! Merged files: many small segments in one file, each byte for byte as it was written.
//!
//! ```text
//! sealed list of lengths | segment | segment | ...
//! ```

use std::ops::Range;

use riftmesh_base::codec::{open, seal};
use riftmesh_base::{decode, encode};

use super::SegmentError;

pub const MERGED_MAGIC: [u8; 4] = *b"RMsm";
const VERSION: u16 = 1;

/// Returns a merged file with the segments of `files`, which may be merged files themselves.
pub fn merge(files: &[Vec<u8>]) -> Result<Vec<u8>, SegmentError> {
    let mut segments = Vec::new();
    for file in files {
        segments.extend(split(file)?);
    }
    let lengths: Vec<u64> = segments.iter().map(|bytes| bytes.len() as u64).collect();
    let mut merged = seal(MERGED_MAGIC, VERSION, &encode(&lengths));
    for segment in segments {
        merged.extend_from_slice(segment);
    }
    Ok(merged)
}

/// Returns the segments of a merged file, or any other file as it is.
pub fn split(file: &[u8]) -> Result<Vec<&[u8]>, SegmentError> {
    let ranges = ranges(file, file.len() as u64)?.into_iter();
    let bytes = |range: Range<u64>| &file[range.start as usize..range.end as usize];
    Ok(ranges.map(bytes).collect())
}

/// Locates the segments in a file of `length` bytes whose first sealed record is in `head`.
pub(super) fn ranges(head: &[u8], length: u64) -> Result<Vec<Range<u64>>, SegmentError> {
    if !head.starts_with(&MERGED_MAGIC) {
        return Ok(std::iter::once(0..length).collect());
    }
    let (lengths, rest) = open(MERGED_MAGIC, VERSION, head).map_err(SegmentError::Foreign)?;
    let lengths: Vec<u64> = decode(lengths).map_err(SegmentError::Foreign)?;
    let mut end = (head.len() - rest.len()) as u64;
    let mut ranges = Vec::new();
    for bytes in lengths {
        let start = end;
        end = end.saturating_add(bytes);
        ranges.push(start..end);
    }
    if end != length {
        let what = format!("the merged segments should end at byte {end}");
        return Err(SegmentError::Damaged { at: length, what });
    }
    Ok(ranges)
}
