//! Uploads positions in their packed form and expands them to input planes on the device.

use burn::tensor::{Device, FloatDType, Int, Tensor};

use super::transfer::{floats, integers};
use crate::device::staging::{StagedInput, padded};
use crate::encode::{GLOBALS, PLANE_FIELDS, PLANES, PackedSquare, PlaneField, WORDS};

const PADDED_PLANES: usize = padded(PLANES);

pub struct NetInput {
    /// `[batch, side, side, PADDED_PLANES]`; squares off the board are zero.
    pub planes: Tensor<4>,
    /// `[batch, GLOBALS]`.
    pub globals: Tensor<2>,
}

pub struct PackedInput {
    /// `[batch * side * side * WORDS]`. A flat tensor is copied in one piece; the rows of any other are padded one by
    /// one.
    words: Tensor<1, Int>,
    globals: Tensor<2>,
}

/// [`PLANE_FIELDS`] on a device, with one entry per plane.
pub struct Unpacker {
    pub device: Device,
    side: usize,
    wide: FloatDType,
    words: Tensor<1, Int>,
    shifts: Tensor<4, Int>,
    masks: Tensor<4, Int>,
    /// The factors on a count and on the natural logarithm of 1 + count. One of the two is zero.
    linear: Tensor<4>,
    logarithmic: Tensor<4>,
}

impl Unpacker {
    pub fn new(side: usize, wide: FloatDType, device: &Device) -> Self {
        fn column<T: Clone + Default>(entry: impl Fn(&PlaneField) -> T) -> Vec<T> {
            let mut column: Vec<_> = PLANE_FIELDS.iter().map(entry).collect();
            column.resize(PADDED_PLANES, T::default());
            column
        }
        let shape = [1, 1, 1, PADDED_PLANES];
        let factors = |is_logarithmic: bool, factor: f32| {
            let entry = |field: &PlaneField| match field.is_logarithmic == is_logarithmic {
                true => field.scale * factor,
                false => 0.0,
            };
            floats(column(entry), shape, device)
        };
        Self {
            device: device.clone(),
            side,
            wide,
            words: integers(column(|field| field.word as i32), [PADDED_PLANES], device),
            shifts: integers(column(|field| field.shift as i32), shape, device),
            masks: integers(column(|field| field.mask as i32), shape, device),
            linear: factors(false, 1.0),
            logarithmic: factors(true, std::f32::consts::LOG2_E),
        }
    }

    /// Uploads the squares and globals of `positions`, padded with empty positions to `size`.
    pub fn upload<'a>(
        &self,
        positions: impl Iterator<Item = (&'a [PackedSquare], &'a [f32])>,
        size: usize,
    ) -> PackedInput {
        let StagedInput { words, globals } =
            StagedInput::new(positions, self.side * self.side, size);
        let words_len = words.len();
        PackedInput {
            words: integers(words, [words_len], &self.device),
            globals: floats(globals, [size, GLOBALS], &self.device),
        }
    }

    pub fn expand(&self, PackedInput { words, globals }: PackedInput) -> NetInput {
        let counts = words
            .reshape([globals.dims()[0], self.side, self.side, WORDS])
            .select(3, self.words.clone())
            .bitwise_right_shift(self.shifts.clone())
            .bitwise_and(self.masks.clone())
            .float();
        let planes =
            counts.clone() * self.linear.clone() + counts.log1p() * self.logarithmic.clone();
        NetInput {
            planes: planes.cast(self.wide),
            globals,
        }
    }
}
