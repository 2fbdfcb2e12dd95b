//! Replay segments: append-only files of games.
//!
//! ```text
//! sealed header | sealed game | sealed game | ... | sealed footer | trailer
//! ```
//!
//! Every part is sealed, that is, framed with magic, version, length and CRC-32 ([`riftmesh_base::codec`]). The footer
//! holds the offsets of the games and the BLAKE3 hash of all preceding bytes. The trailer holds the offset of the
//! footer. A file without a trailer is unfinished: its torn last record is dropped and the earlier games are valid. Any
//! other inconsistency is corruption, and no game of a corrupt segment is used.

mod index;
mod merged;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use riftmesh_base::codec::{open, seal};
use riftmesh_base::limits::BLOB_BYTES_MAX;
use riftmesh_base::{BlobHash, DecodeError, decode, encode};
use serde::{Deserialize, Serialize};

use super::record::{GameRecord, SegmentHeader};

pub use index::{SegmentIndex, is_finished};
pub use merged::{MERGED_MAGIC, merge, split};

pub const SEGMENT_VERSION: u16 = 1;
pub const SEGMENT_MAGIC: [u8; 4] = *b"RMsh";
const GAME: [u8; 4] = *b"RMsg";
const FOOTER: [u8; 4] = *b"RMsf";
const TRAILER: [u8; 4] = *b"RMst";
/// Magic (4), version (2), start of the footer (8).
const TRAILER_BYTES: usize = 14;

const MISPLACED_FOOTER: &str = "the footer is not where it should be";
const WRONG_HASH: &str = "the games do not match the footer's hash";
const WRONG_INDEX: &str = "the games do not match the footer's index";

#[derive(Debug, Serialize, Deserialize)]
struct Footer {
    /// The byte offset of each game record.
    starts: Vec<u64>,
    rows: u64,
    hash: BlobHash,
}

#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// A file could not be read or written. This does not imply that the data is corrupt.
    #[error("cannot {act} {}: {reason}", path.display())]
    Io {
        /// `read`, `write` or `finish`.
        act: &'static str,
        path: PathBuf,
        reason: std::io::Error,
    },
    /// The file exceeds the size limit and was not read.
    #[error("the segment has {0} bytes, more than the {BLOB_BYTES_MAX} allowed")]
    TooLarge(u64),
    /// The file is not a segment, or has a different format version.
    #[error("not a segment of version {SEGMENT_VERSION}: {0}")]
    Foreign(DecodeError),
    /// The file has corruption that a torn write cannot explain. It should be quarantined.
    #[error("damaged at byte {at}: {what}")]
    Damaged { at: u64, what: String },
}

fn damaged(at: u64, what: impl std::fmt::Display) -> SegmentError {
    let what = what.to_string();
    SegmentError::Damaged { at, what }
}

fn cannot(act: &'static str, path: &Path) -> impl Fn(std::io::Error) -> SegmentError {
    move |reason| {
        let path = path.to_owned();
        SegmentError::Io { act, path, reason }
    }
}

