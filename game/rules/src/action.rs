//! Moves as one closed enum. It is small and `Copy` because lines and regions are identified without listing their
//! cells.

use serde::{Deserialize, Serialize};

/// A cell, numbered from 0, row by row.
pub type Cell = u16;

/// A move. Its text lists the cells of lines and regions and therefore needs the position; see [`crate::notation`].
///
/// Two different legal moves of one position are never equal, and equal moves are the same move: a line is named by
/// its axis and lowest cell, a region by the colour of the markers that wall it and its lowest cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Place `count` (1 to 3) rings on `to`.
    Place {
        to: Cell,
        count: u8,
    },
    /// Do not place although rings are in hand.
    SkipPlacement,
    /// Forced: nothing can be placed.
    NoPlacement,
    /// Take the other seat (pie rule).
    Swap,
    Move {
        from: Cell,
        to: Cell,
    },
    /// Overtaking capture, first segment of the turn.
    Capture {
        from: Cell,
        over: Cell,
        to: Cell,
    },
    /// Overtaking capture, later segment.
    ContinueCapture {
        from: Cell,
        over: Cell,
        to: Cell,
    },
    SkipCapture,
    /// Recovery slide that makes a line: collapse the run and extract a ring from the stack on `pay`.
    RecoverLineAll {
        from: Cell,
        to: Cell,
        pay: Cell,
    },
    /// Recovery slide that makes a line longer than needed: collapse a window of it, extract nothing.
    RecoverLineWindow {
        from: Cell,
        to: Cell,
        /// Axis of the window, by its number in the board's order of axes.
        axis: u8,
        /// Lowest cell of the window.
        window: Cell,
    },
    /// Recovery slide without a line: extract a ring from the stack on `pay`.
    RecoverFallback {
        from: Cell,
        to: Cell,
        pay: Cell,
    },
    /// Recovery by striking the stack on `to`; extract a ring from the stack on `pay`.
    RecoverStrike {
        /// The cell of the marker, which is removed.
        from: Cell,
        /// The stack that loses its top ring.
        to: Cell,
        pay: Cell,
    },
    SkipRecovery,
    /// Forced: nothing can move.
    NoMovement,
    /// Collapse a whole line, of exact length or longer.
    LineAll {
        axis: u8,
        low: Cell,
    },
    /// Collapse only a window of a longer line.
    LineWindow {
        axis: u8,
        low: Cell,
    },
    /// Forced: no line.
    NoLine,
    /// Pay the line price: the top ring of the stack.
    PayLine {
        from: Cell,
    },
    /// Process a region.
    Territory {
        /// The one-based seat whose markers enclose the region, or 0 for none.
        wall: u8,
        low: Cell,
    },
    /// Pay the territory price: the cap of the stack.
    PayTerritory {
        from: Cell,
    },
    /// Pay the territory price in a turn with a recovery: extract a ring.
    PayExtraction {
        from: Cell,
    },
    SkipTerritory,
    /// Forced: no region.
    NoTerritory,
    /// Forced elimination of the cap of a stack.
    Eliminate {
        from: Cell,
    },
}

impl Action {
    /// True for the forced moves that only say that nothing can be done in a phase.
    pub fn is_pass(self) -> bool {
        matches!(
            self,
            Self::NoPlacement | Self::NoMovement | Self::NoLine | Self::NoTerritory
        )
    }
}
