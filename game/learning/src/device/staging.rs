//! The host's copy of a batch, which a driver uploads in one piece, and the list of the outputs that it reads back.

use crate::encode::frame::Frame;
use crate::encode::{GLOBALS, PackedSquare, WORDS};
use crate::net::infer::PositionInput;
use crate::net::weights::{NetDims, SEATS};

/// The list of wanted outputs is padded to a multiple of this, so that one vectorised kernel serves every length.
const WANTED_ALIGNMENT: usize = 256;

/// Returns the number of channels that a device has for `channels`. The fastest kernels need rows of a multiple of 16
/// bytes.
pub(crate) const fn padded(channels: usize) -> usize {
    channels.next_multiple_of(8)
}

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
        let mut all = Vec::with_capacity(size * area);
        let mut globals = Vec::with_capacity(size * GLOBALS);
        for (squares, numbers) in positions {
            // The squares lie in another core's cache, from which wide loads fetch them faster.
            all.extend_from_slice(squares);
            globals.extend_from_slice(numbers);
        }
        all.resize(size * area, PackedSquare::default());
        globals.resize(size * GLOBALS, 0.0);
        let signed = all.into_iter().map(|square| square.0.map(u32::cast_signed));
        let words = signed.collect::<Vec<[i32; WORDS]>>().into_flattened();
        Self { words, globals }
    }
}

/// The order of a position's policy logits on a device: `[side, side, padded(action_planes)]`, then the specials.
#[derive(Clone)]
pub(crate) struct LogitPlaces {
    /// The place of each action's dense index.
    places: Vec<i32>,
    /// The number of logits, including the padding.
    length: usize,
}

impl LogitPlaces {
    pub(crate) fn new(dims: NetDims, frame: &Frame) -> Self {
        let planes = dims.action_planes;
        let of_plane = |plane| {
            let squares = frame.squares().iter();
            squares.map(move |square| usize::from(*square) * padded(planes) + plane)
        };
        let spatial = frame.area() * padded(planes);
        let places = (0..planes).flat_map(of_plane);
        let places = places.chain(spatial..spatial + dims.specials);
        Self {
            places: places.map(|place| place as i32).collect(),
            length: spatial + dims.specials,
        }
    }

    pub(crate) fn of(&self, action: u32) -> i32 {
        self.places[action as usize]
    }

    /// Lists the outputs that `batch` needs: each position's value logits, followed by those of its legal actions. On
    /// the device, the value logits follow the policy's.
    pub(crate) fn wanted(&self, batch: &[PositionInput<'_>]) -> Vec<i32> {
        let count: usize = batch.iter().map(|one| SEATS + one.actions.len()).sum();
        let length = count.next_multiple_of(WANTED_ALIGNMENT);
        let mut wanted = Vec::with_capacity(length);
        for (start, position) in (0..).step_by(self.length + SEATS).zip(batch) {
            let values = start + self.length as i32;
            wanted.extend(values..values + SEATS as i32);
            let actions = position.actions.iter();
            wanted.extend(actions.map(|action| start + self.of(*action)));
        }
        wanted.resize(length, 0);
        wanted
    }
}
