//! The input of 8-bit convolutions, in the form of Winograd's F(2, 3).
//!
//! Two neighbouring cells of a row read the inputs `a b c d` through the weights `u v w`. That takes six products, but
//! four terms are enough. The left cell gets `first + second + third`, and the right one `second - third + fourth`.
//!
//! | Term | Input | Weight |
//! |---|---|---|
//! | first | `a - c` | `u` |
//! | second | `b + c` | `(u + v + w) / 2` |
//! | third | `c - b` | `(u - v + w) / 2` |
//! | fourth | `b - d` | `-w` |

use std::ops::Range;

use aligned_vec::AVec;

use crate::net::channels::{GROUP, Group, larger, zeros};
use crate::net::grid::Grid;

/// The largest rounded input. A term's input then has seven bits, which instructions may take as signed or not.
pub(super) const INPUT_MAX: u8 = 63;
/// Smaller maxima are raised to this, so that a scale stays finite.
pub(super) const MAXIMUM_MIN: f32 = 1e-20;
/// Adding 2^23 leaves a small number, rounded, in the low bits. Unlike a saturating cast, this vectorises.
const ROUNDER: f32 = 8_388_608.0;

/// One rounded [`Group`].
pub(super) type Bytes = [u8; GROUP];

/// The ways to combine a cell's input with one further right. Each fills one grid of [`PairedInput::combined`].
#[derive(Clone, Copy)]
pub(super) enum Combination {
    /// Like `a - c`.
    Fall,
    /// Like `b + c`.
    Sum,
    /// Like `c - b`.
    Rise,
}

const COMBINATIONS: usize = 3;

impl Combination {
    /// Returns what is added, so that a difference is not negative.
    pub(super) fn shift(self) -> u8 {
        match self {
            Self::Fall | Self::Rise => INPUT_MAX,
            Self::Sum => 0,
        }
    }
}

/// A row of the table above.
pub(super) struct Term {
    pub combination: Combination,
    /// 0 if the combination begins at `a`, and 1 at `b`.
    pub column: usize,
    /// The shares of `u`, `v` and `w`.
    pub shares: [f32; 3],
}

impl Term {
    const fn new(combination: Combination, column: usize, shares: [f32; 3]) -> Self {
        Self {
            combination,
            column,
            shares,
        }
    }
}

pub(super) const TERMS: [Term; 4] = [
    Term::new(Combination::Fall, 0, [1.0, 0.0, 0.0]),
    Term::new(Combination::Sum, 1, [0.5, 0.5, 0.5]),
    Term::new(Combination::Rise, 1, [0.5, -0.5, 0.5]),
    Term::new(Combination::Fall, 1, [0.0, 0.0, -1.0]),
];

/// Two neighbouring cells of a row.
#[derive(Clone, Copy)]
pub(super) struct CellPair {
    /// The grid cell on the left.
    pub left: usize,
    /// False at the end of a row of odd length.
    pub has_right: bool,
}

pub(crate) struct PairedInput {
    groups: usize,
    /// The places of each row of the board in an input.
    rows: Vec<Range<usize>>,
    pub(super) pairs: Vec<CellPair>,
    /// `[cell of the padded grid][group]`, and zero off the board.
    rounded: AVec<Bytes>,
    /// `[combination][cell of the padded grid][group]`.
    pub(super) combined: AVec<Bytes>,
}

impl PairedInput {
    pub(crate) fn new(grid: &Grid, groups: usize) -> Self {
        let rows = grid.of(0).chunk_by(|cell, next| cell + 1 == *next);
        let pair = |cells: &[usize]| CellPair {
            left: cells[0],
            has_right: cells.len() == 2,
        };
        Self {
            groups,
            rows: (rows.clone())
                .map(|row| row[0] * groups..(row[0] + row.len()) * groups)
                .collect(),
            pairs: rows.flat_map(|row| row.chunks(2)).map(pair).collect(),
            // The last cell also has two cells to its right.
            rounded: zeros((grid.area() + 2) * groups),
            combined: zeros(COMBINATIONS * grid.area() * groups),
        }
    }

    /// Rounds and combines `input`, and returns the worth of one unit.
    #[inline(always)]
    pub(super) fn fill(&mut self, input: &[Group]) -> f32 {
        let largest = larger(MAXIMUM_MIN, self.maximum(input));
        let scale = f32::from(INPUT_MAX) / largest;
        // The loops are flat, because the compiler would gather from several groups at once.
        for row in &self.rows {
            let bytes = self.rounded[row.clone()].as_flattened_mut();
            for (byte, value) in bytes.iter_mut().zip(input[row.clone()].as_flattened()) {
                *byte = (value * scale + ROUNDER).to_bits() as u8;
            }
        }
        self.combine(Combination::Fall, 2, u8::wrapping_sub);
        self.combine(Combination::Sum, 1, u8::wrapping_add);
        self.combine(Combination::Rise, 1, |own, next| next.wrapping_sub(own));
        largest / f32::from(INPUT_MAX)
    }

    /// Compares the bits as integers, which vectorises. For numbers that are not negative, that gives the same order.
    #[inline(always)]
    fn maximum(&self, input: &[Group]) -> f32 {
        let (first, last) = (&self.rows[0], &self.rows[self.rows.len() - 1]);
        let values = input[first.start..last.end].as_flattened();
        let bits = values.iter().map(|value| value.to_bits() as i32);
        f32::from_bits(bits.fold(0, i32::max) as u32)
    }

    #[inline(always)]
    fn combine(&mut self, way: Combination, distance: usize, combine: impl Fn(u8, u8) -> u8) {
        let size = self.combined.len() / COMBINATIONS;
        let places = self.combined[way as usize * size..][..size].as_flattened_mut();
        let own = self.rounded.as_flattened();
        let others = self.rounded[distance * self.groups..].as_flattened();
        for ((place, own), other) in places.iter_mut().zip(own).zip(others) {
            *place = combine(*own, *other).wrapping_add(way.shift());
        }
    }
}
