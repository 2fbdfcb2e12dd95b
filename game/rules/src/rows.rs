//! A set of cells as rows of bits, so that properties of a cell and its neighbours are computed for a whole row at a
//! time.

use crate::cells::BitSet;
use crate::{Cell, Geometry};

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

    #[inline]
    pub(crate) fn contains(&self, cell: Cell, geometry: &Geometry) -> bool {
        let (row, column) = place(cell, geometry);
        self.0[row] >> column & 1 != 0
    }

    #[inline]
    pub(crate) fn remove(&mut self, cell: Cell, geometry: &Geometry) {
        let (row, column) = place(cell, geometry);
        self.0[row] &= !(1 << column);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().fold(0, |all, columns| all | columns) == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|row| row.count_ones()).sum::<u32>() as usize
    }

    #[inline]
    pub(crate) fn minus(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] & !other.0[i]))
    }

    #[inline]
    pub(crate) fn and(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] & other.0[i]))
    }

    /// Calls `combine` for each row with the squares whose neighbour is in this set, for the eight directions from east
    /// over south-east to north-east.
    #[inline]
    fn around(&self, geometry: &Geometry, combine: impl Fn([u32; 8]) -> u32) -> Self {
        let mut result = Self::EMPTY;
        for i in MARGIN..MARGIN + geometry.size().next_multiple_of(4) {
            let (above, here, below) = (self.0[i - 1], self.0[i], self.0[i + 1]);
            result.0[i] = combine([
                here >> 1,
                below >> 1,
                below,
                below << 1,
                here << 1,
                above << 1,
                above,
                above >> 1,
            ]);
        }
        result
    }

    /// Returns the squares that have at least `COUNT`, 1 or 2, of their neighbours for regions in this set. They may
    /// lie off the board.
    #[inline]
    pub(crate) fn beside<const COUNT: usize>(&self, geometry: &Geometry) -> Self {
        if geometry.board().is_hex() {
            self.around(geometry, |[e, _, s, sw, w, _, n, ne]| {
                at_least::<COUNT>(&[e, s, sw, w, n, ne])
            })
        } else {
            self.around(geometry, |[e, _, s, _, w, _, n, _]| {
                at_least::<COUNT>(&[e, s, w, n])
            })
        }
    }

    /// Returns the cells of this set whose neighbours in it do not hang together around them. Removing any other cell
    /// cuts nothing off.
    #[inline]
    pub(crate) fn narrows(&self, geometry: &Geometry) -> Self {
        // Each arc of neighbours has one end.
        self.and(&if geometry.board().is_hex() {
            self.around(geometry, |[e, _, s, sw, w, _, n, ne]| {
                at_least::<2>(&[e & !s, s & !sw, sw & !w, w & !n, n & !ne, ne & !e])
            })
        } else {
            self.around(geometry, |[e, se, s, sw, w, nw, n, ne]| {
                at_least::<2>(&[e & !(se & s), s & !(sw & w), w & !(nw & n), n & !(ne & e)])
            })
        })
    }

    /// True if the set is connected under territory adjacency (six neighbours on hexagons, four on squares).
    pub(crate) fn is_connected(&self, geometry: &Geometry) -> bool {
        self.first_part(geometry).0 == self.0
    }

    pub(crate) fn largest_part(&self, geometry: &Geometry) -> Self {
        let mut largest = self.first_part(geometry);
        let mut rest = self.minus(&largest);
        while !rest.is_empty() && rest.len() > largest.len() {
            let part = rest.first_part(geometry);
            rest = rest.minus(&part);
            largest = std::cmp::max_by_key(part, largest, Self::len);
        }
        largest
    }

    /// Returns the cells that are connected to the first one.
    ///
    /// Flood-fills by sweeping down and up until the set is covered or a round adds nothing. One round is enough unless
    /// a path winds.
    #[inline]
    fn first_part(&self, geometry: &Geometry) -> Self {
        let hex = u32::from(geometry.board().is_hex());
        let end = MARGIN + geometry.size();
        let mut flooded = Self::EMPTY;
        let Some(first) = self.0.iter().position(|&columns| columns != 0) else {
            return flooded;
        };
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
            if added == 0 || flooded.0 == self.0 {
                return flooded;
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

/// Returns the bits that are set in at least `COUNT`, 1 or 2, of the `masks`.
#[inline]
fn at_least<const COUNT: usize>(masks: &[u32]) -> u32 {
    let add = |[one, two]: [u32; 2], mask: &u32| [one | mask, two | one & mask];
    masks.iter().fold([0; 2], add)[COUNT - 1]
}

/// Returns the index of the row of `cell`, and its column.
#[inline]
fn place(cell: Cell, geometry: &Geometry) -> (usize, u32) {
    let ((x, y), offset) = (geometry.coordinates(cell), geometry.offset());
    (MARGIN + (y + offset) as usize, (x + offset) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Board;
    use crate::cells::CellSet;
    use crate::hash::mix;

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

    #[test]
    fn only_a_narrow_cuts_something_off() {
        let mut counts = [0; 2];
        for (geometry, closed) in samples().step_by(20) {
            let part = Rows::without(&closed, geometry).largest_part(geometry);
            let narrows = part.narrows(geometry);
            for cell in (0..geometry.cells() as Cell).filter(|it| part.contains(*it, geometry)) {
                let (mut rest, is_narrow) = (part, narrows.contains(cell, geometry));
                rest.remove(cell, geometry);
                assert!(is_narrow || rest.is_connected(geometry), "{cell}");
                counts[usize::from(!is_narrow)] += 1;
            }
        }
        assert!(counts[1] > counts[0] && counts[0] > 1_000, "{counts:?}");
    }
}
