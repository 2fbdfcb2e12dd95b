//! Finds the connected components of a board with some cells blocked, using union-find over runs of cells in each row.

use std::ops::Range;

use crate::rows::Rows;
use crate::state::State;
use crate::{BitSet, Cell, PLAYERS_MAX, Row, Seat};

/// A horizontal run of open cells, and a union-find node. A root holds the totals of its component.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Run {
    /// The run's cells, as a bit mask of board columns.
    columns: u32,
    parent: u16,
    /// The lowest cell number.
    pub(crate) low: Cell,
    /// The number of stacks inside that could pay the territory price.
    pub(crate) payers: u16,
    /// Seats that control a stack inside, as bits.
    pub(crate) controllers: u8,
    /// True if a marker of the wall's colour touches it.
    pub(crate) walled: bool,
}

/// The components of one pass. Every run but a row's last is followed by a closed cell, so `CELLS` are enough.
pub(crate) struct Components<const CELLS: usize> {
    runs: [Run; CELLS],
    count: usize,
}

impl<const CELLS: usize> Components<CELLS> {
    /// One summary per component, by lowest cell.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Run> {
        let runs = self.runs[..self.count].iter().enumerate();
        runs.filter(|(i, run)| usize::from(run.parent) == *i)
            .map(|(_, run)| run)
    }

    /// Adds the runs of a row with these `open` columns, and joins them to those of the row `above`. `run_of` is given
    /// the columns and the number of each run.
    fn add_row(
        &mut self,
        mut open: u32,
        above: Range<usize>,
        hex: bool,
        run_of: impl Fn(u32, u16) -> Run,
    ) -> Range<usize> {
        let (begin, mut first) = (self.count, above.start);
        while open != 0 {
            // Adding the lowest bit carries through the lowest run and clears it.
            let rest = open & (open + (open & open.wrapping_neg()));
            let columns = open ^ rest;
            open = rest;
            let added = self.count;
            self.runs[added] = run_of(columns, added as u16);
            self.count += 1;
            let reach = if hex { columns | columns << 1 } else { columns };
            // Runs that end to the left of this run cannot touch later runs either.
            while first < above.end && self.runs[first].columns < reach & reach.wrapping_neg() {
                first += 1;
            }
            for other in first..above.end {
                if self.runs[other].columns & reach == 0 {
                    break;
                }
                self.join(other, added);
            }
        }
        begin..self.count
    }

    fn root(&mut self, mut run: usize) -> usize {
        while usize::from(self.runs[run].parent) != run {
            let parent = usize::from(self.runs[run].parent);
            self.runs[run].parent = self.runs[parent].parent;
            run = parent;
        }
        run
    }

    /// Joins two components under the root that comes first, which holds the lowest cell.
    fn join(&mut self, a: usize, b: usize) {
        let (a, b) = (self.root(a), self.root(b));
        if a == b {
            return;
        }
        let (root, child) = (a.min(b), a.max(b));
        let joined = self.runs[child];
        self.runs[child].parent = root as u16;
        let sum = &mut self.runs[root];
        sum.payers += joined.payers;
        sum.controllers |= joined.controllers;
        sum.walled |= joined.walled;
    }
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// Returns the components left after removing collapsed cells and the markers of `wall`, or `None` if the rest is
    /// connected.
    pub(crate) fn components(
        &self,
        wall: Option<Seat>,
        payers: &BitSet<WORDS>,
    ) -> Option<Components<CELLS>> {
        let walls = wall.map_or(BitSet::EMPTY, |seat| *self.pieces.markers_of(seat));
        let closed = self.pieces.all_collapsed() | walls;
        let hex = self.configuration.board().is_hex();
        // A corner has two neighbours on squares and three on hexagons; no cell has fewer.
        if closed.len() < if hex { 3 } else { 2 } {
            return None;
        }
        let open = Rows::without(&closed, self.geometry);
        // Fast path: the board is nearly always connected, and then no totals are needed.
        if open.is_connected(self.geometry) {
            return None;
        }
        let mut components = Components {
            runs: [Run::default(); CELLS],
            count: 0,
        };
        let rows = self.geometry.rows();
        let wall_in = |number: usize| rows.get(number).map_or(0, |&row| columns(&walls, row));
        let (mut above, mut wall_rows) = (0..0, [0, 0, wall_in(0)]);
        for (number, &row) in rows.iter().enumerate() {
            wall_rows = [wall_rows[1], wall_rows[2], wall_in(number + 1)];
            let (beside_wall, payers) = (beside(wall_rows, hex), columns(payers, row));
            let mut stacks = [0; PLAYERS_MAX];
            for seat in self.seats() {
                stacks[seat.index()] = columns(self.pieces.stacks_of(seat), row);
            }
            above = components.add_row(open.row(number), above, hex, |columns, parent| {
                let control = |i: usize| u8::from(stacks[i] & columns != 0) << i;
                Run {
                    columns,
                    parent,
                    low: (row.start + columns.trailing_zeros() as usize - row.column) as Cell,
                    payers: (payers & columns).count_ones() as u16,
                    controllers: (0..PLAYERS_MAX).map(control).sum(),
                    walled: beside_wall & columns != 0,
                }
            });
        }
        Some(components)
    }
}

/// The part of a set in `row`, as columns of the board.
#[inline]
fn columns<const WORDS: usize>(set: &BitSet<WORDS>, row: Row) -> u32 {
    set.bits(row.start, row.length) << row.column
}

/// Returns the columns of the middle one of three rows that have a neighbour in these rows.
#[inline]
fn beside([above, here, below]: [u32; 3], hex: bool) -> u32 {
    let diagonal = if hex { above >> 1 | below << 1 } else { 0 };
    here << 1 | here >> 1 | above | below | diagonal
}
