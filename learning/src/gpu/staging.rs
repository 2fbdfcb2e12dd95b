//! The host's copy of a batch, which a driver uploads in one piece.

use crate::encode::{GLOBALS, PackedSquare, WORDS};

/// The inputs of a padded batch.
#[cfg_attr(
    not(feature = "burn"),
    expect(dead_code, reason = "a simulated device uploads nothing")
)]
pub(crate) struct StagedInput {
    /// `[size, area, WORDS]`.
    pub(crate) words: Vec<i32>,
    /// `[size, GLOBALS]`.
    pub(crate) globals: Vec<f32>,
}

impl StagedInput {
    /// Copies the `area` squares and the globals of each position, and adds empty positions up to `size`.
    pub(crate) fn new<'a>(
        positions: impl Iterator<Item = (&'a [PackedSquare], &'a [f32])>,
        area: usize,
        size: usize,
    ) -> Self {
        let mut words = Vec::with_capacity(size * area);
        let mut globals = Vec::with_capacity(size * GLOBALS);
        for (squares, numbers) in positions {
            words.extend(squares.iter().map(|square| square.0.map(u32::cast_signed)));
            globals.extend_from_slice(numbers);
        }
        words.resize(size * area, [0; WORDS]);
        globals.resize(size * GLOBALS, 0.0);
        let words = words.into_flattened();
        Self { words, globals }
    }
}
