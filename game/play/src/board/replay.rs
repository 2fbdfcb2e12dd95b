//! Plays a list of moves, with the passes between them.

use riftmesh_rules::{Action, Position, notation};
use riftmesh_search::turns::is_between_turns;

use super::view::{MoveView, PlayedMove, TakenRegion};

/// The maximum length of a list of moves, which bounds the work of one request.
pub(super) const MOVES_MAX: usize = 10_000;

/// The part of a list of moves that could be played.
#[derive(Default)]
pub(super) struct Replayed {
    pub moves: Vec<PlayedMove>,
    /// The position before each move, if they were asked for.
    pub positions: Option<Vec<String>>,
    /// The turns that have ended.
    pub turns: u32,
    /// The position at the end of the first turn.
    pub first_end: Option<Position>,
    /// The largest region of the last move's turn.
    pub region: Option<TakenRegion>,
    pub error: Option<String>,
}

impl Replayed {
    fn advance(&mut self, position: &mut Position, action: Option<Action>) -> Vec<Action> {
        advance_to_decision(position, action, |end| {
            self.turns += 1;
            self.first_end.get_or_insert_with(|| end.clone());
        })
    }

    fn note(&mut self, position: &Position, action: Action) {
        let turn = self.turns + 1;
        let is_same_turn = self.moves.last().is_some_and(|last| last.turn == turn);
        let earlier = self.region.take().filter(|_| is_same_turn);
        let regions = earlier
            .into_iter()
            .chain(TakenRegion::new(position, action));
        self.region = regions.max_by_key(|region| region.cells.len());
        let action = MoveView::new(position, action);
        self.moves.push(PlayedMove { action, turn });
        if let Some(positions) = &mut self.positions {
            positions.push(position.canonical_text());
        }
    }
}

/// Plays `moves` up to the first bad one, and the passes between and after them. Errors call the list `name`.
pub(super) fn replay(
    position: &mut Position,
    moves: &[String],
    name: &str,
    keeps_positions: bool,
) -> Result<Replayed, String> {
    if moves.len() > MOVES_MAX {
        let count = moves.len();
        return Err(format!(
            "the {name} has {count} moves; the limit is {MOVES_MAX}"
        ));
    }
    let mut replayed = Replayed {
        positions: keeps_positions.then(Vec::new),
        ..Replayed::default()
    };
    let mut legal = replayed.advance(position, None);
    for (number, text) in (1..).zip(moves) {
        match parse_move(position, &legal, text) {
            Ok(Some(action)) => {
                replayed.note(position, action);
                legal = replayed.advance(position, Some(action));
            }
            Ok(None) => {}
            Err(reason) => {
                replayed.error = Some(format!("move {number} of the {name}: {reason}"));
                break;
            }
        }
    }
    Ok(replayed)
}

/// Parses one of the `legal` moves. Returns `None` for a pass that has already been played.
fn parse_move(position: &Position, legal: &[Action], text: &str) -> Result<Option<Action>, String> {
    let action = notation::parse(position, text).map_err(|error| error.to_string())?;
    match legal.first() {
        _ if legal.contains(&action) => Ok(Some(action)),
        _ if action.is_pass() => Ok(None),
        Some(&other) => {
            let example = notation::format(position, other);
            Err(format!(
                "`{text:.80}` is not legal here; `{example}` is one move that is"
            ))
        }
        None => Err("the game is already over".to_owned()),
    }
}

/// Plays `action`, and passes until a player has something to decide. Returns the legal actions there, and shows the
/// end of each turn on the way to `on_end`.
pub(super) fn advance_to_decision(
    position: &mut Position,
    mut action: Option<Action>,
    mut on_end: impl FnMut(&Position),
) -> Vec<Action> {
    loop {
        if let Some(action) = action {
            position.apply(action);
            if is_between_turns(position) {
                on_end(position);
            }
        }
        let legal = position.legal_actions();
        match legal[..] {
            [only] if only.is_pass() => action = Some(only),
            _ => return legal,
        }
    }
}
