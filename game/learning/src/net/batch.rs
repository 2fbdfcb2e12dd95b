//! The positions and the evaluations of a batch. Each is a few vectors, so nothing is allocated per position.

use std::ops::Range;

use super::infer::{NetEvaluation, PositionInput};
use super::weights::SEATS;
use crate::decision::{Choice, Decision};
use crate::encode::codec::Codec;
use crate::encode::{Encoder, GLOBALS, PackedSquare};

/// Encoded positions, concatenated.
#[derive(Debug, Clone, Default)]
pub struct PositionBatch {
    squares: Vec<PackedSquare>,
    globals: Vec<f32>,
    actions: Vec<u32>,
    /// The end of each position in `squares`, `globals` and `actions`.
    ends: Vec<[usize; 3]>,
    players: Vec<usize>,
    /// Room for the position being encoded. The encoder changes squares one by one, which is slow in memory that a
    /// GPU's thread has read.
    latest: Vec<PackedSquare>,
}

impl PositionBatch {
    pub(crate) fn copy(positions: &[PositionInput<'_>]) -> Self {
        let mut all = Self::default();
        for position in positions {
            all.squares.extend_from_slice(position.squares);
            all.globals.extend_from_slice(position.globals);
            all.actions.extend_from_slice(position.actions);
            all.end_position(position.players);
        }
        all
    }

    /// Appends `decision`, and asks for the logits of `choices`.
    pub(crate) fn encode(&mut self, decision: &Decision, choices: &[Choice]) {
        let configuration = decision.position().configuration();
        let encoder = Encoder::of(configuration.board());
        let mut globals = [0.0; GLOBALS];
        self.latest.resize(encoder.area(), PackedSquare::default());
        encoder.encode_into(decision, &mut self.latest, &mut globals);
        Codec::of(configuration.board()).append(decision, choices, &mut self.actions);
        self.squares.extend_from_slice(&self.latest);
        self.globals.extend_from_slice(&globals);
        self.end_position(configuration.players());
    }

    fn end_position(&mut self, players: usize) {
        let ends = [self.squares.len(), self.globals.len(), self.actions.len()];
        self.ends.push(ends);
        self.players.push(players);
    }

    /// Removes the positions and keeps their memory.
    pub(crate) fn clear(&mut self) {
        self.squares.clear();
        self.globals.clear();
        self.actions.clear();
        self.ends.clear();
        self.players.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    fn start(&self, index: usize) -> [usize; 3] {
        self.ends[..index].last().copied().unwrap_or_default()
    }

    pub(crate) fn inputs(&self, range: Range<usize>) -> impl Iterator<Item = PositionInput<'_>> {
        range.map(|index| {
            let (start, end) = (self.start(index), self.ends[index]);
            PositionInput {
                squares: &self.squares[start[0]..end[0]],
                globals: &self.globals[start[1]..end[1]],
                actions: &self.actions[start[2]..end[2]],
                players: self.players[index],
            }
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct NetEvaluations {
    logits: Vec<f32>,
    /// For each position, the end of its logits, and its values.
    entries: Vec<(usize, [f32; SEATS])>,
}

impl NetEvaluations {
    pub fn with_room_for(batch: &[PositionInput<'_>]) -> Self {
        Self {
            logits: Vec::with_capacity(batch.iter().map(|one| one.actions.len()).sum()),
            entries: Vec::with_capacity(batch.len()),
        }
    }

    #[inline]
    pub fn push(&mut self, NetEvaluation { logits, values }: NetEvaluation<'_>) {
        self.logits.extend_from_slice(logits);
        self.entries.push((self.logits.len(), values));
    }

    pub(crate) fn extend_from(&mut self, other: &Self, range: Range<usize>) {
        let (before, start) = (self.logits.len(), other.start(range.start));
        (self.logits).extend_from_slice(&other.logits[start..other.start(range.end)]);
        let entries = other.entries[range].iter();
        (self.entries).extend(entries.map(|&(end, values)| (end - start + before, values)));
    }

    pub(crate) fn clear(&mut self) {
        self.logits.clear();
        self.entries.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    fn start(&self, index: usize) -> usize {
        self.entries[..index].last().map_or(0, |entry| entry.0)
    }

    #[inline]
    pub fn at(&self, index: usize) -> NetEvaluation<'_> {
        let (end, values) = self.entries[index];
        let logits = &self.logits[self.start(index)..end];
        NetEvaluation { logits, values }
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = NetEvaluation<'_>> + Clone {
        (0..self.len()).map(|index| self.at(index))
    }
}
