//! The input planes of one square in twelve bytes. Positions travel in this form, and each network expands them where
//! it computes.

use std::ops::BitOrAssign;

use super::{BURIED, CAP_SCALED, HEIGHT_SCALED, PLANES};

pub const WORDS: usize = 3;

/// The values of all planes on one square, as the bit fields of [`PLANE_FIELDS`]. A square off the board is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PackedSquare(pub [u32; WORDS]);

/// The bit field that holds a plane's count in a [`PackedSquare`], and the rule that turns the count into the plane's
/// value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PlaneField {
    pub word: usize,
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

/// The plane of each bit of the first word, which holds all planes that are 0 or 1.
const FLAG_PLANES: [usize; 32] = {
    let (mut planes, mut plane) = ([0; 32], 0);
    while plane < PLANES {
        if PLANE_FIELDS[plane].word == 0 {
            planes[PLANE_FIELDS[plane].shift as usize] = plane;
        }
        plane += 1;
    }
    planes
};

impl BitOrAssign for PackedSquare {
    #[inline]
    fn bitor_assign(&mut self, other: Self) {
        self.0 = std::array::from_fn(|word| self.0[word] | other.0[word]);
    }
}

impl PackedSquare {
    /// Returns a square with a count of 1 in `plane` and nothing else.
    #[inline]
    pub fn flag(plane: usize) -> Self {
        let mut square = Self::default();
        square.set(plane, 1);
        square
    }

    /// Stores `count` in a plane that is zero or has that count already.
    #[inline]
    pub fn set(&mut self, plane: usize, count: u32) {
        let field = &PLANE_FIELDS[plane];
        let bits = count.min(field.mask) << field.shift;
        // Indexing by `field.word` would keep the square out of registers.
        *self |= Self(std::array::from_fn(|word| {
            if word == field.word { bits } else { 0 }
        }));
    }

    #[inline]
    pub fn value(self, plane: usize) -> f32 {
        let field = &PLANE_FIELDS[plane];
        let count = (self.0[field.word] >> field.shift & field.mask) as f32;
        match field.is_logarithmic && count > 0.0 {
            true => (1.0 + count).log2() * field.scale,
            false => count * field.scale,
        }
    }

    /// Returns the square with the opposite in a plane that is 0 or 1.
    #[inline]
    pub(crate) fn toggled(mut self, plane: usize) -> Self {
        self.0[0] ^= Self::flag(plane).0[0];
        self
    }

    /// Calls `visit` with each plane that is not zero, and its value.
    #[inline(always)]
    pub(crate) fn for_each_value(self, mut visit: impl FnMut(usize, f32)) {
        let [mut flags, heights, buried] = self.0;
        while flags != 0 {
            visit(FLAG_PLANES[flags.trailing_zeros() as usize], 1.0);
            flags &= flags - 1;
        }
        if heights | buried != 0 {
            for plane in [
                HEIGHT_SCALED,
                CAP_SCALED,
                BURIED,
                BURIED + 1,
                BURIED + 2,
                BURIED + 3,
            ] {
                let value = self.value(plane);
                if value != 0.0 {
                    visit(plane, value);
                }
            }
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

#[cfg(test)]
mod tests {
    use riftmesh_rules::{Board, PLAYERS_MAX};

    use super::*;

    /// The value of a count in a plane, as the table in the parent module gives it.
    fn documented(plane: usize, count: u32) -> f32 {
        match plane {
            18 | 23 => (1.0 + count as f32).log2() / 4.0,
            24..=27 => count as f32 / 4.0,
            _ => count as f32,
        }
    }

    fn expanded(square: PackedSquare) -> [f32; PLANES] {
        let mut values = [0.0; PLANES];
        square.for_each_value(|plane, value| values[plane] = value);
        values
    }

    #[test]
    fn fields_do_not_overlap_or_use_the_top_bit() {
        let mut used = [1u64 << 31; WORDS];
        for field in PLANE_FIELDS {
            let bits = u64::from(field.mask) << field.shift;
            assert!(used[field.word] & bits == 0 && bits >> 32 == 0, "{field:?}");
            used[field.word] |= bits;
        }
    }

    #[test]
    fn every_count_has_its_documented_value() {
        for (plane, field) in PLANE_FIELDS.iter().enumerate() {
            for count in 0..=field.mask {
                let mut square = PackedSquare::default();
                square.set(plane, count);
                let mut expected = [0.0; PLANES];
                expected[plane] = documented(plane, count);
                assert_eq!(planes_of(&[square]), expected, "{count} in {plane}");
                assert_eq!(expanded(square), expected, "{count} in {plane}");
                assert_eq!(squares_of(&expected), [square], "{count} in {plane}");
            }
        }
    }

    #[test]
    fn largest_counts_fit_together() {
        let rings = Board::ALL.map(Board::rings_per_player);
        let rings = rings.into_iter().max().unwrap();
        let counts: [u32; PLANES] = std::array::from_fn(|plane| match plane {
            HEIGHT_SCALED => (rings * PLAYERS_MAX) as u32,
            CAP_SCALED => rings as u32,
            _ if (BURIED..BURIED + PLAYERS_MAX).contains(&plane) => rings as u32,
            _ => 1,
        });
        let mut square = PackedSquare::default();
        for (plane, count) in counts.into_iter().enumerate() {
            square.set(plane, count);
        }
        let expected = std::array::from_fn(|plane| documented(plane, counts[plane]));
        assert_eq!(expanded(square), expected);
    }
}
