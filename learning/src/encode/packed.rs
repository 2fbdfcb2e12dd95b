//! The input planes of one square in twelve bytes. Positions travel in this form, and each network expands them where it
//! computes.

use super::{BURIED, CAP_SCALED, HEIGHT_SCALED, PLANES};

/// The number of 32-bit words of a [`PackedSquare`].
pub const WORDS: usize = 3;

/// The values of all planes on one square, as the bit fields of [`PLANE_FIELDS`]. A square off the board is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PackedSquare(pub [u32; WORDS]);

/// Where a plane's count lies in a [`PackedSquare`], and how it becomes the plane's value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PlaneField {
    /// The index of the word.
    pub word: usize,
    /// The position of the lowest bit in the word.
    pub shift: u32,
    /// The largest count, which has all bits set.
    pub mask: u32,
    /// True if the value follows log2(1 + count) instead of the count.
    pub is_logarithmic: bool,
    /// The factor on the count or its logarithm.
    pub scale: f32,
}

/// The field of each plane. No field uses a word's top bit, so devices may read the words as signed.
pub const PLANE_FIELDS: [PlaneField; PLANES] = plane_fields();

const fn plane_fields() -> [PlaneField; PLANES] {
    const fn rings(word: usize, shift: u32, bits: u32, is_logarithmic: bool) -> PlaneField {
        PlaneField {
            word,
            shift,
            mask: (1 << bits) - 1,
            is_logarithmic,
            scale: 0.25,
        }
    }
    // A player has at most 96 rings, and a stack at most four times as many.
    let mut fields = [rings(1, 0, 9, true); PLANES];
    let (mut plane, mut flags) = (0, 0);
    while plane < PLANES {
        fields[plane] = match plane {
            HEIGHT_SCALED => rings(1, 0, 9, true),
            CAP_SCALED => rings(1, 9, 9, true),
            _ if BURIED <= plane && plane < BURIED + 4 => {
                rings(2, 7 * (plane - BURIED) as u32, 7, false)
            }
            _ => {
                flags += 1;
                PlaneField {
                    scale: 1.0,
                    ..rings(0, flags - 1, 1, false)
                }
            }
        };
        plane += 1;
    }
    fields
}

impl PackedSquare {
    /// Stores `count` in a plane that is zero or has that count already.
    #[inline]
    pub fn set(&mut self, plane: usize, count: u32) {
        let field = &PLANE_FIELDS[plane];
        self.0[field.word] |= count.min(field.mask) << field.shift;
    }

    /// Returns the value that the network sees in `plane`.
    #[inline]
    pub fn value(self, plane: usize) -> f32 {
        let field = &PLANE_FIELDS[plane];
        let count = (self.0[field.word] >> field.shift & field.mask) as f32;
        match field.is_logarithmic && count > 0.0 {
            true => (1.0 + count).log2() * field.scale,
            false => count * field.scale,
        }
    }
}

/// Expands `squares` to `[PLANES][squares]`.
pub fn planes_of(squares: &[PackedSquare]) -> Vec<f32> {
    let plane = |plane| squares.iter().map(move |square| square.value(plane));
    (0..PLANES).flat_map(plane).collect()
}

/// The inverse of [`planes_of`], for planes that were exported. Each value becomes the nearest count.
pub fn squares_of(planes: &[f32]) -> Vec<PackedSquare> {
    let mut squares = vec![PackedSquare::default(); planes.len() / PLANES];
    for (index, value) in planes.iter().enumerate() {
        let (plane, square) = (index / squares.len(), index % squares.len());
        let field = &PLANE_FIELDS[plane];
        let count = match field.is_logarithmic {
            true => (value / field.scale).exp2() - 1.0,
            false => value / field.scale,
        };
        squares[square].set(plane, count.round() as u32);
    }
    squares
}
