//! The zero-padded grid of the CPU kernels. Each position of a chunk is stored as its frame plus an empty border, so a
//! 3x3 window needs no edge checks.

use super::kernels::Windows;
use crate::encode::frame::Frame;

/// A frame with its border, for chunks of up to a fixed number of positions.
#[derive(Debug, Clone)]
pub(crate) struct Grid {
    pub(crate) frame: Frame,
    /// The number of grid cells per row, including the border.
    pub(crate) side: usize,
    centres: Vec<usize>,
}

impl Grid {
    pub(crate) fn new(frame: &Frame, chunk: usize) -> Self {
        let side = frame.side() + 2;
        let centres = (0..chunk).flat_map(|slot| {
            frame.squares().iter().map(move |&square| {
                let square = usize::from(square);
                let (row, column) = (square / frame.side(), square % frame.side());
                (slot * side + row + 1) * side + column + 1
            })
        });
        Self {
            frame: frame.clone(),
            side,
            centres: centres.collect(),
        }
    }

    /// Returns the number of grid cells per position, including the border.
    pub(crate) fn area(&self) -> usize {
        self.side * self.side
    }

    /// Returns the number of board cells per position.
    pub(crate) fn cells(&self) -> usize {
        self.frame.cells()
    }

    /// Returns the offset from a 3x3 window's top-left cell to its centre.
    pub(crate) fn corner(&self) -> usize {
        self.side + 1
    }

    /// Returns the windows around every board cell of the first `positions` positions.
    pub(crate) fn windows(&self, positions: usize) -> Windows<'_> {
        Windows {
            centres: &self.centres[..positions * self.cells()],
            corner: self.corner(),
            cells: self.cells(),
        }
    }

    /// Grid cells of the position in `slot`, in the order of the board's cells.
    #[inline(always)]
    pub(crate) fn of(&self, slot: usize) -> &[usize] {
        &self.centres[slot * self.cells()..][..self.cells()]
    }

    /// The taps that connect neighbours, with their offsets from the window's corner.
    pub(crate) fn taps(&self) -> Vec<(usize, usize)> {
        let offsets = (0..3).flat_map(|row| (0..3).map(move |column| row * self.side + column));
        let live = self.frame.taps().into_iter().zip(offsets).enumerate();
        live.filter(|(_, (live, _))| *live)
            .map(|(tap, (_, offset))| (tap, offset))
            .collect()
    }

    /// The single tap of a 1x1 convolution.
    pub(crate) fn centre_tap(&self) -> [(usize, usize); 1] {
        [(0, self.corner())]
    }
}
