//! A set of cells as rows of bits, so that properties of a cell and its neighbours are computed for many cells at a
//! time.

use std::array::from_fn;

use crate::{BitSet, Cell, Geometry};

/// Each word holds whole rows, with one bit for each column of the board. A small board fits into one word.
///
/// Every row ends in a bit that is no cell, so neither a shift by one column nor a carry reaches the next row's cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rows<const WORDS: usize>([u128; WORDS]);

impl<const WORDS: usize> Rows<WORDS> {
    const EMPTY: Self = Self([0; WORDS]);
    /// The bits from one row to the next.
    const STRIDE: usize = if WORDS == 1 { 10 } else { 32 };

    /// The cells of the board that are not in `set`.
    #[inline]
    pub(crate) fn without(set: &BitSet<WORDS>, geometry: &Geometry) -> Self {
        let mut rows = Self::EMPTY;
        for (number, row) in geometry.rows().iter().enumerate() {
            let columns = !set.bits(row.start, row.length) & (u32::MAX >> (32 - row.length));
            let (word, bit) = Self::place(number, row.column);
            rows.0[word] |= u128::from(columns) << bit;
        }
        rows
    }

    /// Returns the word and the bit of a square.
    #[inline]
    fn place(row: usize, column: usize) -> (usize, usize) {
        let bit = row * Self::STRIDE + column;
        (bit / 128 % WORDS, bit % 128)
    }

    #[inline]
    fn place_of(cell: Cell, geometry: &Geometry) -> (usize, usize) {
        let ((x, y), offset) = (geometry.coordinates(cell), geometry.offset());
        Self::place((y + offset) as usize, (x + offset) as usize)
    }

    /// Row `number`, counted from the top of the board.
    #[inline]
    pub(crate) fn row(&self, number: usize) -> u32 {
        let (word, bit) = Self::place(number, 0);
        (self.0[word] >> bit) as u32 & (u32::MAX >> (32 - Self::STRIDE))
    }

    /// Returns the squares of one word whose neighbour to the north is in this set.
    #[inline]
    fn north(&self, word: usize) -> u128 {
        let before = word.checked_sub(1).map_or(0, |word| self.0[word]);
        self.0[word] << Self::STRIDE | before >> (128 - Self::STRIDE)
    }

    /// Returns the squares of one word whose neighbour to the south is in this set.
    #[inline]
    fn south(&self, word: usize) -> u128 {
        let after = self.0.get(word + 1).unwrap_or(&0);
        self.0[word] >> Self::STRIDE | after << (128 - Self::STRIDE)
    }

    /// Returns the squares from which a straight path of `steps` steps leads through cells of this set.
    pub(crate) fn clear_paths(&self, geometry: &Geometry, steps: usize) -> Self {
        (0..geometry.directions()).fold(Self::EMPTY, |starts, direction| {
            starts.or(&self.paths_along(geometry.step(direction), steps))
        })
    }

    /// True if the set has `length` cells in a straight line.
    pub(crate) fn has_run(&self, geometry: &Geometry, length: usize) -> bool {
        (0..geometry.axes()).any(|axis| {
            let step = geometry.step(geometry.axis_direction(axis));
            !self.and(&self.paths_along(step, length - 1)).is_empty()
        })
    }

    /// Returns the squares from which `steps` steps of `(dx, dy)` all land in this set.
    #[inline]
    fn paths_along(&self, (dx, dy): (i32, i32), steps: usize) -> Self {
        let mut starts = *self;
        for _ in 0..steps {
            let landings = self.and(&starts);
            let rows = match dy {
                0 => landings.0,
                1 => from_fn(|word| landings.south(word)),
                _ => from_fn(|word| landings.north(word)),
            };
            starts.0 = match dx {
                0 => rows,
                1 => rows.map(|bits| bits >> 1),
                _ => rows.map(|bits| bits << 1),
            };
        }
        starts
    }

    #[inline]
    pub(crate) fn contains(&self, cell: Cell, geometry: &Geometry) -> bool {
        let (word, bit) = Self::place_of(cell, geometry);
        self.0[word] >> bit & 1 != 0
    }

