//! Splits each legal move into the cells that a person picks, with words for what is being asked.

use riftmesh_rules::{Action, Cell, Phase, Position};
use schemars::JsonSchema;
use serde::Serialize;

use super::view::MoveView;

/// A legal move and the way to enter it. Moves with the same picks are told apart by their words and areas.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BoardChoice {
    /// The move.
    #[serde(flatten)]
    pub action: MoveView,
    /// The cells to pick, in order.
    pub picks: Vec<CellPick>,
    /// The cells that a line or region turns into territory.
    pub area: Vec<Cell>,
}

/// One step of entering a move.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CellPick {
    /// The cell to pick.
    pub cell: Cell,
    /// The request that this pick answers.
    pub prompt: &'static str,
}

impl BoardChoice {
    /// `action` must be legal in `position`.
    pub fn new(position: &Position, action: Action) -> Self {
        let mut picks = picks(action);
        // If only one stack may act, there is no need to ask for it.
        if picks.len() > 1 && position.anchor() == Some(picks[0].cell) {
            picks.remove(0);
        }
        Self {
            action: MoveView::new(position, action),
            picks,
            area: area(position, action),
        }
    }
}

/// Returns the cells that `action` names, origin first.
pub(super) fn picks(action: Action) -> Vec<CellPick> {
    let pick = |cell, prompt| CellPick { cell, prompt };
    let stack = |cell| pick(cell, "Choose a stack to move");
    let marker = |cell| pick(cell, "Choose a marker to slide");
    let slide = |cell| pick(cell, "Choose where the marker goes");
    let extract = |cell| pick(cell, "Choose the stack that gives up your buried ring");
    match action {
        Action::Place { to, .. } => vec![pick(to, "Choose a cell for new rings")],
        Action::Move { from, to } | Action::Capture { from, to, .. } => {
            vec![stack(from), pick(to, "Choose where the stack lands")]
        }
        Action::ContinueCapture { from, to, .. } => {
            vec![stack(from), pick(to, "Choose where the next jump lands")]
        }
        Action::RecoverLineAll { from, to, pay }
        | Action::RecoverFallback { from, to, pay }
        | Action::RecoverStrike { from, to, pay } => vec![marker(from), slide(to), extract(pay)],
        Action::RecoverLineWindow { from, to, .. } => vec![marker(from), slide(to)],
        Action::LineAll { low, .. } | Action::LineWindow { low, .. } => {
            vec![pick(low, "Choose the first cell of your line")]
        }
        Action::Territory { low, .. } => vec![pick(low, "Choose a region to take")],
        Action::PayLine { from } => vec![pick(from, "Choose the stack that gives up a ring")],
        Action::PayTerritory { from } | Action::Eliminate { from } => {
            vec![pick(from, "Choose the stack that gives up its cap")]
        }
        Action::PayExtraction { from } => vec![extract(from)],
        Action::SkipPlacement
        | Action::NoPlacement
        | Action::Swap
        | Action::SkipCapture
        | Action::SkipRecovery
        | Action::NoMovement
        | Action::NoLine
        | Action::SkipTerritory
        | Action::NoTerritory => Vec::new(),
    }
}

/// Plays a line or region on a copy, so that the area includes the border that collapses with it.
pub(super) fn area(position: &Position, action: Action) -> Vec<Cell> {
    let collapses = matches!(
        action,
        Action::LineAll { .. }
            | Action::LineWindow { .. }
            | Action::Territory { .. }
            | Action::RecoverLineAll { .. }
            | Action::RecoverLineWindow { .. }
    );
    let Some(seat) = position.to_move().filter(|_| collapses) else {
        return Vec::new();
    };
    let mut after = position.clone();
    after.apply(action);
    let gained = after.territory_of(seat) - position.territory_of(seat);
    gained.iter().collect()
}

/// Explains the pending decision to somebody who does not know the rules.
pub(super) fn explain(position: &Position) -> &'static str {
    let flags = position.flags();
    let has_stack = position
        .to_move()
        .is_some_and(|seat| !position.stacks_of(seat).is_empty());
    match position.phase() {
        Phase::Placement => {
            "Put one to three rings on an empty cell, or one on top of any stack to make it yours. \
             That stack must then move."
        }
        Phase::Movement if has_stack => {
            "A stack moves in a straight line, at least as many cells as it has rings, and leaves a marker behind. \
             If it jumps over a stack, it captures the top ring."
        }
        Phase::Movement => {
            "You control no stack, but you may recover: slide a marker to a neighbouring cell, \
             and pay with one of your buried rings."
        }
        Phase::Capture => {
            "The stack that moved may now jump over another stack and capture its top ring."
        }
        Phase::ChainCapture => "A stack that has captured must keep jumping for as long as it can.",
        Phase::Lines if flags.line_due => {
            "The line costs the top ring of one of your stacks. That ring counts towards your victory."
        }
        Phase::Lines => {
            "Your markers form a line, which collapses into your territory. \
             A whole line costs one ring; part of a longer line is free."
        }
        Phase::Territory if flags.territory_due && flags.recovered => {
            "After a recovery, a region costs one of your buried rings. That ring counts towards your victory."
        }
        Phase::Territory if flags.territory_due => {
            "The region costs the cap of one of your stacks: all your rings at its top. \
             They count towards your victory."
        }
        Phase::Territory => {
            "You may take a region in which some player has no stack. The shaded cells become your territory \
             and the rings there count for you. You then pay from a stack outside."
        }
        Phase::ForcedElimination => {
            "Your turn changed nothing, so one of your stacks loses its cap: all your rings at its top. \
             They count towards your victory."
        }
        Phase::Over => "The game is over.",
    }
}
