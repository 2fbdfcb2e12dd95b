//! Applies moves to the board and advances the turn's phase (`docs/concepts/ringrift.md`, The turn).

use crate::state::{NO_CELL, State};
use crate::{Action, Cell, Flags, Line, Phase, Seat};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{action} is not legal in {position}; legal: {}", legal.join(" "))]
pub struct IllegalAction {
    /// The action in `Debug` form, because an illegal action may have no notation.
    pub action: String,
    /// The canonical text of the position.
    pub position: String,
    /// The legal actions, in the notation of the records.
    pub legal: Vec<String>,
}

impl<const WORDS: usize, const CELLS: usize, const RINGS: usize> State<WORDS, CELLS, RINGS> {
    pub(crate) fn legal(&self, actions: &mut Vec<Action>) {
        actions.clear();
        match self.phase {
            Phase::Placement => self.legal_placements(actions),
            Phase::Movement => self.legal_movements(actions),
            Phase::Capture => self.legal_captures(false, actions),
            Phase::ChainCapture => self.legal_captures(true, actions),
            Phase::Lines => self.legal_lines(actions),
            Phase::Territory => self.legal_territory(actions),
            Phase::ForcedElimination => {
                let stacks = self.own_stacks().iter();
                actions.extend(stacks.map(|from| Action::Eliminate { from }));
            }
            Phase::Over => {}
        }
    }

    /// Plays `action`, which must be legal.
    pub(crate) fn apply(&mut self, action: Action) {
        if self.mover == Seat(1) {
            self.swap_open = false;
        }
        match action {
            Action::Place { to, count } => self.place(to, count),
            Action::SkipPlacement | Action::NoPlacement => self.enter(Phase::Movement),
            Action::Swap => {
                self.swapped = true;
                self.flags.acted = true;
            }
            Action::Move { from, to } => self.move_stack(from, None, to),
            Action::Capture { from, over, to } | Action::ContinueCapture { from, over, to } => {
                self.move_stack(from, Some(over), to);
            }
            Action::SkipCapture | Action::SkipRecovery | Action::NoMovement => {
                self.enter(Phase::Lines)
            }
            Action::RecoverLineAll { from, to, pay } => self.recover_line(from, to, pay),
            Action::RecoverLineWindow {
                from,
                to,
                axis,
                window,
            } => self.recover_window(from, to, axis, window),
            Action::RecoverFallback { from, to, pay } => self.recover_fallback(from, to, pay),
            Action::RecoverStrike { from, to, pay } => self.recover_strike(from, to, pay),
            Action::LineAll { axis, low } => self.process_line(self.line_around(axis, low)),
            Action::LineWindow { axis, low } => self.process_window(axis, low),
            Action::NoLine => self.complete_lines(),
            Action::PayLine { from } => {
                self.eliminate(from, 1);
                self.flags.line_due = false;
            }
            Action::Territory { wall, low } => self.process_cells(self.region_cells(wall, low)),
            Action::PayTerritory { from } => {
                self.eliminate_cap(from);
                self.territory_paid();
            }
            Action::PayExtraction { from } => {
                self.extract(from);
                self.territory_paid();
            }
            Action::SkipTerritory | Action::NoTerritory => self.leave_territory(),
            Action::Eliminate { from } => {
                self.eliminate_cap(from);
                self.end_turn();
            }
        }
    }

    #[inline]
    fn enter(&mut self, phase: Phase) {
        (self.phase, self.anchor) = (phase, NO_CELL);
    }

    fn place(&mut self, to: Cell, count: u8) {
        let mut stack = self.pieces.lift(to);
        for _ in 0..count {
            self.pieces.push_top(&mut stack, self.mover);
        }
        self.pieces.set_down(to, stack);
        self.mover_score().hand -= u16::from(count);
        self.flags.acted = true;
        (self.phase, self.anchor) = (Phase::Movement, to);
    }

