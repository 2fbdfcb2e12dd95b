//! Written records verify, and invalid records are rejected with the location and both values.

use riftmesh_rules::record::{
    Mismatch, RecordedGame, ReplayError, parse_game, record_game, verify_game,
};
use riftmesh_rules::{Action, Configuration, Position, RuleOptions};

use crate::common::{play, start};

/// Records a game of `plies` moves that always plays the middle move of the legal list.
fn recorded(configuration: Configuration, options: RuleOptions, plies: usize) -> RecordedGame {
    let start = Position::start(configuration, options);
    let played = play(&mut start.clone(), plies, |_, count| count / 2);
    record_game("game", "middle", &start, options, &played).unwrap()
}

fn short() -> RecordedGame {
    recorded(Configuration::ALL[0], RuleOptions::default(), 30)
}

#[test]
fn written_games_verify() {
    for configuration in Configuration::ALL {
        let swap = configuration.players() == 2;
        let game = recorded(configuration, RuleOptions { swap }, 600);
        let verified = verify_game(&game).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(verified.plies, game.n_plies);
        assert_eq!(verified.outcome.is_none(), game.truncated);
        let replayed = parse_game(&game.to_line()).unwrap().replay().unwrap();
        assert_eq!(replayed.options, RuleOptions { swap });
        assert_eq!(replayed.actions.len(), game.n_plies);
        let last = replayed.position_after(game.n_plies).unwrap();
        assert_eq!(Some(last.canonical_text()), game.plies.last().unwrap().s);
        assert!(replayed.position_after(game.n_plies + 1).is_none());
    }
}

fn mismatch(change: impl Fn(&mut RecordedGame)) -> Mismatch {
    let mut game = short();
    change(&mut game);
    verify_game(&game).unwrap_err()
}

#[test]
fn mismatch_includes_both_positions() {
    let right = short();
    let text = right.plies[9].s.clone().unwrap();
    let wrong = text.replacen(';', ";;", 1);
    let found = mismatch(|game| game.plies[9].s = Some(wrong.clone()));
    assert_eq!((found.ply, found.what), (Some(9), "position"));
    let states = found.states.unwrap();
    assert_eq!(states.played, right.plies[9].m);
    assert_eq!(states.recorded, Some(wrong));
    assert_eq!(states.computed, Some(text));
    let before = parse_game(&right.to_line()).unwrap().replay().unwrap();
    assert_eq!(states.before, before.position_after(9).unwrap().to_string());
}

#[test]
fn differing_lists_name_the_difference() {
    let found = mismatch(|game| {
        let list = game.plies[0].l.as_mut().unwrap();
        *list = list.replacen("P0x1", "P99x1", 1);
    });
    assert_eq!([found.recorded, found.computed], ["P99x1", "P0x1"]);
    assert!(found.states.is_some());
}

#[test]
fn invalid_move_error_lists_legal_moves() {
    for (wrong, problem) in [("M0-1", "is not legal"), ("nonsense", "cannot be read")] {
        let mut game = short();
        game.plies[4].m = wrong.to_owned();
        let error = game.replay().unwrap_err();
        let text = error.to_string();
        assert!(
            text.starts_with(&format!("ply 4: `{wrong}` {problem}")),
            "{text}"
        );
        let ReplayError::Ply { legal, .. } = error else {
            panic!("{text}");
        };
        // The first moves of the list, and how many more there are.
        assert_eq!((legal.len(), legal[0].as_str()), (41, "P0x1"), "{legal:?}");
        assert!(
            legal[40].starts_with("and ") && legal[40].ends_with(" more"),
            "{legal:?}"
        );
    }
}

#[test]
fn other_versions_are_refused() {
    let mut game = short();
    game.rules.lps_rounds = 2;
    let text = game.replay().unwrap_err().to_string();
    assert_eq!(text, "last-player-standing rounds 2: only 3 can be read");
    let error = parse_game("{\"v\":1}").unwrap_err().to_string();
    assert!(error.contains("missing field"), "{error}");
    let start = start(Configuration::ALL[0]);
    let illegal = [Action::Move { from: 0, to: 1 }];
    assert!(record_game("x", "y", &start, RuleOptions::default(), &illegal).is_err());
}
