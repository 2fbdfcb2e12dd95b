//! Positions and games that several tests use.

use riftmesh_rules::{Action, Configuration, Position, RuleOptions};

pub fn start(configuration: Configuration) -> Position {
    Position::start(configuration, RuleOptions::default())
}

/// Reads a hand-made position, whose rings need not add up.
pub fn partial(text: &str) -> Position {
    let read = Position::parse_partial(text, RuleOptions::default());
    read.unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns player 1's turn on square8 with no rings in hand. `board` has the stacks, markers and collapsed cells.
pub fn square8(board: &str) -> Position {
    let count = |part: &str| match part.split_once('-') {
        Some((first, last)) => last.parse::<u8>().unwrap() - first.parse::<u8>().unwrap() + 1,
        None => u8::from(!part.is_empty()),
    };
    let score = |cells: &str| format!("0,0,{}", cells.split(',').map(count).sum::<u8>());
    let scores = Vec::from_iter(board.rsplit(';').next().unwrap().split('/').map(score));
    let (players, scores) = (scores.len(), scores.join("/"));
    partial(&format!(
        "RR1;square8;{players};A;1;RP;-;-;0::0:0;0;{scores};{board}"
    ))
}

/// Plays up to `plies` moves, and returns them. `choose` gets the ply's number and the number of legal moves.
pub fn play(
    position: &mut Position,
    plies: usize,
    mut choose: impl FnMut(usize, usize) -> usize,
) -> Vec<Action> {
    let step = |ply| {
        position.to_move()?;
        let legal = position.legal_actions();
        let action = legal[choose(ply, legal.len())];
        position.apply(action);
        Some(action)
    };
    (0..plies).map_while(step).collect()
}
