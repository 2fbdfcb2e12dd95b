//! A copy of a request's positions, which the lanes read while the requesting thread waits.

use crate::encode::PackedSquare;
use crate::net::infer::PositionInput;

/// Positions of one frame, concatenated in each vector.
pub(super) struct OwnedPositions {
    squares: Vec<PackedSquare>,
    globals: Vec<f32>,
    actions: Vec<u32>,
    /// Where each position starts in the three vectors, and then where the last one ends.
    starts: Vec<[usize; 3]>,
    players: Vec<usize>,
}

impl OwnedPositions {
    pub(super) fn copy(batch: &[PositionInput<'_>]) -> Self {
        let total = |len: fn(&PositionInput<'_>) -> usize| batch.iter().map(len).sum();
        let mut all = Self {
            squares: Vec::with_capacity(total(|position| position.squares.len())),
            globals: Vec::with_capacity(total(|position| position.globals.len())),
            actions: Vec::with_capacity(total(|position| position.actions.len())),
            starts: Vec::with_capacity(batch.len() + 1),
            players: batch.iter().map(|position| position.players).collect(),
        };
        all.starts.push([0; 3]);
        for position in batch {
            all.squares.extend_from_slice(position.squares);
            all.globals.extend_from_slice(position.globals);
            all.actions.extend_from_slice(position.actions);
            let ends = [all.squares.len(), all.globals.len(), all.actions.len()];
            all.starts.push(ends);
        }
        all
    }

    pub(super) fn len(&self) -> usize {
        self.players.len()
    }

    pub(super) fn get(&self, index: usize) -> PositionInput<'_> {
        let (start, end) = (self.starts[index], self.starts[index + 1]);
        PositionInput {
            squares: &self.squares[start[0]..end[0]],
            globals: &self.globals[start[1]..end[1]],
            actions: &self.actions[start[2]..end[2]],
            players: self.players[index],
        }
    }
}
