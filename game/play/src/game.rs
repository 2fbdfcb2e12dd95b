//! Reads positions and moves from untrusted text.

use riftmesh_base::game::requests::MoveRequest;
use riftmesh_rules::{Action, Position, RuleOptions, notation};

/// The number of legal moves that an error lists.
const EXAMPLES: usize = 6;
/// The most characters of a message that quotes its input.
const MESSAGE_CHARS_MAX: usize = 300;

pub fn legal_line(position: &Position) -> String {
    let moves = notation::format_all(position, &position.legal_actions());
    format!("legal {}", moves.join(" "))
}

/// Plays moves until a player has a choice, and returns them. Fails if they end the game.
pub fn play_forced(position: &mut Position) -> Result<Vec<String>, String> {
    let mut played = Vec::new();
    while let [forced] = position.legal_actions()[..] {
        played.push(notation::format(position, forced));
        position.apply(forced);
    }
    check_running(position).map(|()| played)
}

fn check_running(position: &Position) -> Result<(), String> {
    match position.outcome().map(|outcome| outcome.winner) {
        Some(seat) => Err(format!("moves: the game is over, player {seat} has won")),
        None => Ok(()),
    }
}

/// Cuts a message that may quote enormous input.
pub fn shorten(message: &str) -> String {
    match message.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &message[..end]),
        None => message.to_owned(),
    }
}

/// Returns the position after the moves of `request`. An error starts with the field at fault. A finished game is an
/// error, because it has no move.
pub fn position_of(request: &MoveRequest) -> Result<Position, String> {
    let options = RuleOptions { swap: request.swap };
    let mut position = match (&request.position, request.configuration) {
        (Some(text), _) => {
            Position::parse(text.trim(), options).map_err(|error| format!("position: {error}"))?
        }
        (None, Some(configuration)) => Position::start(configuration, options),
        (None, None) => {
            return Err(
                "configuration: name one, such as `hex8_2p`, or give a position".to_owned(),
            );
        }
    };
    let found = position.configuration();
    if let Some(named) = request.configuration.filter(|named| *named != found) {
        return Err(format!(
            "position: it is of {found}, but the configuration is {named}"
        ));
    }
    if let Some(rounds) = request.last_standing_rounds {
        position = position.with_last_standing_rounds(rounds);
    }
    for (index, text) in request.moves.iter().enumerate() {
        play(&mut position, text).map_err(|error| format!("moves[{index}]: {error}"))?;
    }
    check_running(&position).map(|()| position)
}

/// Plays the move `text`, after any forced moves that were left out before it.
fn play(position: &mut Position, text: &str) -> Result<(), String> {
    loop {
        let legal = position.legal_actions();
        match (parse_legal(position, &legal, text), &legal[..]) {
            (Ok(action), _) => {
                position.apply(action);
                return Ok(());
            }
            (Err(_), [forced]) => position.apply(*forced),
            (Err(error), _) => return Err(error),
        }
    }
}

pub fn parse_legal(position: &Position, legal: &[Action], text: &str) -> Result<Action, String> {
    let seat = position.to_move().ok_or("the game is already over")?;
    let action = notation::parse(position, text).map_err(|error| error.to_string())?;
    if legal.contains(&action) {
        return Ok(action);
    }
    let count = legal.len();
    let examples = notation::format_all(position, &legal[..count.min(EXAMPLES)]).join(" ");
    Err(format!(
        "`{text}` is not legal; player {seat} has {count} moves, such as {examples}"
    ))
}
