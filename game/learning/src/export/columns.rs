//! Buffers all exported arrays except the planes in temporary files, so that memory use does not grow with the number
//! of games. They must wait because a zip member is written in one piece, and the planes are streamed to the archive
//! during replay.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::marker::PhantomData;
use std::path::Path;

use riftmesh_rules::{Configuration, Position, notation};

use super::npz::{Element, NpzWriter};
use crate::encode::{GLOBALS, planes_of};
use crate::games::record::{GameRecord, SegmentHeader};
use crate::games::replay::replay;
use crate::net::weights::{SCORES_PER_SEAT, SEATS};
use crate::step::rows::{TrainingRow, expected_values, rows_as_played};

/// An array buffered in an unnamed temporary file, which disappears when the process exits.
struct Column<T> {
    file: BufWriter<File>,
    length: usize,
    bytes: Vec<u8>,
    numbers: PhantomData<T>,
}

impl<T: Element> Column<T> {
    fn new(folder: &Path) -> io::Result<Self> {
        Ok(Self {
            file: BufWriter::new(tempfile::tempfile_in(folder)?),
            length: 0,
            bytes: Vec::new(),
            numbers: PhantomData,
        })
    }

    fn push(&mut self, numbers: &[T]) -> io::Result<()> {
        self.bytes.clear();
        for number in numbers {
            number.put(&mut self.bytes);
        }
        self.length += numbers.len();
        self.file.write_all(&self.bytes)
    }

    /// Moves the array to `archive`, as entries of the shape `entry`.
    fn finish(self, archive: &mut NpzWriter, name: &str, entry: &[usize]) -> io::Result<()> {
        let entries = self.length / entry.iter().product::<usize>();
        let shape = [&[entries][..], entry].concat();
        let mut file = rewound(self.file)?;
        archive.bytes(name, T::DTYPE, size_of::<T>(), &shape, |out| {
            io::copy(&mut file, out).map(drop)
        })
    }
}

/// Strings buffered in a file, one per line, until their maximum length is known.
struct TextColumn {
    file: BufWriter<File>,
    length: usize,
    longest: usize,
}

impl TextColumn {
    fn push(&mut self, text: &str) -> io::Result<()> {
        self.length += 1;
        self.longest = self.longest.max(text.len());
        writeln!(self.file, "{text}")
    }

    fn finish(self, archive: &mut NpzWriter, name: &str) -> io::Result<()> {
        let (width, shape) = (self.longest.max(1), [self.length]);
        let lines = BufReader::new(rewound(self.file)?).split(b'\n');
        archive.bytes(name, &format!("|S{width}"), width, &shape, |out| {
            for line in lines {
                let mut text = line?;
                text.resize(width, 0);
                out.write_all(&text)?;
            }
            Ok(())
        })
    }
}

fn rewound(file: BufWriter<File>) -> io::Result<File> {
    let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(file)
}

/// The arrays that `docs/programming/python.md` lists, under the same names.
pub(super) struct Columns {
    globals: Column<f32>,
    policy_start: Column<u64>,
    policy_index: Column<u32>,
    policy_probability: Column<f32>,
    value: Column<f32>,
    search_value: Column<f32>,
    owner: Column<u8>,
    rank: Column<u8>,
    scores: Column<f32>,
    row_game: Column<u32>,
    row_decision: Column<u32>,
    game_job: Column<u64>,
    game_number: Column<u64>,
    game_winner: Column<u8>,
    game_row_start: Column<u64>,
    move_start: Column<u64>,
    moves: TextColumn,
    decision_start: Column<u64>,
    decision_action: Column<u32>,
    decision_simulations: Column<u32>,
    decision_flags: Column<u8>,
}

impl Columns {
    /// Creates empty arrays with temporary files in `folder`. Pass the archive's folder, which should have enough
    /// space.
    pub(super) fn new(folder: &Path) -> io::Result<Self> {
        Ok(Self {
            globals: Column::new(folder)?,
            policy_start: Column::new(folder)?,
            policy_index: Column::new(folder)?,
            policy_probability: Column::new(folder)?,
            value: Column::new(folder)?,
            search_value: Column::new(folder)?,
            owner: Column::new(folder)?,
            rank: Column::new(folder)?,
            scores: Column::new(folder)?,
            row_game: Column::new(folder)?,
            row_decision: Column::new(folder)?,
            game_job: Column::new(folder)?,
            game_number: Column::new(folder)?,
            game_winner: Column::new(folder)?,
            game_row_start: Column::new(folder)?,
            move_start: Column::new(folder)?,
            moves: TextColumn {
                file: BufWriter::new(tempfile::tempfile_in(folder)?),
                length: 0,
                longest: 0,
            },
            decision_start: Column::new(folder)?,
            decision_action: Column::new(folder)?,
            decision_simulations: Column::new(folder)?,
            decision_flags: Column::new(folder)?,
        })
    }

