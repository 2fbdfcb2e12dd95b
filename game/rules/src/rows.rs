//! A set of cells as rows of bits, so that properties of a cell and its neighbours are computed for a whole row at a
//! time.

use crate::Geometry;
use crate::cells::BitSet;

/// The 25 rows of the largest board, rounded up to whole vector registers.
const ROWS_MAX: usize = 28;
/// The number of empty rows above and below the board, which avoid edge checks. No path is longer.
const MARGIN: usize = 3;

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

    /// Returns the squares from which a straight path of `steps` steps, at most 3, leads through cells of this set.
    pub(crate) fn clear_paths(&self, geometry: &Geometry, steps: usize) -> Self {
        let mut starts = Self::EMPTY;
        for direction in 0..geometry.directions() {
            let along = self.paths_along(geometry.step(direction), steps);
            for (starts, along) in starts.0[MARGIN..].iter_mut().zip(along) {
                *starts |= along;
            }
        }
        starts
    }

    /// True if the set has `length` cells in a straight line. `length` is at most 4.
    pub(crate) fn has_run(&self, geometry: &Geometry, length: usize) -> bool {
        let mut starts = 0;
        for axis in 0..geometry.axes() {
            let along = self.paths_along(geometry.step(geometry.axis_direction(axis)), length - 1);
            for (columns, along) in self.0[MARGIN..].iter().zip(along) {
                starts |= columns & along;
            }
        }
        starts != 0
    }

    /// Returns, row by row, the squares from which `steps` steps of `(dx, dy)` all land in this set.
    #[inline]
    fn paths_along(&self, (dx, dy): (i32, i32), steps: usize) -> [u32; ROWS_MAX] {
        let mut starts = [u32::MAX; ROWS_MAX];
        for step in 1..steps as i32 + 1 {
            let (left, right) = ((-dx * step).max(0), (dx * step).max(0));
            let first = MARGIN.wrapping_add_signed((dy * step) as isize);
            for (starts, landings) in starts.iter_mut().zip(&self.0[first..][..ROWS_MAX]) {
                *starts &= landings << left >> right;
            }
        }
        starts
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
            // The sweep down has usually filled nearly every row.
            for i in (first..end - 1).rev() {
                if flooded.0[i] == self.0[i] {
                    continue;
                }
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
            for steps in 1..=3 {
                let path = Rows::without(&closed, geometry).clear_paths(geometry, steps);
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

    #[test]
    fn runs_match_the_rays() {
        let mut found = 0;
        for (geometry, set) in samples().step_by(7) {
            for length in 3..=4 {
                let run = |ray: &[Cell]| {
                    ray.iter().take_while(|&&on| set.contains(on)).count() + 1 >= length
                };
                let expected = set.iter().any(|cell| geometry.rays(cell).any(run));
                assert_eq!(
                    Rows::without(&!set, geometry).has_run(geometry, length),
                    expected,
                    "{set:?}"
                );
                found += usize::from(expected);
            }
        }
        assert!((500..2_000).contains(&found), "{found} samples have a run");
    }

    impl Rows {
        fn contains(&self, cell: Cell, geometry: &Geometry) -> bool {
            let (x, y) = geometry.coordinates(cell);
            let (x, y) = (x + geometry.offset(), y + geometry.offset());
            self.row(y as usize) >> x & 1 != 0
        }
    }
}
