//! Recovery slides (`docs/concepts/ringrift.md`, Recovery): a player without stacks moves a marker and pays with a
//! buried ring.

use crate::state::State;
use crate::{Action, Cell, Line};

/// The runs of own markers a slide would make.
#[derive(Debug, Clone, Copy)]
struct SlideRuns {
    /// The longest run. Ties go to the first axis.
    best: Line,
    /// The first run, in axis order, that reaches the detection base. The reference engine collapses this run.
    first: Option<Line>,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    /// The runs through `to` after the mover's marker on `from` slid there.
    fn slide_runs(&self, from: Cell, to: Cell) -> SlideRuns {
        let base = self.configuration.board().detection_base();
        let mut best = self.line_without(0, to, from);
        let mut first = (best.length >= base).then_some(best);
        for axis in 1..self.geometry.axes() as u8 {
            let line = self.line_without(axis, to, from);
            best = std::cmp::max_by_key(line, best, |line| line.length);
            first = first.or((line.length >= base).then_some(line));
        }
        SlideRuns { best, first }
    }

    /// The mover's slides to cells that are neither collapsed nor marked.
    fn slides(&self) -> impl Iterator<Item = (Cell, Cell)> {
        let closed = self.pieces.all_collapsed() | self.pieces.all_markers();
        let steps = move |from| (self.geometry.adjacent(from).iter()).map(move |&to| (from, to));
        let slides = self.pieces.markers_of(self.mover).iter().flat_map(steps);
        slides.filter(move |&(_, to)| !closed.contains(to))
    }

    /// Appends the line slides. Fallback slides and strikes are legal only if no slide forms a line, even a line slide
    /// that is itself not allowed.
    pub(crate) fn legal_recoveries(&self, actions: &mut Vec<Action>) {
        let length = self.configuration.line_length();
        let payers = self.pieces.buried_of(self.mover);
        let mut line_exists = false;
        for (from, to) in self.slides() {
            if self.pieces.content(to).is_stack() {
                continue;
            }
            let SlideRuns { best, first } = self.slide_runs(from, to);
            line_exists |= best.length >= length;
            if first.is_none_or(|first| first.length < length) {
                continue;
            }
            let whole = |pay| Action::RecoverLineAll { from, to, pay };
            actions.extend(payers.iter().map(whole));
            let axis = best.axis;
            for window in self.windows(best) {
                let mut cells = self.geometry.cells_along(axis, window, length);
                if cells.any(|cell| cell == to) {
                    actions.push(Action::RecoverLineWindow {
                        from,
                        to,
                        axis,
                        window,
                    });
                }
            }
        }
        if line_exists {
            return;
        }
        for (from, to) in self.slides() {
            actions.extend(payers.iter().map(|pay| {
                if self.pieces.content(to).is_stack() {
                    Action::RecoverStrike { from, to, pay }
                } else {
                    Action::RecoverFallback { from, to, pay }
                }
            }));
        }
    }

    /// Slides, collapses the completed run and extracts the price.
    pub(crate) fn recover_line(&mut self, from: Cell, to: Cell, pay: Cell) {
        let runs = self.slide_runs(from, to);
        self.slide(from, to);
        self.collapse_line(runs.first.unwrap_or(runs.best));
        self.extract(pay);
        self.recovered();
    }

    /// Slides and collapses a window of the longest run, without a price. If [`SlideRuns::first`] has exactly the line
    /// length, collapses that run instead, as the reference engine does.
    pub(crate) fn recover_window(&mut self, from: Cell, to: Cell, axis: u8, low: Cell) {
        let runs = self.slide_runs(from, to);
        self.slide(from, to);
        let length = self.configuration.line_length();
        let exact = runs.first.filter(|first| first.length == length);
        self.collapse_line(exact.unwrap_or(Line { axis, low, length }));
        self.recovered();
    }

    pub(crate) fn recover_fallback(&mut self, from: Cell, to: Cell, pay: Cell) {
        self.slide(from, to);
        self.extract(pay);
        self.recovered();
    }

    pub(crate) fn recover_strike(&mut self, from: Cell, to: Cell, pay: Cell) {
        self.pieces.take_marker(from);
        self.eliminate(to, 1);
        self.extract(pay);
        self.recovered();
    }

    fn slide(&mut self, from: Cell, to: Cell) {
        self.pieces.take_marker(from);
        self.pieces.put_marker(to, self.mover);
    }

    /// Removes the mover's lowest ring from the stack on `cell`, and credits it.
    pub(crate) fn extract(&mut self, cell: Cell) {
        let mut stack = self.pieces.lift(cell);
        let extracted = self.pieces.extract(&mut stack, self.mover);
        self.pieces.set_down(cell, stack);
        self.mover_score().eliminated += u16::from(extracted);
    }
}