    pub(super) fn rows(&self) -> usize {
        self.row_game.length
    }

    /// `number` is the index of the row's decision.
    fn add_row(
        &mut self,
        number: usize,
        row: &TrainingRow,
        expected: [f32; SEATS],
    ) -> io::Result<()> {
        self.globals.push(&row.globals)?;
        self.policy_start.push(&[self.policy_index.length as u64])?;
        for &(index, probability) in &row.policy {
            self.policy_index.push(&[index])?;
            self.policy_probability.push(&[probability])?;
        }
        self.value.push(&row.value)?;
        self.search_value.push(&expected)?;
        self.owner.push(&row.owner)?;
        self.rank.push(&row.rank)?;
        self.scores.push(row.scores.as_flattened())?;
        // The limits on games and decisions are far below `u32::MAX`.
        self.row_game.push(&[self.game_job.length as u32])?;
        self.row_decision.push(&[number as u32])
    }

    /// Replays a game, writes the planes of its rows to `out`, and keeps all its other data.
    pub(super) fn add_game(
        &mut self,
        configuration: Configuration,
        header: &SegmentHeader,
        record: &GameRecord,
        out: &mut dyn FnMut(&[f32]) -> io::Result<()>,
    ) -> io::Result<()> {
        let replayed = replay(configuration, header.options(), record)
            .map_err(|reject| io::Error::new(io::ErrorKind::InvalidData, reject))?;
        self.mark_game_bound()?;
        for (number, row) in rows_as_played(record, &replayed) {
            let expected = expected_values(&replayed.decisions[number], &record.decisions[number]);
            self.add_row(number, &row, expected)?;
            out(&planes_of(&row.squares))?;
        }
        self.game_job.push(&[header.job.0])?;
        self.game_number.push(&[record.number])?;
        self.game_winner.push(&[record.winner])?;
        let mut position = Position::start(configuration, header.options());
        for &action in &record.moves {
            self.moves.push(&notation::format(&position, action))?;
            position.apply(action);
        }
        for decision in &record.decisions {
            self.decision_action.push(&[decision.chosen])?;
            self.decision_simulations.push(&[decision.simulations])?;
            self.decision_flags.push(&[decision.flags])?;
        }
        Ok(())
    }

    /// Notes in the offset arrays that one game ends here, and any next one starts.
    fn mark_game_bound(&mut self) -> io::Result<()> {
        self.game_row_start.push(&[self.row_game.length as u64])?;
        self.move_start.push(&[self.moves.length as u64])?;
        let decisions = self.decision_action.length;
        self.decision_start.push(&[decisions as u64])
    }

    pub(super) fn finish(mut self, archive: &mut NpzWriter, side: usize) -> io::Result<()> {
        // Each offset array has one extra element: the end of the last item.
        self.policy_start.push(&[self.policy_index.length as u64])?;
        self.mark_game_bound()?;

        self.globals.finish(archive, "globals", &[GLOBALS])?;
        self.policy_start.finish(archive, "policy_start", &[])?;
        self.policy_index.finish(archive, "policy_index", &[])?;
        self.policy_probability
            .finish(archive, "policy_probability", &[])?;
        self.value.finish(archive, "value", &[SEATS])?;
        self.search_value
            .finish(archive, "search_value", &[SEATS])?;
        self.owner.finish(archive, "owner", &[side, side])?;
        self.rank.finish(archive, "rank", &[SEATS])?;
        self.scores
            .finish(archive, "scores", &[SEATS, SCORES_PER_SEAT])?;
        self.row_game.finish(archive, "row_game", &[])?;
        self.row_decision.finish(archive, "row_decision", &[])?;
        self.game_job.finish(archive, "game_job", &[])?;
        self.game_number.finish(archive, "game_number", &[])?;
        self.game_winner.finish(archive, "game_winner", &[])?;
        self.game_row_start.finish(archive, "game_row_start", &[])?;
        self.move_start.finish(archive, "move_start", &[])?;
        self.moves.finish(archive, "moves")?;
        self.decision_start.finish(archive, "decision_start", &[])?;
        self.decision_action
            .finish(archive, "decision_action", &[])?;
        self.decision_simulations
            .finish(archive, "decision_simulations", &[])?;
        self.decision_flags.finish(archive, "decision_flags", &[])
    }
}
