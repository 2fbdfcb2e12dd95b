//! `POST /v1/board`: replays a game and describes it for drawing, so that the page at `/play` needs no rules.

mod choices;
#[cfg(test)]
mod tests;
mod view;

use riftmesh_rules::{Action, Configuration, Position, RuleOptions, notation};
use schemars::JsonSchema;
use serde::Deserialize;

pub use self::view::BoardView;
use self::view::MoveView;

/// The maximum length of a list of moves, which bounds the work of one request.
const MOVES_MAX: usize = 10_000;

/// A game from its start. Moves that only say that nothing can be done, such as `nl`, may be left out.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BoardRequest {
    /// The board and number of players, such as `hex8_2p`.
    configuration: String,
    /// The moves so far.
    #[serde(default)]
    moves: Vec<String>,
    /// A continuation to put into words without playing it.
    #[serde(default)]
    line: Vec<String>,
}

/// Replays the game and describes its last position.
///
/// # Errors
/// The message names the configuration or the move at fault.
pub fn describe(request: &BoardRequest) -> Result<BoardView, String> {
    let configuration = request.configuration.parse::<Configuration>();
    let configuration = configuration.map_err(|error| error.to_string())?;
    let mut position = Position::start(configuration, RuleOptions::default());
    let history = replay(&mut position, &request.moves, "game")?;
    let line = replay(&mut position.clone(), &request.line, "line")?;
    Ok(BoardView::new(&position, history, line))
}

/// Plays `moves` and the passes between and after them. Errors call the list `name`.
fn replay(position: &mut Position, moves: &[String], name: &str) -> Result<Vec<MoveView>, String> {
    if moves.len() > MOVES_MAX {
        let count = moves.len();
        return Err(format!(
            "the {name} has {count} moves; the limit is {MOVES_MAX}"
        ));
    }
    let mut played = Vec::new();
    let mut legal = advance_to_decision(position);
    for (number, text) in (1..).zip(moves) {
        let at = |reason: String| format!("move {number} of the {name}: {reason}");
        let action = notation::parse(position, text).map_err(|error| at(error.to_string()))?;
        if !legal.contains(&action) {
            if is_pass(action) {
                continue;
            }
            return Err(at(match legal.first() {
                Some(&other) => {
                    let example = notation::format(position, other);
                    format!("`{text:.80}` is not legal here; `{example}` is one move that is")
                }
                None => "the game is already over".to_owned(),
            }));
        }
        played.push(MoveView::new(position, action));
        position.apply(action);
        legal = advance_to_decision(position);
    }
    Ok(played)
}

/// Plays passes until a player has something to decide, and returns the legal actions there.
fn advance_to_decision(position: &mut Position) -> Vec<Action> {
    loop {
        let legal = legal_actions(position);
        match legal[..] {
            [only] if is_pass(only) => position.apply(only),
            _ => return legal,
        }
    }
}

fn legal_actions(position: &Position) -> Vec<Action> {
    let mut legal = Vec::new();
    position.legal(&mut legal);
    legal
}

/// True for the moves that only say that nothing can be done in a phase.
fn is_pass(action: Action) -> bool {
    matches!(
        action,
        Action::NoPlacement | Action::NoMovement | Action::NoLine | Action::NoTerritory
    )
}
