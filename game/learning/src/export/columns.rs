//! Buffers all exported arrays except the planes in temporary files, so that memory use does not grow with the number
//! of games. They must wait because a zip member is written in one piece, and the planes are streamed to the archive
//! during replay.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};

use riftmesh_rules::{Configuration, Position, notation};

use super::npz::{Element, NpzWriter};
use crate::encode::frame::Frame;
use crate::encode::{GLOBALS, planes_of};
use crate::games::record::{GameRecord, SegmentHeader};
use crate::games::replay::replay;
use crate::net::weights::{SCORES_PER_SEAT, SEATS};
use crate::step::rows::{expected_values, rows_as_played};

/// An array buffered in an unnamed temporary file, which disappears when the process exits.
struct Column {
    name: &'static str,
    /// `None` for texts, which are kept one per line until the longest is known.
    dtype: Option<&'static str>,
    /// The bytes of an element, or of the longest text.
    width: usize,
    /// The shape of one entry.
    entry: Vec<usize>,
    file: BufWriter<File>,
    /// The number of elements.
    length: usize,
}

impl Column {
    fn move_to(self, archive: &mut NpzWriter) -> io::Result<()> {
        let (name, width) = (self.name, self.width);
        let entries = self.length / self.entry.iter().product::<usize>();
        let shape = [&[entries][..], &self.entry].concat();
        let mut file = self.file.into_inner()?;
        file.rewind()?;
        if let Some(dtype) = self.dtype {
            return archive.bytes(name, dtype, width, &shape, |out| {
                io::copy(&mut file, out).map(drop)
            });
        }
        archive.bytes(name, &format!("|S{width}"), width, &shape, |out| {
            for line in BufReader::new(file).split(b'\n') {
                let mut text = line?;
                text.resize(width, 0);
                out.write_all(&text)?;
            }
            Ok(())
        })
    }
}

/// The arrays that `docs/programming/python.md` lists. Every game adds to all of them, in the order of the archive.
#[derive(Default)]
pub(super) struct Columns {
    /// The place of the temporary files. The archive's folder should have enough space.
    folder: PathBuf,
    arrays: Vec<Column>,
    /// The games so far.
    games: u32,
    pub(super) rows: u64,
    policy_entries: u64,
    moves: u64,
    decisions: u64,
}

impl Columns {
    pub(super) fn new(folder: &Path) -> Self {
        let folder = folder.to_owned();
        Self {
            folder,
            ..Self::default()
        }
    }

    /// Returns the array `name`, which its first use creates.
    fn column(&mut self, name: &'static str, entry: &[usize]) -> io::Result<&mut Column> {
        if let Some(at) = self.arrays.iter().position(|array| array.name == name) {
            return Ok(&mut self.arrays[at]);
        }
        Ok(self.arrays.push_mut(Column {
            name,
            dtype: None,
            width: 1,
            entry: entry.to_vec(),
            file: BufWriter::new(tempfile::tempfile_in(&self.folder)?),
            length: 0,
        }))
    }

    /// Appends `numbers` to the array `name`, whose entries have the shape `entry`.
    fn add<T: Element>(
        &mut self,
        name: &'static str,
        entry: &[usize],
        numbers: impl IntoIterator<Item = T>,
    ) -> io::Result<()> {
        let (column, mut bytes) = (self.column(name, entry)?, Vec::new());
        numbers.into_iter().for_each(|it| it.put(&mut bytes));
        (column.dtype, column.width) = (Some(T::DTYPE), size_of::<T>());
        column.length += bytes.len() / column.width;
        column.file.write_all(&bytes)
    }

    /// Appends to an array of offsets, which starts with zero and then has the end of each item.
    fn add_ends(&mut self, name: &'static str, ends: &[u64]) -> io::Result<()> {
        let start = (self.games == 0).then_some(&0);
        self.add(name, &[], start.into_iter().chain(ends).copied())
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
        let (numbers, rows): (Vec<_>, Vec<_>) =
            rows_as_played(record, &replayed).into_iter().unzip();
        let mut policy_ends = Vec::new();
        for row in &rows {
            out(&planes_of(&row.squares))?;
            self.policy_entries += row.policy.len() as u64;
            policy_ends.push(self.policy_entries);
        }
        self.rows += rows.len() as u64;
        self.moves += record.moves.len() as u64;
        self.decisions += record.decisions.len() as u64;

        let (rows, decisions) = (|| rows.iter(), || record.decisions.iter());
        let policy = || rows().flat_map(|row| &row.policy);
        let expected =
            |at: &usize| expected_values(&replayed.decisions[*at], &record.decisions[*at]);
        let side = Frame::of(configuration.board()).side();
        let globals = rows().flat_map(|row| &row.globals).copied();
        let owners = rows().flat_map(|row| &row.owner).copied();
        let scores = rows().flat_map(|row| row.scores).flatten();
        self.add("globals", &[GLOBALS], globals)?;
        self.add_ends("policy_start", &policy_ends)?;
        self.add("policy_index", &[], policy().map(|it| it.0))?;
        self.add("policy_probability", &[], policy().map(|it| it.1))?;
        self.add("value", &[SEATS], rows().flat_map(|row| row.value))?;
        self.add("search_value", &[SEATS], numbers.iter().flat_map(expected))?;
        self.add("owner", &[side, side], owners)?;
        self.add("rank", &[SEATS], rows().flat_map(|row| row.rank))?;
        self.add("scores", &[SEATS, SCORES_PER_SEAT], scores)?;
        // The limits on games and decisions are far below `u32::MAX`.
        self.add("row_game", &[], vec![self.games; numbers.len()])?;
        self.add("row_decision", &[], numbers.iter().map(|at| *at as u32))?;
        self.add("game_job", &[], [header.job.0])?;
        self.add("game_number", &[], [record.number])?;
        self.add("game_winner", &[], [record.winner])?;
        self.add_ends("game_row_start", &[self.rows])?;
        self.add_ends("move_start", &[self.moves])?;
        let moves = self.column("moves", &[])?;
        let mut position = Position::start(configuration, header.options());
        for &action in &record.moves {
            let text = notation::format(&position, action);
            (moves.length, moves.width) = (moves.length + 1, moves.width.max(text.len()));
            writeln!(moves.file, "{text}")?;
            position.apply(action);
        }
        self.add_ends("decision_start", &[self.decisions])?;
        self.add("decision_action", &[], decisions().map(|it| it.chosen))?;
        let simulations = decisions().map(|it| it.simulations);
        self.add("decision_simulations", &[], simulations)?;
        self.add("decision_flags", &[], decisions().map(|it| it.flags))?;
        self.games += 1;
        Ok(())
    }

    pub(super) fn finish(self, archive: &mut NpzWriter) -> io::Result<()> {
        let mut arrays = self.arrays.into_iter();
        arrays.try_for_each(|array| array.move_to(archive))
    }
}
