//! `POST /v1/board`: replays a game and describes it for drawing, so that the page at `/play` needs no rules.

mod choices;
mod lookahead;
mod puzzle;
mod replay;
#[cfg(test)]
mod tests;
mod view;
mod warnings;

use riftmesh_rules::{Configuration, Position, RuleOptions};
use schemars::JsonSchema;
use serde::Deserialize;

use self::puzzle::{PuzzleView, parse_goal};
use self::replay::replay;
pub use self::view::BoardView;
use self::warnings::BoardWarnings;
use crate::game::shorten;

/// A game from its start. Moves that only say that nothing can be done, such as `nl`, may be left out.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BoardRequest {
    /// The board and number of players, such as `hex8_2p`.
    configuration: String,
    /// The position before the first move, if that is not the empty board.
    start: Option<String>,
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
    /// Adds `warnings` to the answer.
    #[serde(default)]
    warnings: bool,
    /// Adds `puzzle` to the answer, which judges the first turn: `win`, `defend` or `win-in-two`.
    goal: Option<String>,
}

impl BoardRequest {
    /// True if the answer needs a search, which may take a second or two.
    pub fn needs_search(&self) -> bool {
        self.warnings || self.goal.is_some()
    }

    fn first_position(&self) -> Result<Position, String> {
        let configuration = self.configuration.parse::<Configuration>();
        let configuration = configuration.map_err(|error| error.to_string())?;
        let Some(text) = &self.start else {
            return Ok(Position::start(configuration, RuleOptions::default()));
        };
        let position = Position::parse(text.trim(), RuleOptions::default());
        let position = position.map_err(|error| shorten(&format!("start: {error}")))?;
        match position.configuration() {
            found if found == configuration => Ok(position),
            found => Err(format!(
                "start: it is of {found}, but the configuration is {configuration}"
            )),
        }
    }
}

/// Replays the game and describes its last position. An error names the field or the move at fault.
pub fn describe(request: &BoardRequest) -> Result<BoardView, String> {
    let start = request.first_position()?;
    let goal = request.goal.as_ref().map(|name| parse_goal(name, &start));
    let (goal, mut position) = (goal.transpose()?, start.clone());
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
    let mut view = BoardView::new(&position);
    view.turn = game.turns + 1;
    view.history = game.moves;
    view.line = line.moves.into_iter().map(|it| it.action).collect();
    view.last_region = game.region.filter(|_| view.winner.is_some());
    view.positions = game.positions.map(|mut positions| {
        positions.push(view.position.clone());
        positions
    });
    view.warnings = request.warnings.then(|| BoardWarnings::new(&position));
    view.puzzle = goal.map(|goal| match &game.first_end {
        Some(end) => PuzzleView::ended(goal, &start, end),
        None => PuzzleView::open(goal, &position),
    });
    view.error = game.error;
    Ok(view)
}