impl SegmentError {
    /// True if the file's contents are invalid, so the segment should be quarantined.
    pub fn is_damage(&self) -> bool {
        !matches!(self, Self::Io { .. })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentSummary {
    /// BLAKE3 hash of the file.
    pub hash: BlobHash,
    pub bytes: u64,
    pub games: u32,
    pub rows: u64,
}

/// Writes a segment game by game to a temporary `.part` file, and renames the file when finished.
#[derive(Debug)]
pub struct SegmentWriter {
    path: PathBuf,
    temporary: PathBuf,
    file: File,
    hasher: blake3::Hasher,
    length: u64,
    starts: Vec<u64>,
    rows: u64,
}

impl SegmentWriter {
    pub fn create(path: &Path, header: &SegmentHeader) -> Result<Self, SegmentError> {
        let mut temporary = path.to_owned();
        temporary.as_mut_os_string().push(".part");
        let file = File::create(&temporary).map_err(cannot("write", &temporary))?;
        let mut writer = Self {
            path: path.to_owned(),
            temporary,
            file,
            hasher: blake3::Hasher::new(),
            length: 0,
            starts: Vec::new(),
            rows: 0,
        };
        writer.append(&seal(SEGMENT_MAGIC, SEGMENT_VERSION, &encode(header)))?;
        Ok(writer)
    }

    /// Appends a game. If that fails, earlier games stay readable.
    pub fn push(&mut self, game: &GameRecord) -> Result<(), SegmentError> {
        self.starts.push(self.length);
        self.rows += game.rows() as u64;
        self.append(&seal(GAME, SEGMENT_VERSION, &encode(game)))
    }

    /// Writes the footer and trailer, fsyncs, and renames the file to its final path. After a failure the file keeps
    /// its temporary name.
    pub fn finish(mut self) -> Result<SegmentSummary, SegmentError> {
        let footer = Footer {
            starts: std::mem::take(&mut self.starts),
            rows: self.rows,
            hash: BlobHash(*self.hasher.finalize().as_bytes()),
        };
        let games = footer.starts.len() as u32;
        let start = self.length;
        self.append(&seal(FOOTER, SEGMENT_VERSION, &encode(&footer)))?;
        let version = SEGMENT_VERSION.to_le_bytes();
        self.append(&[&TRAILER[..], &version, &start.to_le_bytes()].concat())?;
        let failed = cannot("finish", &self.path);
        self.file.sync_all().map_err(&failed)?;
        fs::rename(&self.temporary, &self.path).map_err(&failed)?;
        Ok(SegmentSummary {
            hash: BlobHash(*self.hasher.finalize().as_bytes()),
            bytes: self.length,
            games,
            rows: footer.rows,
        })
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), SegmentError> {
        let written = self.file.write_all(bytes);
        written.map_err(cannot("write", &self.temporary))?;
        self.hasher.update(bytes);
        self.length += bytes.len() as u64;
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Segment {
    pub header: SegmentHeader,
    /// Its games, in the order they were finished.
    pub games: Vec<GameRecord>,
    /// Bytes of a torn last record that were ignored; zero for a finished segment.
    pub torn_bytes: u64,
}

impl Segment {
    pub fn read(path: &Path) -> Result<Self, SegmentError> {
        let length = fs::metadata(path).map_err(cannot("read", path))?.len();
        if length > BLOB_BYTES_MAX {
            return Err(SegmentError::TooLarge(length));
        }
        Self::from_bytes(&fs::read(path).map_err(cannot("read", path))?)
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SegmentError> {
        let (header, rest) =
            open(SEGMENT_MAGIC, SEGMENT_VERSION, bytes).map_err(SegmentError::Foreign)?;
        let header = decode(header).map_err(SegmentError::Foreign)?;
        let start = bytes.len() - rest.len();
        let (games, torn_bytes) = match footer_start(bytes) {
            Some(end) => (finished_games(bytes, start, end)?, 0),
            None => games_before_tear(bytes, start)?,
        };
        Ok(Self {
            header,
            games: games.into_iter().map(|(_, game)| game).collect(),
            torn_bytes,
        })
    }

    pub fn rows(&self) -> usize {
        self.games.iter().map(GameRecord::rows).sum()
    }
}

/// Games with their offsets.
type PlacedGames = Vec<(usize, GameRecord)>;

/// Reads the games between `start` and the footer at `end`, and checks them against it.
fn finished_games(bytes: &[u8], start: usize, end: usize) -> Result<PlacedGames, SegmentError> {
    let (at, length) = (end as u64, bytes.len() as u64);
    let Some(sealed) = bytes[..bytes.len() - TRAILER_BYTES].get(end..) else {
        return Err(damaged(length, "the trailer points outside the file"));
    };
    let (footer, rest) = open(FOOTER, SEGMENT_VERSION, sealed).map_err(|why| damaged(at, why))?;
    let footer: Footer = decode(footer).map_err(|why| damaged(at, why))?;
    if !rest.is_empty() || end < start {
        return Err(damaged(at, MISPLACED_FOOTER));
    }
    if BlobHash::of(&bytes[..end]) != footer.hash {
        return Err(damaged(at, WRONG_HASH));
    }
    let (games, stop) = read_games(bytes, start, end);
    let rows: usize = games.iter().map(|(_, game)| game.rows()).sum();
    let starts = games.iter().map(|(at, _)| *at as u64);
    if stop != end || !starts.eq(footer.starts) || rows as u64 != footer.rows {
        return Err(damaged(stop as u64, WRONG_INDEX));
    }
    Ok(games)
}

/// Reads the games of an unfinished segment. Also returns the number of bytes after them.
fn games_before_tear(bytes: &[u8], start: usize) -> Result<(PlacedGames, u64), SegmentError> {
    let (games, stop) = read_games(bytes, start, bytes.len());
    // A torn write cannot leave a valid record after the tear.
    let later = (stop + 1..bytes.len()).find(|&at| {
        open(GAME, SEGMENT_VERSION, &bytes[at..]).is_ok()
            || open(FOOTER, SEGMENT_VERSION, &bytes[at..]).is_ok()
    });
    if let Some(later) = later {
        let what = format!("unreadable, yet a whole record follows at byte {later}");
        return Err(damaged(stop as u64, what));
    }
    Ok((games, (bytes.len() - stop) as u64))
}

/// Returns the footer's offset from the trailer, or `None` if there is no trailer.
fn footer_start(bytes: &[u8]) -> Option<usize> {
    let trailer = bytes.last_chunk::<TRAILER_BYTES>()?;
    let (magic, rest) = trailer.split_first_chunk::<4>()?;
    let (version, start) = rest.split_first_chunk::<2>()?;
    let known = *magic == TRAILER && u16::from_le_bytes(*version) == SEGMENT_VERSION;
    let start = u64::from_le_bytes(*start.first_chunk()?);
    known.then(|| usize::try_from(start).unwrap_or(usize::MAX))
}

/// Reads games from `start` until `end` or the first invalid record. Returns the games with their offsets, and the
/// offset where reading stopped.
fn read_games(bytes: &[u8], start: usize, end: usize) -> (PlacedGames, usize) {
    let mut games = Vec::new();
    let mut at = start;
    while at < end
        && let Ok((payload, rest)) = open(GAME, SEGMENT_VERSION, &bytes[at..end])
        && let Ok(game) = decode::<GameRecord>(payload)
        && game.is_bounded()
    {
        games.push((at, game));
        at = end - rest.len();
    }
    (games, at)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;
    use riftmesh_base::{JobId, Seed};
    use riftmesh_rules::Action;

    use super::*;
    use crate::games::record::{DecisionRecord, FLAG_ROW, RULES_VERSION};

    fn header() -> SegmentHeader {
        SegmentHeader {
            rules: RULES_VERSION,
            codec: 1,
            encoder: 1,
            configuration: "hex8_2p".parse().unwrap(),
            swap: false,
            model: None,
            job: JobId(7),
            seed: Seed(11),
            simulations: 16,
        }
    }

    fn game(number: u64) -> GameRecord {
        GameRecord {
            number,
            moves: vec![Action::Place { to: 3, count: 2 }, Action::NoMovement],
            decisions: vec![DecisionRecord {
                chosen: 5,
                policy: vec![(5, 0.75), (9, 0.25)],
                values: [0.6, 0.4, 0.0, 0.0],
                simulations: 16,
                flags: FLAG_ROW,
            }],
            winner: 1,
            end: 99,
        }
    }

    fn segment(games: u64) -> Vec<u8> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("segment");
        let mut writer = SegmentWriter::create(&path, &header()).unwrap();
        for number in 0..games {
            writer.push(&game(number)).unwrap();
        }
        let summary = writer.finish().unwrap();
        let bytes = fs::read(&path).unwrap();
        assert_eq!(summary.hash, BlobHash::of(&bytes));
        assert_eq!(
            (summary.games as u64, summary.rows, summary.bytes),
            (games, games, bytes.len() as u64)
        );
        bytes
    }

    #[test]
    fn write_then_read_round_trips() {
        for games in [0, 1, 5] {
            let read = Segment::from_bytes(&segment(games)).unwrap();
            assert_eq!(read.header, header());
            assert_eq!(read.games, (0..games).map(game).collect::<Vec<_>>());
            assert_eq!(read.torn_bytes, 0);
        }
    }

    /// A crash while writing leaves a prefix. The complete games in any prefix are kept.
    #[test]
    fn torn_tail_is_dropped() {
        let bytes = segment(4);
        let first = Segment::from_bytes(&bytes[..bytes.len() - 1]);
        let kept = first.unwrap().games.len();
        assert_eq!(kept, 4, "without its trailer's last byte");
        for length in 0..bytes.len() {
            match Segment::from_bytes(&bytes[..length]) {
                Ok(segment) => {
                    let whole = segment.games.len() as u64;
                    assert_eq!(segment.games, (0..whole).map(game).collect::<Vec<_>>());
                }
                Err(error) => assert_matches!(error, SegmentError::Foreign(_), "{length}: {error}"),
            }
        }
    }

    /// A finished segment with one flipped bit is rejected, or read without loss if the bit is in the trailer.
    #[test]
    fn bit_flips_never_yield_wrong_games() {
        let bytes = segment(3);
        let whole = Segment::from_bytes(&bytes).unwrap();
        for position in 0..bytes.len() {
            for bit in 0..8 {
                let mut damaged = bytes.clone();
                damaged[position] ^= 1 << bit;
                if let Ok(read) = Segment::from_bytes(&damaged) {
                    assert_eq!(read.games, whole.games, "bit {bit} of byte {position}");
                    assert!(position >= bytes.len() - TRAILER_BYTES || read.torn_bytes > 0);
                }
            }
        }
    }

    proptest! {
        #[test]
        fn reading_never_panics(noise: Vec<u8>, cut in 0usize..200) {
            let mut bytes = segment(1);
            bytes.truncate(bytes.len().saturating_sub(cut));
            bytes.extend(noise);
            prop_assert!(Segment::from_bytes(&bytes).is_ok() || Segment::from_bytes(&bytes).is_err());
        }
    }
}
