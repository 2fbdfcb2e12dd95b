//! A folder of events as JSON lines. It knows positions and damage, and leaves the meaning of a line to its caller.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use serde::Serialize;

use crate::runtime::logging::rotated_file::RotatedFile;

/// The bytes that one scan reads forwards.
const FORWARD_BYTES: u64 = 1 << 20;
/// The bytes that one scan reads backwards. It is more, because most events are about jobs and callers want others.
const BACKWARD_BYTES: u64 = 4 << 20;
/// The bytes that are read to find the first events or the last ones.
pub const EDGE_BYTES: u64 = 256 << 10;

/// A scan's verdict on a line.
pub enum Pick<E> {
    Take(E),
    Skip,
    Damaged,
}

pub struct Scan<E> {
    pub events: Vec<E>,
    /// The position from which the next scan goes on.
    pub cursor: u64,
    pub more: bool,
    /// The bytes that it passed because they were deleted or damaged.
    pub lost_bytes: u64,
}

impl<E> Scan<E> {
    fn at(cursor: u64) -> Self {
        Self {
            events: Vec::new(),
            cursor,
            more: false,
            lost_bytes: 0,
        }
    }

    fn add(&mut self, pick: Pick<E>, length: u64) {
        match pick {
            Pick::Take(event) => self.events.push(event),
            Pick::Skip => {}
            Pick::Damaged => self.lost_bytes += length,
        }
    }
}

#[derive(Debug, Clone)]
pub struct EventFolder(pub(super) RotatedFile);

impl EventFolder {
    pub fn new(dir: PathBuf) -> Self {
        Self(RotatedFile {
            dir,
            extension: "ndjson",
            file_bytes: 4 << 20,
            files_max: 64,
        })
    }

    pub fn append(&self, lines: impl Iterator<Item = impl Serialize>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for line in lines {
            serde_json::to_writer(&mut bytes, &line)?;
            bytes.push(b'\n');
        }
        self.0.append(&bytes)
    }

    /// Returns the last line within `bytes_max` of the end that can be decoded.
    pub fn last<T>(&self, bytes_max: u64, decode: fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        let lines = self.0.last_lines(bytes_max)?;
        Ok(lines.iter().rev().find_map(|line| decode(line.as_bytes())))
    }

    /// Lists the files, so that several reads agree on where the events begin and end.
    pub fn list(&self) -> io::Result<Listing<'_>> {
        let files = self.0.files()?;
        Ok(Listing {
            lines: &self.0,
            start: files.first().map_or(0, |file| file.start),
            end: files.last().map_or(0, |file| file.end),
            files,
        })
    }
}

pub struct Listing<'a> {
    lines: &'a RotatedFile,
    files: Vec<Range<u64>>,
    pub start: u64,
    pub end: u64,
}

impl Listing<'_> {
    /// Returns the first line within `bytes_max` of the position `from` that can be decoded.
    pub fn first<T>(
        &self,
        from: u64,
        bytes_max: u64,
        decode: fn(&[u8]) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let Some(file) = self.files.iter().find(|file| file.end > from) else {
            return Ok(None);
        };
        let bytes = self.lines.read(file, from, bytes_max)?;
        Ok(bytes.split(|byte| *byte == b'\n').find_map(decode))
    }

    /// Picks up to `limit` events after the position `from`. It stops at the end of a file.
    pub fn forwards<E>(
        &self,
        from: u64,
        limit: usize,
        mut pick: impl FnMut(&[u8]) -> Pick<E>,
    ) -> io::Result<Scan<E>> {
        let mut scan = Scan::at(from.min(self.end));
        let Some(file) = self.files.iter().find(|file| file.end > scan.cursor) else {
            return Ok(scan);
        };
        scan.lost_bytes = file.start.saturating_sub(scan.cursor);
        scan.cursor += scan.lost_bytes;
        let bytes = self.lines.read(file, scan.cursor, FORWARD_BYTES)?;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (length, is_cut) = (line.len() as u64, !line.ends_with(b"\n"));
            if is_cut && scan.cursor + length == self.end {
                // The writer may be in the middle of this line.
                return Ok(scan);
            }
            if scan.events.len() == limit || (is_cut && line.len() < bytes.len()) {
                break;
            }
            scan.cursor += length;
            scan.add(pick(line), length);
        }
        scan.more = scan.cursor < self.end;
        Ok(scan)
    }

    /// Picks up to `limit` events before the position `from`, newest first.
    pub fn backwards<E>(
        &self,
        from: u64,
        limit: usize,
        pick: impl Fn(&[u8]) -> Pick<E>,
    ) -> io::Result<Scan<E>> {
        let from = from.min(self.end);
        let mut scan = Scan::at(from);
        while scan.events.len() < limit && from - scan.cursor < BACKWARD_BYTES {
            let Some(file) = self.files.iter().rfind(|file| file.start < scan.cursor) else {
                break;
            };
            let until = scan.cursor.min(file.end);
            let first = until.saturating_sub(EDGE_BYTES).max(file.start);
            let bytes = self.lines.read(file, first, until - first)?;
            if bytes.len() as u64 != until - first {
                // The file has just been deleted.
                return Ok(scan);
            }
            scan.lost_bytes += scan.cursor - until;
            scan.cursor = until;
            for line in bytes.split_inclusive(|byte| *byte == b'\n').rev() {
                let length = line.len() as u64;
                let may_begin_earlier = scan.cursor - length == first && first > file.start;
                if scan.events.len() == limit || (may_begin_earlier && scan.cursor < until) {
                    break;
                }
                // The writer may be in the middle of the last line.
                if scan.cursor < self.end || line.ends_with(b"\n") {
                    scan.add(pick(line), length);
                }
                scan.cursor -= length;
            }
        }
        scan.more = scan.cursor > self.start;
        Ok(scan)
    }
}
