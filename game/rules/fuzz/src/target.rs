//! The fuzz target for all parsers of the rules crate. No input may cause a panic, and accepted input must round-trip
//! and be playable.
//!
//! An input's first line names the parser, and the parser reads the rest: `position`, `move` (a line with the position,
//! then the move), `record`, `contract`, `configuration`. Shared by `cargo test` and by libFuzzer.

use riftmesh_rules::diagram::{ColourMode, Diagram};
use riftmesh_rules::{Configuration, Position, RuleOptions, contract, notation, record, words};

const INPUT_BYTES_MAX: usize = 1 << 16;
/// Moves played from a position that was accepted.
const PLIES: usize = 12;

/// Feeds one input to the parser that it names, and panics if an accepted input fails a consistency check.
pub fn run(input: &[u8]) {
    let (Ok(text), ..=INPUT_BYTES_MAX) = (str::from_utf8(input), input.len()) else {
        return;
    };
    let (parser, rest) = text.split_once('\n').unwrap_or((text, ""));
    match parser {
        "position" => position(rest),
        "move" => {
            let (position, action) = rest.split_once('\n').unwrap_or((rest, ""));
            one_move(position, action);
        }
        "record" => one_record(rest),
        "contract" => {
            if let Ok(cases) = rest.parse::<contract::ContractCases>() {
                let _held = cases.check().filter(Result::is_ok).count();
            }
        }
        _ => configuration(rest),
    }
}

fn read(text: &str) -> Option<Position> {
    Position::parse(text, RuleOptions::default()).ok()
}

/// An accepted position round-trips and is playable.
fn position(text: &str) {
    if let Ok(diagram) = Diagram::read(text) {
        assert!(!diagram.draw(ColourMode::Plain).is_empty());
    }
    let Some(mut position) = read(text) else {
        return;
    };
    assert_eq!(position.canonical_text(), text);
    let mut seed = riftmesh_rules::text_hash(text) as usize;
    let mut actions = Vec::new();
    for _ in 0..PLIES {
        assert_eq!(position.validate(), Ok(()), "{position}");
        position.legal(&mut actions);
        let is_over = position.to_move().is_none();
        assert_eq!(actions.is_empty(), is_over, "{position}");
        let Some(&action) = actions.get(seed % actions.len().max(1)) else {
            break;
        };
        let written = notation::format(&position, action);
        let parsed = notation::parse(&position, &written);
        assert_eq!(parsed, Ok(action), "{written} in {position}");
        assert!(!words::describe(&position, action).is_empty());
        position.apply(action);
        seed = seed / 3 + 1;
    }
}

/// An accepted move round-trips. A legal move leaves a valid position, and an illegal move leaves it unchanged.
fn one_move(position: &str, text: &str) {
    let Some(mut position) = read(position) else {
        return;
    };
    let Ok(action) = notation::parse(&position, text) else {
        return;
    };
    assert_eq!(notation::format(&position, action), text, "in {position}");
    let before = position.clone();
    match position.try_apply(action) {
        Ok(()) => assert_eq!(position.validate(), Ok(()), "{text} in {before}"),
        Err(refused) => {
            assert_eq!(position, before);
            assert!(!refused.legal.is_empty(), "{before}");
        }
    }
}

/// An accepted record round-trips, and re-recording its moves gives a record that verifies.
fn one_record(line: &str) {
    let Ok(game) = record::parse_game(line) else {
        return;
    };
    let verified = record::verify_game(&game);
    let written = record::parse_game(&game.to_line());
    assert_eq!(written.map(|again| again.to_line()), Ok(game.to_line()));
    let Ok(replayed) = game.replay() else {
        assert!(verified.is_err(), "verified but not to be replayed: {line}");
        return;
    };
    let again = record::record_game(
        &game.id,
        "fuzz",
        &replayed.start,
        replayed.options,
        &replayed.actions,
    );
    let again = again.map_err(|error| error.to_string());
    let verified_again = again.map(|game| record::verify_game(&game).map(|game| game.plies));
    assert_eq!(verified_again, Ok(Ok(replayed.actions.len())), "{line}");
}

fn configuration(text: &str) {
    if let Ok(configuration) = text.parse::<Configuration>() {
        assert_eq!(configuration.to_string(), text);
    }
}
