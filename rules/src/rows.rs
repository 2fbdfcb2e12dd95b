//! A set of cells as rows of bits, so that properties of a cell and its neighbours are computed for a whole row at a
//! time.

use crate::Geometry;
use crate::cells::BitSet;

/// The number of rows of the largest board.
const ROWS_MAX: usize = 25;
/// The number of empty rows above and below the board, which avoid edge checks.
const MARGIN: usize = 1;

/// One bit mask per row, with one bit per board column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rows([u32; ROWS_MAX + 2 * MARGIN]);

impl Rows {
    const EMPTY: Self = Self([0; ROWS_MAX + 2 * MARGIN]);

    /// The cells of the board that are not in `set`.
    pub(crate) fn without<const WORDS: usize>(set: &BitSet<WORDS>, geometry: &Geometry) -> Self {
        let mut rows = Self::EMPTY;
        for (columns, row) in rows.0[MARGIN..].iter_mut().zip(geometry.rows()) {
            *columns =
                (!set.bits(row.start, row.length) & (u32::MAX >> (32 - row.length))) << row.column;
        }
        rows
    }

    /// Row `number`, counted from the top of the board.
    #[inline]
    pub(crate) fn row(&self, number: usize) -> u32 {
        self.0[MARGIN + number]
    }

    /// Returns, for 1, 2 and 3 steps, the cells that have a straight path of that length through cells of this set.
    pub(crate) fn clear_paths(&self, geometry: &Geometry) -> [Self; 3] {
        let board = MARGIN..MARGIN + geometry.size();
        let mut paths = [Self::EMPTY; 3];
        for direction in 0..geometry.directions() {
            let mut onward = *self;
            for path in &mut paths {
                // A path one step longer is a path from the neighbour, which must also be in the set.
                onward = onward.shifted(geometry.step(direction), geometry.size());
                for i in board.clone() {
                    path.0[i] |= onward.0[i];
                    onward.0[i] &= self.0[i];
                }
            }
        }
        paths
    }

    /// Returns the squares, possibly off the board, whose neighbour at offset `(dx, dy)` is in this set of `height`
    /// rows.
    #[inline]
    fn shifted(&self, (dx, dy): (i32, i32), height: usize) -> Self {
        let (left, right) = (u32::from(dx < 0), u32::from(dx > 0));
        let first = MARGIN.wrapping_add_signed(dy as isize);
        let mut seen = Self::EMPTY;
        let rows = seen.0[MARGIN..MARGIN + height].iter_mut();
        for (seen, neighbours) in rows.zip(&self.0[first..first + height]) {
            *seen = neighbours << left >> right;
        }
        seen
    }

    /// True if the set is connected under territory adjacency (six neighbours on hexagons, four on squares).
    ///
    /// Flood-fills from the first cell, sweeping down and up until the set is covered or a round adds nothing. One
    /// round is enough unless a path winds.
    pub(crate) fn is_connected(&self, geometry: &Geometry) -> bool {
        let hex = u32::from(geometry.board().is_hex());
        let end = MARGIN + geometry.size();
        let Some(first) = self.0.iter().position(|&columns| columns != 0) else {
            return true;
        };
        let mut flooded = Self::EMPTY;
        flooded.0[first] = self.0[first] & self.0[first].wrapping_neg();
        loop {
            let mut added = 0;
            for i in first..end {
                let above = flooded.0[i - 1];
                added |= flooded.spread(i, self.0[i], above | above >> hex);
            }
            for i in (first..end - 1).rev() {
                let below = flooded.0[i + 1];
                added |= flooded.spread(i, self.0[i], below | below << hex);
            }
            if flooded.0 == self.0 {
                return true;
            }
            if added == 0 {
                return false;
            }
        }
    }

    /// Fills the runs of `open` in row `i` that overlap `near` or are partly filled. Returns the newly filled bits.
    #[inline]
    fn spread(&mut self, i: usize, open: u32, near: u32) -> u32 {
        let before = self.0[i];
        let seeds = (before | near) & open;
        // The addition carries from the lowest seed of a run to the run's end, flipping the bits in between.
        let mut flooded = ((open ^ (open + seeds)) & open) | seeds;
        // Fill towards the low bits with doubling shifts. A run has at most 25 cells.
        let mut passable = open;
        for step in [1, 2, 4, 8, 16] {
            flooded |= passable & flooded >> step;
            passable &= passable >> step;
        }
        self.0[i] = flooded;
        flooded ^ before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cells::CellSet;
    use crate::hash::mix;
    use crate::{Board, Cell};

    /// Returns deterministic sample sets of varying density on every board.
    fn samples() -> impl Iterator<Item = (&'static Geometry, CellSet)> {
        let boards = Board::ALL.into_iter().map(Geometry::of);
        boards.flat_map(|geometry| {
            (0..2_000).map(move |sample| {
                let closed = |cell: &Cell| mix(sample << 16 | u64::from(*cell)) % 100 < sample % 60;
                let cells = 0..geometry.cells() as Cell;
                (geometry, cells.filter(closed).collect())
            })
        })
    }

    fn is_connected_by_cells(geometry: &Geometry, closed: &CellSet) -> bool {
        let open = CellSet::first_cells(geometry.cells()) - *closed;
        let mut reached: CellSet = open.first().into_iter().collect();
        let mut waiting: Vec<Cell> = reached.iter().collect();
        while let Some(cell) = waiting.pop() {
            for &next in geometry.territory_adjacent(cell) {
                if open.contains(next) && !reached.contains(next) {
                    reached.insert(next);
                    waiting.push(next);
                }
            }
        }
        reached == open
    }

    /// The row-wise and cell-wise flood fills agree, on many connected and many disconnected sets.
    #[test]
    fn connectivity_matches_naive_flood_fill() {
        let mut whole = 0;
        for (geometry, closed) in samples() {
            let rows = Rows::without(&closed, geometry);
            let expected = is_connected_by_cells(geometry, &closed);
            assert_eq!(rows.is_connected(geometry), expected, "{closed:?}");
            whole += usize::from(expected);
        }
        assert!(
            (1_000..7_000).contains(&whole),
            "{whole} of 8000 are connected"
        );
    }

    /// A wall that winds through the board needs more than one round.
    #[test]
    fn winding_path_is_connected() {
        let geometry = Geometry::of(Board::Square8);
        let every_fourth = |cell: &Cell| match cell % 4 {
            1 => cell / 8 != 0,
            3 => cell / 8 != 7,
            _ => false,
        };
        let mut closed: CellSet = (0..64).filter(every_fourth).collect();
        assert!(Rows::without(&closed, geometry).is_connected(geometry));
        closed.insert(1);
        assert!(!Rows::without(&closed, geometry).is_connected(geometry));
    }

    #[test]
    fn clear_paths_match_the_rays() {
        for (geometry, closed) in samples().step_by(10) {
            let paths = Rows::without(&closed, geometry).clear_paths(geometry);
            for (steps, path) in (1..).zip(paths) {
                for cell in 0..geometry.cells() as Cell {
                    let mut rays = geometry.rays(cell);
                    let clear = rays.any(|ray| {
                        ray.len() >= steps && !ray[..steps].iter().any(|&on| closed.contains(on))
                    });
                    assert_eq!(path.contains(cell, geometry), clear, "{steps} from {cell}");
                }
            }
        }
    }

    impl Rows {
        fn contains(&self, cell: Cell, geometry: &Geometry) -> bool {
            let (x, y) = geometry.coordinates(cell);
            let (x, y) = (x + geometry.offset(), y + geometry.offset());
            self.row(y as usize) >> x & 1 != 0
        }
    }
}