    #[inline]
    pub(crate) fn remove(&mut self, cell: Cell, geometry: &Geometry) {
        let (word, bit) = Self::place_of(cell, geometry);
        self.0[word] &= !(1 << bit);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().fold(0, |all, bits| all | bits) == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|bits| bits.count_ones() as usize).sum()
    }

    #[inline]
    pub(crate) fn minus(&self, other: &Self) -> Self {
        Self(from_fn(|word| self.0[word] & !other.0[word]))
    }

    #[inline]
    pub(crate) fn and(&self, other: &Self) -> Self {
        Self(from_fn(|word| self.0[word] & other.0[word]))
    }

    #[inline]
    pub(crate) fn or(&self, other: &Self) -> Self {
        Self(from_fn(|word| self.0[word] | other.0[word]))
    }

    /// Calls `combine` for each word with the squares whose neighbour is in this set, for the eight directions from
    /// east over south-east to north-east.
    #[inline]
    fn around(&self, combine: impl Fn([u128; 8]) -> u128) -> Self {
        Self(from_fn(|word| {
            let (n, here, s) = (self.north(word), self.0[word], self.south(word));
            combine([here >> 1, s >> 1, s, s << 1, here << 1, n << 1, n, n >> 1])
        }))
    }

    /// Returns the squares that have at least `COUNT` of their neighbours for regions in this set. They may lie off the
    /// board.
    #[inline]
    pub(crate) fn beside<const COUNT: usize>(&self, geometry: &Geometry) -> Self {
        if geometry.board().is_hex() {
            self.around(|[e, _, s, sw, w, _, n, ne]| at_least::<COUNT>(&[e, s, sw, w, n, ne]))
        } else {
            self.around(|[e, _, s, _, w, _, n, _]| at_least::<COUNT>(&[e, s, w, n]))
        }
    }

    /// Returns the cells of this set whose neighbours in it do not hang together around them. Removing any other cell
    /// cuts nothing off.
    #[inline]
    pub(crate) fn narrows(&self, geometry: &Geometry) -> Self {
        // Each arc of neighbours has one end.
        self.and(&if geometry.board().is_hex() {
            self.around(|[e, _, s, sw, w, _, n, ne]| {
                at_least::<2>(&[e & !s, s & !sw, sw & !w, w & !n, n & !ne, ne & !e])
            })
        } else {
            self.around(|[e, se, s, sw, w, nw, n, ne]| {
                at_least::<2>(&[e & !(se & s), s & !(sw & w), w & !(nw & n), n & !(ne & e)])
            })
        })
    }

    /// True if the set is connected under territory adjacency (six neighbours on hexagons, four on squares).
    pub(crate) fn is_connected(&self, geometry: &Geometry) -> bool {
        self.first_part(geometry) == *self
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
    /// Floods the words downwards and upwards until a round adds nothing. One round is enough unless a path winds.
    #[inline]
    fn first_part(&self, geometry: &Geometry) -> Self {
        let hex = if geometry.board().is_hex() { !0 } else { 0 };
        let mut flooded = Self::EMPTY;
        let Some(first) = self.0.iter().position(|&bits| bits != 0) else {
            return flooded;
        };
        flooded.0[first] = self.0[first] & self.0[first].wrapping_neg();
        loop {
            let before = flooded;
            for word in (0..WORDS).chain((0..WORDS - 1).rev()) {
                flooded.flood(word, self.0[word], hex);
            }
            if WORDS == 1 || flooded == *self || flooded == before {
                return flooded;
            }
        }
    }

    /// Adds all `open` cells of one word that the set reaches. `hex` is all ones if diagonals connect.
    #[inline]
    fn flood(&mut self, word: usize, open: u128, hex: u128) {
        while self.0[word] != open {
            let (n, here, s) = (self.north(word), self.0[word], self.south(word));
            let seeds = (here | here >> 1 | n | s | (n >> 1 | s << 1) & hex) & open;
            // The addition carries from the lowest seed of a run to the run's end, flipping the bits in between.
            self.0[word] = (open ^ (open + seeds)) & open | seeds;
            if self.0[word] == here {
                break;
            }
        }
    }
}

/// Returns the bits that are set in at least `COUNT` of the `masks`.
#[inline]
fn at_least<const COUNT: usize>(masks: &[u128]) -> u128 {
    let add = |reached: [u128; COUNT], mask: &u128| {
        let with_one_fewer = |at: usize| at.checked_sub(1).map_or(!0, |fewer| reached[fewer]);
        from_fn(|at| reached[at] | with_one_fewer(at) & mask)
    };
    masks.iter().fold([0; COUNT], add)[COUNT - 1]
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
        let open = CellSet::from_iter(0..geometry.cells() as Cell) - *closed;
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

    #[test]
    fn a_small_board_gives_the_same_answers_in_one_word() {
        for (geometry, closed) in samples().filter(|(geometry, _)| geometry.cells() <= 64) {
            fn answers<const WORDS: usize>(rows: Rows<WORDS>, geometry: &Geometry) -> Vec<bool> {
                let part = rows.largest_part(geometry);
                let sets = [
                    part,
                    part.narrows(geometry),
                    part.beside::<2>(geometry),
                    rows.clear_paths(geometry, 3),
                ];
                let cells = 0..geometry.cells() as Cell;
                let members = cells.flat_map(|cell| sets.map(|set| set.contains(cell, geometry)));
                members.chain([rows.has_run(geometry, 4)]).collect()
            }
            let small: BitSet<1> = closed.iter().collect();
            assert_eq!(
                answers(Rows::without(&small, geometry), geometry),
                answers(Rows::without(&closed, geometry), geometry),
                "{closed:?}"
            );
        }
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
                let has_run = Rows::without(&!set, geometry).has_run(geometry, length);
                assert_eq!(has_run, expected, "{set:?}");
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
