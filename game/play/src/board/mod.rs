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
    /// Adds `positions` to the answer.
    #[serde(default)]
    positions: bool,
    /// Answers a bad move with the game before it and `error`, instead of refusing the request.
    #[serde(default)]
    partial: bool,
}

/// The part of a list of moves that could be played.
struct Replayed {
    moves: Vec<MoveView>,
    /// The position before each move, if they were asked for.
    positions: Option<Vec<String>>,
    error: Option<String>,
}

/// Replays the game and describes its last position. An error names the configuration or the move at fault.
pub fn describe(request: &BoardRequest) -> Result<BoardView, String> {
    let configuration = request.configuration.parse::<Configuration>();
    let configuration = configuration.map_err(|error| error.to_string())?;
    let mut position = Position::start(configuration, RuleOptions::default());
    let game = replay(&mut position, &request.moves, "game", request.positions)?;
    let line = match &game.error {
        Some(error) if !request.partial => return Err(error.clone()),
        // The line continues a position that was not reached.
        Some(_) => &[][..],
        None => &request.line,
    };
    let line = replay(&mut position.clone(), line, "line", false)?;
    if let Some(error) = line.error {
        return Err(error);
    }
    let mut view = BoardView::new(&position, game.moves, line.moves);
    view.positions = game.positions.map(|mut positions| {
        positions.push(view.position.clone());
        positions
    });
    view.error = game.error;
    Ok(view)
}

/// Plays `moves` up to the first bad one, and the passes between and after them. Errors call the list `name`.
fn replay(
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
        moves: Vec::new(),
        positions: keeps_positions.then(Vec::new),
        error: None,
    };
    let mut legal = advance_to_decision(position);
    for (number, text) in (1..).zip(moves) {
        match parse_move(position, &legal, text) {
            Ok(Some(action)) => {
                replayed.moves.push(MoveView::new(position, action));
                if let Some(positions) = &mut replayed.positions {
                    positions.push(position.canonical_text());
                }
                position.apply(action);
                legal = advance_to_decision(position);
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

/// Plays passes until a player has something to decide, and returns the legal actions there.
fn advance_to_decision(position: &mut Position) -> Vec<Action> {
    loop {
        let legal = position.legal_actions();
        match legal[..] {
            [only] if only.is_pass() => position.apply(only),
            _ => return legal,
        }
    }
}
