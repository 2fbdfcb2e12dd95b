//! Reads single games through a segment's footer, so that neither time nor memory depends on the games left unread.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

use riftmesh_base::codec::{SEAL_BYTES, open};
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, DecodeError, decode};
use serde::de::DeserializeOwned;

use super::{
    FOOTER, Footer, GAME, MISPLACED_FOOTER, SEGMENT_MAGIC, SEGMENT_VERSION, Segment, SegmentError,
    TRAILER_BYTES, WRONG_HASH, WRONG_INDEX, cannot, damaged, footer_start, merged, read_games,
};
use crate::games::record::{DECISIONS_MAX, GameRecord, SegmentHeader};

/// The places of a segment's games in a file. It keeps no file open.
#[derive(Debug)]
pub struct SegmentIndex {
    pub header: SegmentHeader,
    pub rows: u64,
    path: PathBuf,
    /// The offset of the segment in the file.
    start: u64,
    /// The offset of each game in the segment, then the end of the last game.
    bounds: Vec<u64>,
    /// The footer's hash, or `None` for an unfinished segment.
    hash: Option<BlobHash>,
}

impl SegmentIndex {
    /// Indexes a segment file, or each segment of a merged file.
    pub fn of_file(path: &Path) -> Result<Vec<Self>, SegmentError> {
        let file = Source::open(path)?;
        let length = file.length()?;
        let ranges = merged::ranges(&file.record(0..length)?, length)?;
        let read = |range| Self::read(&file, range);
        ranges.into_iter().map(read).collect()
    }

    fn read(file: &Source<'_>, range: Range<u64>) -> Result<Self, SegmentError> {
        let head = file.record(range.clone())?;
        let header = unseal(SEGMENT_MAGIC, &head).map_err(SegmentError::Foreign)?;
        let (start, first) = (range.start, head.len());
        // A valid header is longer than a trailer.
        let trailer = range.end - TRAILER_BYTES as u64;
        let (mut bounds, end, rows, hash) = match footer_start(&file.read(trailer..range.end)?) {
            Some(end) => {
                let at = start.saturating_add(end as u64).min(trailer);
                let record = file.record(at..trailer)?;
                if at + record.len() as u64 != trailer {
                    return Err(damaged(at, MISPLACED_FOOTER));
                }
                let footer: Footer = unseal(FOOTER, &record).map_err(|error| damaged(at, error))?;
                (footer.starts, end, footer.rows, Some(footer.hash))
            }
            None => {
                let bytes = file.read(range)?;
                let rows = Segment::from_bytes(&bytes)?.rows() as u64;
                let (games, end) = read_games(&bytes, first, bytes.len());
                let starts = games.iter().map(|(at, _)| *at as u64);
                (starts.collect(), end, rows, None)
            }
        };
        let rows_max = (bounds.len() * DECISIONS_MAX) as u64;
        bounds.push(end as u64);
        if bounds[0] != first as u64 || !bounds.is_sorted() || rows > rows_max {
            return Err(damaged(trailer, WRONG_INDEX));
        }
        Ok(Self {
            header,
            rows,
            path: file.path.to_owned(),
            start,
            bounds,
            hash,
        })
    }

    pub fn games(&self) -> usize {
        self.bounds.len() - 1
    }

    /// Returns the stored size of the header and the games.
    pub fn bytes(&self) -> u64 {
        self.bounds[self.games()]
    }

    /// Checks all games against the footer's hash.
    pub fn verify(&self) -> Result<(), SegmentError> {
        if let Some(expected) = self.hash
            && Source::open(&self.path)?.hash(self.start, self.bytes())? != expected
        {
            return Err(damaged(self.start + self.bytes(), WRONG_HASH));
        }
        Ok(())
    }

    /// Reads, one at a time, the games whose position in the segment is `wanted`, and checks the checksum of each.
    pub fn read_games(
        &self,
        mut wanted: impl FnMut(usize) -> bool,
    ) -> Result<impl Iterator<Item = Result<GameRecord, SegmentError>>, SegmentError> {
        let file = Source::open(&self.path)?;
        let positions = (0..self.games()).filter(move |position| wanted(*position));
        Ok(positions.map(move |position| {
            let at = self.start + self.bounds[position];
            let bytes = file.read(at..self.start + self.bounds[position + 1])?;
            let game: GameRecord = unseal(GAME, &bytes).map_err(|error| damaged(at, error))?;
            game.is_bounded()
                .then_some(game)
                .ok_or_else(|| damaged(at, "the game is too long"))
        }))
    }
}

/// True if a file of games ends with a trailer. Otherwise it is still being written, or was cut short.
pub fn is_finished(path: &Path) -> Result<bool, SegmentError> {
    let file = Source::open(path)?;
    let length = file.length()?;
    let trailer = file.read(length.saturating_sub(TRAILER_BYTES as u64)..length)?;
    Ok(footer_start(&trailer).is_some())
}

fn unseal<T: DeserializeOwned>(magic: [u8; 4], bytes: &[u8]) -> Result<T, DecodeError> {
    decode(open(magic, SEGMENT_VERSION, bytes)?.0)
}

/// An open file whose errors name its path.
struct Source<'a> {
    path: &'a Path,
    file: File,
}

impl<'a> Source<'a> {
    fn open(path: &'a Path) -> Result<Self, SegmentError> {
        let file = File::open(path).map_err(cannot("read", path))?;
        Ok(Self { path, file })
    }

    fn length(&self) -> Result<u64, SegmentError> {
        let metadata = self.file.metadata().map_err(cannot("read", self.path))?;
        match metadata.len() {
            length @ ..=BLOB_BYTES_MAX => Ok(length),
            length => Err(SegmentError::TooLarge(length)),
        }
    }

    fn read(&self, range: Range<u64>) -> Result<Vec<u8>, SegmentError> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let mut file = &self.file;
        file.seek(SeekFrom::Start(range.start))
            .and_then(|_| file.read_exact(&mut bytes))
            .map_err(cannot("read", self.path))?;
        Ok(bytes)
    }

    /// Reads the sealed record at the start of `range`, as far as it lies within the range.
    fn record(&self, range: Range<u64>) -> Result<Vec<u8>, SegmentError> {
        let prefix = |bytes: u64| self.read(range.start..range.end.min(range.start + bytes));
        let seal = prefix(SEAL_BYTES as u64)?;
        match seal[..] {
            // The payload's length follows the magic and the version.
            [b'R', b'M', _, _, _, _, a, b, c, d, ..] => {
                prefix(SEAL_BYTES as u64 + u64::from(u32::from_le_bytes([a, b, c, d])))
            }
            _ => Ok(seal),
        }
    }

    fn hash(mut self, start: u64, length: u64) -> Result<BlobHash, SegmentError> {
        let mut hasher = blake3::Hasher::new();
        let failed = cannot("read", self.path);
        self.file.seek(SeekFrom::Start(start)).map_err(&failed)?;
        let part = self.file.take(length);
        hasher.update_reader(part).map_err(&failed)?;
        Ok(BlobHash(*hasher.finalize().as_bytes()))
    }
}
