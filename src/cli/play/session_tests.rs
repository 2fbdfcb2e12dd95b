//! Tests of the play session, driven by typed lines.

use std::path::{Path, PathBuf};

use riftmesh_rules::diagram::ColourMode;
use riftmesh_rules::record::{parse_game, verify_game};
use riftmesh_rules::{Configuration, Position, RuleOptions};

use super::session::{PlayReply, PlaySession};

fn session(name: &str, humans: &[bool], swap: bool) -> PlaySession {
    let configuration: Configuration = name.parse().unwrap();
    let options = RuleOptions { swap };
    let start = Position::start(configuration, options);
    PlaySession::new(start, options, humans.to_vec(), ColourMode::Plain)
}

fn alone() -> PlaySession {
    session("hex8_2p", &[true, true], false)
}

/// Returns the reply to `line`, and asserts that the line changes nothing.
fn answer(session: &mut PlaySession, line: &str) -> String {
    let before = session.position().clone();
    let reply = session.input(line);
    assert_eq!(session.position(), &before, "{line}");
    match reply {
        PlayReply::Say(text) => text,
        other => panic!("{line}: {other:?}"),
    }
}

/// Returns the reply to a `line` that changes the game.
fn change(session: &mut PlaySession, line: &str) -> String {
    match session.input(line) {
        PlayReply::Continue(text) => text,
        other => panic!("{line}: {other:?}"),
    }
}

/// Plays the middle legal move for the current player.
fn any_move(session: &mut PlaySession) {
    let mut legal = Vec::new();
    session.position().legal(&mut legal);
    session.computer_plays(legal[legal.len() / 2]);
}

#[test]
fn invalid_input_is_explained() {
    let mut session = alone();
    assert_eq!(
        answer(&mut session, "30"),
        "a number picks from the list: type `moves` first to see it, or a move, such as P0x1"
    );
    answer(&mut session, "moves");
    for line in ["hello", "p5x9", "P5x4", "\u{fffd}"] {
        let expected =
            format!("`{line}` is neither a move nor a command; legal now: 183 like P0x1");
        assert_eq!(answer(&mut session, line), expected);
    }
    for line in ["m1-2", "M1-2", "sp"] {
        let expected = format!("{line} is not legal now; legal now: 183 like P0x1");
        assert_eq!(answer(&mut session, line), expected);
    }
    for line in ["0", "184", "99999999999999999999999"] {
        let expected =
            format!("there is no move {line}: they are numbered 1 to 183; `moves` lists them");
        assert_eq!(answer(&mut session, line), expected);
    }
    for (line, expected) in [
        ("", "type a move, `moves` or `help`"),
        ("   ", "type a move, `moves` or `help`"),
        (
            "P5",
            "`P5` is neither a move nor a command; did you mean P5x1, P5x2, P5x3?",
        ),
        (
            "P61x1",
            "there is no cell 61: they are numbered 0 to 60; legal now: 183 like P0x1",
        ),
        (
            "L0,1,2,3",
            "`L0,1,2,3` names cells that are not a line or region here; legal now: 183 like P0x1",
        ),
        ("save", "save where? For example `save game.jsonl`"),
        ("load", "load what? For example `load game.jsonl`"),
        ("undo", "there is nothing of yours to take back"),
        (
            "moves zzz",
            "no move contains `zzz`; legal now: 183 like P0x1",
        ),
    ] {
        assert_eq!(answer(&mut session, line), expected, "{line:?}");
    }
}

#[test]
fn moves_by_notation_and_number() {
    let (mut one, mut two) = (alone(), alone());
    assert_eq!(
        change(&mut one, " p5X2 "),
        "you play P5x2 (place 2 rings on 5)"
    );
    assert_eq!(
        answer(&mut two, "moves P5x").lines().nth(1),
        Some("  17  P5x2           place 2 rings on 5")
    );
    two.input("17");
    assert_eq!(one.position(), two.position());
    assert_eq!(change(&mut one, "undo"), "1 move taken back");
    assert_eq!(one.position(), alone().position());
}

/// Forced moves are played automatically, and announced only if they have an effect.
#[test]
fn forced_moves_are_played() {
    let mut session = alone();
    session.input("P0x1");
    let reply = change(&mut session, "1");
    assert!(reply.starts_with("you play M0-"), "{reply}");
    // The line and region phases offered no choice, so player 2 places next.
    let prompt = session.prompt();
    assert!(prompt.starts_with("player 2, place rings"), "{prompt}");
}

/// Undo also reverts the computer's moves.
#[test]
fn undo_returns_to_the_last_user_choice() {
    let mut session = session("square8_3p", &[true, false, false], false);
    session.input("P9x1");
    let choice = session.position().clone();
    session.input("1");
    while session.computer_to_move() {
        any_move(&mut session);
    }
    change(&mut session, "undo");
    assert_eq!(session.position(), &choice);
    assert!(!session.computer_to_move());
}

#[test]
fn swapping_exchanges_the_seats() {
    let mut session = session("square8_2p", &[false, true], true);
    while session.computer_to_move() {
        any_move(&mut session);
    }
    let reply = change(&mut session, "sw");
    assert!(
        reply.starts_with("you play sw (take the other seat)"),
        "{reply}"
    );
    let greeting = session.greeting();
    assert!(greeting.starts_with("You play seat 1 of square8_2p"));
}

#[test]
fn saved_games_verify_and_load() {
    let mut played = alone();
    for _ in 0..400 {
        if played.position().to_move().is_none() {
            break;
        }
        any_move(&mut played);
    }
    let line = played.record().unwrap();
    let saved = parse_game(&line).unwrap();
    assert!(verify_game(&saved).is_ok(), "{line}");
    let path = Path::new("game.jsonl");
    let replayed = || parse_game(&line).unwrap().replay().unwrap();
    let mut loaded = alone();
    loaded.resume(replayed(), path).unwrap();
    assert_eq!(loaded.position(), played.position());
    assert_eq!(loaded.record().unwrap(), line);
    let save = PlayReply::Save {
        path: PathBuf::from("game.jsonl"),
        replace: false,
    };
    assert_eq!(loaded.input("save"), save);
    let mut other = session("square8_2p", &[true, true], false);
    let refused = other.resume(replayed(), path).unwrap_err().to_string();
    assert!(
        refused.contains("game of hex8_2p, this is square8_2p"),
        "{refused}"
    );
}

#[test]
fn finished_game_refuses_moves() {
    let mut session = alone();
    while session.position().to_move().is_some() {
        any_move(&mut session);
    }
    assert!(session.board().contains("has won by"));
    assert!(answer(&mut session, "P0x1").starts_with("the game is over"));
    assert_eq!(answer(&mut session, "hint"), "the game is over");
    assert!(session.prompt().starts_with("game over"));
}