    /// Plays a plain move, or a capture of the stack on `over`.
    #[inline]
    fn move_stack(&mut self, from: Cell, over: Option<Cell>, to: Cell) {
        let mut stack = self.pieces.lift(from);
        self.pieces.put_marker(from, self.mover);
        self.pass_markers(from, to);
        let mut next_phase = Phase::Capture;
        if let Some(over) = over {
            let mut target = self.pieces.lift(over);
            let captured = self.pieces.pop_top(&mut target);
            self.pieces.set_down(over, target);
            self.pieces.push_bottom(&mut stack, captured);
            next_phase = Phase::ChainCapture;
        }
        // Landing on a marker costs the top ring.
        if self.pieces.content(to).is_marker() {
            self.pieces.take_marker(to);
            self.pieces.pop_top(&mut stack);
            self.mover_score().eliminated += 1;
        }
        self.pieces.set_down(to, stack);
        self.flags.acted = true;
        if self.own_stacks().contains(to) && self.can_capture(to) {
            (self.phase, self.anchor) = (next_phase, to);
        } else {
            self.enter(Phase::Lines);
        }
    }

    /// Flips other players' markers on the way and collapses the mover's own.
    fn pass_markers(&mut self, from: Cell, to: Cell) {
        let Some((direction, distance)) = self.geometry.direction_and_distance(from, to) else {
            return;
        };
        for &cell in &self.geometry.ray(from, direction)[..distance - 1] {
            let content = self.pieces.content(cell);
            if !content.is_marker() {
                continue;
            }
            self.pieces.take_marker(cell);
            if content.owner() == self.mover {
                self.collapse_empty(cell);
            } else {
                self.pieces.put_marker(cell, self.mover);
            }
        }
    }

    pub(crate) fn recovered(&mut self) {
        self.flags.acted = true;
        self.flags.recovered = true;
        self.enter(Phase::Lines);
    }

    pub(crate) fn collapse_empty(&mut self, cell: Cell) {
        self.pieces.collapse(cell, self.mover);
        self.mover_score().territory += 1;
    }

    /// Turns a run of markers into territory of the mover.
    pub(crate) fn collapse_line(&mut self, line: Line) {
        for cell in self.geometry.cells_along(line.axis, line.low, line.length) {
            self.pieces.take_marker(cell);
            self.collapse_empty(cell);
        }
    }

    /// Collapses a whole line. Its price is due if the mover has a stack to pay with.
    fn process_line(&mut self, line: Line) {
        self.collapse_line(line);
        self.flags.acted = true;
        if self.controls_any(self.mover) {
            self.flags.line_due = true;
        } else {
            self.line_done();
        }
    }

    fn process_window(&mut self, axis: u8, low: Cell) {
        let length = self.configuration.line_length();
        self.collapse_line(Line { axis, low, length });
        self.flags.acted = true;
        self.line_done();
    }

    /// Called after a line without a price. If no line remains, ends the phase without a `NoLine` move.
    fn line_done(&mut self) {
        if self.own_lines().next().is_none() {
            self.complete_lines();
        }
    }

    fn complete_lines(&mut self) {
        let idle = !self.flags.acted && self.controls_any(self.mover);
        let phase = if idle && !self.has_processable() {
            Phase::ForcedElimination
        } else {
            Phase::Territory
        };
        self.enter(phase);
    }

    fn territory_paid(&mut self) {
        self.flags.territory_due = false;
        if !self.has_processable() {
            self.end_turn();
        }
    }

    fn leave_territory(&mut self) {
        if !self.flags.acted && self.controls_any(self.mover) {
            self.enter(Phase::ForcedElimination);
        } else {
            self.end_turn();
        }
    }

    fn eliminate_cap(&mut self, cell: Cell) {
        self.eliminate(cell, self.pieces.stack(cell).cap);
    }

    /// Removes the top `rings` of the stack on `cell`, credited to the mover.
    pub(crate) fn eliminate(&mut self, cell: Cell, rings: u16) {
        let mut stack = self.pieces.lift(cell);
        for _ in 0..rings {
            self.pieces.pop_top(&mut stack);
        }
        self.pieces.set_down(cell, stack);
        self.mover_score().eliminated += rings;
    }

    /// Looks for a victory, gives the turn to the next player and updates the last-player-standing tracker.
    fn end_turn(&mut self) {
        if let Some(outcome) = self.victory() {
            return self.finish(outcome);
        }
        self.mover = self.next_mover();
        self.flags = Flags::default();
        self.enter(Phase::Placement);
        if let Some(outcome) = self.track_turn_start() {
            self.finish(outcome);
        }
    }

    /// The next seat in turn order with any ring; the mover again if nobody else has one.
    fn next_mover(&self) -> Seat {
        let players = self.configuration.players() as u8;
        (1..players)
            .map(|step| Seat((self.mover.0 + step) % players))
            .find(|&seat| self.has_rings(seat))
            .unwrap_or(self.mover)
    }
}
