//! Lines of markers (`docs/concepts/ringrift.md`, Lines).

use crate::rows::Rows;
use crate::state::{NO_CELL, State};
use crate::{Action, BitSet, Cell};

/// A maximal run of one player's markers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line {
    /// Axis, numbered as in [`crate::Geometry::axis_direction`].
    pub axis: u8,
    /// The lowest-numbered cell of the line.
    pub low: Cell,
    pub length: usize,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// Returns the mover's lines that are long enough to be processed, by lowest cell and then by axis.
    #[inline]
    pub(crate) fn own_lines(&self) -> impl Iterator<Item = Line> {
        let (geometry, needed) = (self.geometry, self.configuration.eligible_length());
        let markers = self.pieces.markers_of(self.mover);
        // Fast path: there is hardly ever a line.
        let has_line = markers.len() >= needed
            && Rows::without(&!*markers, geometry).has_run(geometry, needed);
        let lows = if has_line { *markers } else { BitSet::EMPTY };
        lows.into_iter().flat_map(move |low| {
            let lines = (0..geometry.axes() as u8).map(move |axis| self.line_around(axis, low));
            lines.filter(move |line| line.low == low && line.length >= needed)
        })
    }

    /// Returns the run of the mover's markers through `cell` along `axis`, assuming that `cell` has a marker.
    pub(crate) fn line_around(&self, axis: u8, cell: Cell) -> Line {
        self.line_without(axis, cell, NO_CELL)
    }

    /// Like [`Self::line_around`], but as if there were no marker on `vacated`.
    #[inline]
    pub(crate) fn line_without(&self, axis: u8, cell: Cell, vacated: Cell) -> Line {
        let markers = self.pieces.markers_of(self.mover);
        let run = |direction| {
            let ray = self.geometry.ray(cell, direction);
            let is_own = |&&cell: &&Cell| cell != vacated && markers.contains(cell);
            &ray[..ray.iter().take_while(is_own).count()]
        };
        let forward = self.geometry.axis_direction(usize::from(axis));
        let behind = run(self.geometry.opposite(forward));
        let low = *behind.last().unwrap_or(&cell);
        let length = behind.len() + 1 + run(forward).len();
        Line { axis, low, length }
    }

    /// Returns the lowest cell of each window of `line`. Only a line that is longer than needed has any.
    pub(crate) fn windows(&self, line: Line) -> impl Iterator<Item = Cell> {
        let spare = line.length.saturating_sub(self.configuration.line_length());
        let count = if spare > 0 { spare + 1 } else { 0 };
        self.geometry.cells_along(line.axis, line.low, count)
    }

    pub(crate) fn legal_lines(&self, actions: &mut Vec<Action>) {
        if self.flags.line_due {
            let stacks = self.own_stacks().iter();
            return actions.extend(stacks.map(|from| Action::PayLine { from }));
        }
        for line @ Line { axis, low, .. } in self.own_lines() {
            actions.push(Action::LineAll { axis, low });
            let windows = self.windows(line);
            actions.extend(windows.map(|low| Action::LineWindow { axis, low }));
        }
        if actions.is_empty() {
            actions.push(Action::NoLine);
        }
    }
}
