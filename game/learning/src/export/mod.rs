//! Exports games as numpy arrays. Every game is validated first. Rows are encoded as for training, but without symmetry
//! augmentation.
//!
//! `docs/programming/python.md` describes the arrays. Increment [`EXPORT_VERSION`] when they change.

mod columns;
pub mod npz;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use riftmesh_rules::{Configuration, UnknownConfiguration};
use riftmesh_userio::output::{OutputFile, Replace};
use serde::Serialize;

use self::columns::Columns;
use self::npz::{ArraySummary, NpzWriter, starts_with_array};
use crate::encode::codec::{CODEC_VERSION, Codec, SPECIALS};
use crate::encode::frame::{Frame, TAPS};
use crate::encode::{ENCODER_VERSION, PLANES};
use crate::games::game_validation::GameValidator;
use crate::games::record::RULES_VERSION;
use crate::games::replay::GameDefect;
use crate::games::segment::{SegmentError, SegmentIndex};

pub const EXPORT_VERSION: u16 = 1;
/// The maximum number of rows per archive. Readers load whole arrays, and the planes of this many rows take 12 GB on
/// the smallest board.
pub const EXPORT_ROWS_MAX: usize = 1_000_000;

const FIRST_ARRAY: &str = "planes";
const EARLIER_EXPORT: Replace = Replace::SameKind {
    name: "an archive of exported games",
    recognises: |start| starts_with_array(start, FIRST_ARRAY),
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExportProgress {
    pub rows: u64,
    pub rows_planned: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct ExportSummary {
    pub configuration: String,
    pub segments: usize,
    pub games: usize,
    pub rows: usize,
    pub bytes: u64,
    /// The number of rejected games, by reason. A damaged segment counts as one.
    pub rejected: BTreeMap<GameDefect, u64>,
    /// The number of games of each other configuration, which were left out.
    pub other_configurations: BTreeMap<String, usize>,
    pub arrays: Vec<ArraySummary>,
}

/// The reason that an export failed. No archive is written.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("{0}")]
    Segment(#[from] SegmentError),
    /// The first valid segment has a configuration that this build does not know.
    #[error("{0}")]
    Configuration(#[from] UnknownConfiguration),
    /// No game passed validation.
    #[error("none of {segments} segments has a valid game{}", refusals(rejected))]
    NoGames {
        segments: usize,
        /// The number of rejected games, by reason. A damaged segment counts as one.
        rejected: BTreeMap<GameDefect, u64>,
    },
    /// The games have more than [`EXPORT_ROWS_MAX`] rows.
    #[error(
        "{0} rows are more than the {EXPORT_ROWS_MAX} of one archive: export fewer segments at a time"
    )]
    TooManyRows(usize),
    #[error("{0}")]
    Io(io::Error),
    #[error("stopped before the archive was complete; nothing was kept")]
    Stopped,
}

fn refusals(rejected: &BTreeMap<GameDefect, u64>) -> String {
    let each = rejected
        .iter()
        .map(|(reason, games)| format!("; {games} refused: {reason}"));
    each.collect()
}

#[derive(Serialize)]
struct Description {
    format: &'static str,
    version: u16,
    configuration: String,
    players: usize,
    cells: usize,
    side: usize,
    /// The square of every cell, row-major.
    squares: Vec<u16>,
    /// For each weight of a 3x3 kernel, row-major, true if the networks for this board use it.
    taps: [bool; TAPS],
    action_planes: usize,
    specials: usize,
    rules: u16,
    codec: u16,
    encoder: u16,
    revision: String,
}

/// The games to export. They are read twice, to validate and to write, so that only one is in memory at a time.
struct Selection {
    configuration: Configuration,
    /// For each segment, whether each of its games is exported.
    segments: Vec<(SegmentIndex, Vec<bool>)>,
    /// The counts of the games, without those of the archive.
    summary: ExportSummary,
}

/// Writes the games of `segments` to the archive `out`, which may replace an earlier export. Without a `configuration`,
/// the first valid segment sets it. `revision` is the program revision recorded in the manifest.
pub fn export(
    segments: &[PathBuf],
    configuration: Option<Configuration>,
    out: &Path,
    revision: &str,
    progress: &mut dyn FnMut(ExportProgress),
    stop: &AtomicBool,
) -> Result<ExportSummary, ExportError> {
    let file = OutputFile::create(out, EARLIER_EXPORT).map_err(ExportError::Io)?;
    let selection = select(segments, configuration, stop)?;
    if selection.summary.rows > EXPORT_ROWS_MAX {
        return Err(ExportError::TooManyRows(selection.summary.rows));
    }
    let failed = |source: io::Error| match source.downcast::<SegmentError>() {
        Ok(error) => ExportError::Segment(error),
        Err(source) if source.kind() == io::ErrorKind::Interrupted => ExportError::Stopped,
        Err(reason) => ExportError::Io(reason),
    };
    let columns = Columns::new(file.folder());
    let mut archive = NpzWriter::new(file);
    selection
        .write(&mut archive, columns, progress, stop)
        .map_err(failed)?;
    let description = describe(selection.configuration, revision);
    let (arrays, bytes) = archive.finish(&description).map_err(failed)?;
    Ok(ExportSummary {
        configuration: selection.configuration.to_string(),
        segments: segments.len(),
        bytes,
        arrays,
        ..selection.summary
    })
}

fn describe(configuration: Configuration, revision: &str) -> Description {
    let frame = Frame::of(configuration.board());
    Description {
        format: "riftmesh games",
        version: EXPORT_VERSION,
        configuration: configuration.to_string(),
        players: configuration.players(),
        cells: frame.cells(),
        side: frame.side(),
        squares: frame.squares().to_vec(),
        taps: frame.taps(),
        action_planes: Codec::of(configuration.board()).planes(),
        specials: SPECIALS,
        rules: RULES_VERSION,
        codec: CODEC_VERSION,
        encoder: ENCODER_VERSION,
        revision: revision.to_owned(),
    }
}

fn select(
    segments: &[PathBuf],
    mut configuration: Option<Configuration>,
    stop: &AtomicBool,
) -> Result<Selection, ExportError> {
    let mut gate = GameValidator::new();
    let (mut selected, mut summary) = (Vec::new(), ExportSummary::default());
    for segment in gate.index(segments)? {
        if gate.unless_damaged(segment.verify())?.is_none() {
            continue;
        }
        let ours = match configuration {
            Some(configuration) => configuration,
            None => *configuration.insert(segment.header.configuration.as_str().parse()?),
        };
        if let Err(defect) = gate.admit_segment(&segment.header, segment.games(), ours) {
            if defect == GameDefect::WrongConfiguration {
                let other = segment.header.configuration.to_string();
                *summary.other_configurations.entry(other).or_default() += segment.games();
            }
            continue;
        }
        let mut exported = Vec::with_capacity(segment.games());
        for record in segment.read_games(|_| true)? {
            if stop.load(Ordering::Relaxed) {
                return Err(ExportError::Stopped);
            }
            let record = gate.unless_damaged(record)?;
            let admitted =
                record.filter(|record| gate.admit_game(&segment.header, ours, record).is_ok());
            exported.push(admitted.is_some());
            if let Some(record) = admitted {
                summary.games += 1;
                summary.rows += record.rows();
            }
        }
        selected.push((segment, exported));
    }
    let Some(configuration) = configuration.filter(|_| summary.games > 0) else {
        let (segments, rejected) = (segments.len(), gate.rejected);
        return Err(ExportError::NoGames { segments, rejected });
    };
    summary.rejected = gate.rejected;
    Ok(Selection {
        configuration,
        segments: selected,
        summary,
    })
}

impl Selection {
    /// Writes every array to `archive`. Fails with [`io::ErrorKind::Interrupted`] if `stop` is set.
    fn write(
        &self,
        archive: &mut NpzWriter,
        mut columns: Columns,
        progress: &mut dyn FnMut(ExportProgress),
        stop: &AtomicBool,
    ) -> io::Result<()> {
        let side = Frame::of(self.configuration.board()).side();
        // The planes are by far the largest array, so they are streamed directly to the archive.
        let shape = [self.summary.rows, PLANES, side, side];
        archive.array::<f32>(FIRST_ARRAY, &shape, |out| {
            for (segment, exported) in &self.segments {
                let games = segment.read_games(|position| exported[position]);
                for record in games.map_err(io::Error::other)? {
                    if stop.load(Ordering::Relaxed) {
                        return Err(io::ErrorKind::Interrupted.into());
                    }
                    let record = record.map_err(io::Error::other)?;
                    columns.add_game(self.configuration, &segment.header, &record, out)?;
                    progress(ExportProgress {
                        rows: columns.rows,
                        rows_planned: self.summary.rows as u64,
                    });
                }
            }
            Ok(())
        })?;
        columns.finish(archive)
    }
}
