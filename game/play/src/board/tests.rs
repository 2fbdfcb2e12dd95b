//! Tests of the board's description against the rules.

use std::assert_matches;
use std::collections::BTreeSet;

use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_rules::{Cell, Seat, VictoryRule, notation};
use riftmesh_search::random_action;

use super::choices::BoardChoice;
use super::replay::{MOVES_MAX, advance_to_decision};
use super::warnings::EndingCause;
use super::*;

fn request(configuration: &str, moves: &str, line: &str) -> BoardRequest {
    let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    BoardRequest {
        configuration: configuration.to_owned(),
        moves: list(moves),
        line: list(line),
        ..BoardRequest::default()
    }
}

fn game(configuration: &str, moves: &str, line: &str) -> Result<BoardView, String> {
    describe(&request(configuration, moves, line))
}

fn choice_in(position: &str, text: &str) -> BoardChoice {
    let position = Position::parse_partial(position, RuleOptions::default()).unwrap();
    let mut choices = BoardView::new(&position).choices.into_iter();
    choices.find(|choice| choice.action.text == text).unwrap()
}

fn picked_cells(choice: &BoardChoice) -> Vec<Cell> {
    choice.picks.iter().map(|pick| pick.cell).collect()
}

#[test]
fn whole_games_replay_with_and_without_passes_and_their_choices_look_different() {
    for configuration in Configuration::ALL {
        let mut position = Position::start(configuration, RuleOptions::default());
        let mut moves = Vec::new();
        while position.outcome().is_none() {
            let legal = position.legal_actions();
            if position.geometry().cells() < 100 {
                let choices = BoardView::new(&position).choices;
                let looks = choices
                    .iter()
                    .map(|one| (picked_cells(one), &one.action.words, &one.area));
                assert_eq!(looks.collect::<BTreeSet<_>>().len(), legal.len());
            }
            let action = legal[(position.text_hash() >> 32) as usize % legal.len()];
            moves.push(notation::format(&position, action));
            position.apply(action);
        }
        let name = configuration.to_string();
        let full = game(&name, &moves.join(" "), "").unwrap();
        assert_eq!(full.position, position.canonical_text());
        assert!(full.winner.is_some() && full.choices.is_empty());

        let short: Vec<_> = full.history.into_iter().map(|it| it.action.text).collect();
        assert!(short.len() < moves.len());
        assert_eq!(
            game(&name, &short.join(" "), "").unwrap().position,
            full.position
        );
    }
}

#[test]
fn a_line_is_described_but_not_played() {
    let view = game("hex8_2p", "P30x2", "M30-32 nl nt P0x1").unwrap();
    assert_eq!(view.cells[30].rings, [1, 1]);
    assert!(view.choices.iter().all(|choice| choice.picks.len() == 1));
    let line: Vec<_> = view
        .line
        .iter()
        .map(|one| (one.seat, one.path.clone()))
        .collect();
    assert_eq!(line, [(Some(1), vec![30, 32]), (Some(2), vec![0])]);
}

#[test]
fn a_region_shows_its_border_and_a_recovery_takes_three_picks() {
    let region = "RR1;square8;2;A;1;TP;-;a;0::0:0;0;0,0,0/0,0,0;17:1,40:11,63:2;1,8,16/;/";
    assert_eq!(choice_in(region, "T0").area, [0, 1, 8, 16]);
    let recovery = "RR1;square8;2;A;1;MV;-;-;0::0:0;0;0,0,0/0,0,0;40:21,50:221;0-2,12/;/";
    let recovery = choice_in(recovery, "R12-3L@50");
    assert_eq!(picked_cells(&recovery), [12, 3, 50]);
    assert_eq!(recovery.area, [0, 1, 2, 3]);
}

#[test]
fn errors_name_the_move() {
    let refuses = |configuration, moves: &str, line, expected| {
        let error = game(configuration, moves, line).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    };
    refuses("hex9_2p", "", "", "`hex9_2p` is not a configuration");
    refuses("hex8_2p", "", "é", "move 1 of the line");
    for (moves, expected) in [
        ("P30x2 M30-31", "move 2 of the game: `M30-31` is not legal"),
        ("P99x1", "move 1 of the game: `P99x1` names cell 99"),
        (&"nl ".repeat(MOVES_MAX + 1), "the game has 10001 moves"),
    ] {
        refuses("hex8_2p", moves, "", expected);
    }
}

#[test]
fn a_partial_game_ends_before_its_bad_move_and_lists_its_positions() {
    let view = describe(&BoardRequest {
        positions: true,
        partial: true,
        ..request("hex8_2p", "P30x2 M30-32 nl P99x1 P0x1", "P1x1")
    })
    .unwrap();
    let error = view.error.unwrap();
    assert!(error.starts_with("move 4 of the game: `P99x1`"), "{error}");
    assert_eq!((view.history.len(), view.line.len()), (2, 0));
    let views = ["", "P30x2", "P30x2 M30-32"].map(|moves| game("hex8_2p", moves, "").unwrap());
    assert!(views[2].positions.is_none() && views[2].error.is_none());
    assert_eq!(view.positions.unwrap(), views.map(|view| view.position));
}

fn is_warned(position: &Position, seat: Seat, rule: VictoryRule) -> bool {
    let endings = BoardWarnings::new(position).endings;
    let mut endings = endings.iter();
    endings.any(|ending| ending.seat == seat.number() && ending.rule == rule.name())
}

#[test]
fn the_turn_before_the_last_one_warns_of_the_winner_and_the_rule() {
    let small = Configuration::ALL.into_iter();
    for configuration in small.filter(|it| it.board().cells() < 100) {
        for seed in 0..4 {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
            let mut position = Position::start(configuration, RuleOptions::default());
            let (mut legal, mut last_decisions) = (position.legal_actions(), Vec::new());
            while position.outcome().is_none() {
                let (before, mut has_ended) = (position.clone(), false);
                let action = Some(random_action(&legal, &mut rng));
                legal = advance_to_decision(&mut position, action, |_| has_ended = true);
                last_decisions.extend(has_ended.then_some(before));
            }
            let (before, outcome) = (last_decisions.iter().nth_back(1), position.outcome());
            let (before, outcome) = (before.unwrap(), outcome.unwrap());
            assert!(is_warned(before, outcome.winner, outcome.rule), "{before}");
        }
    }
}

#[test]
fn a_move_that_ends_the_game_for_another_is_warned_of() {
    let stalemate =
        "RR1;square8;2;A;1;MV;-;-;0::0:0;0;0,16,29/2,17,31;27:1;28/29;0-6,8-26,32-34/30-31,35-63";
    // After any move of player 2, player 1 can land its last ring on a marker.
    let last_ring = "RR1;hex8;2;A;2;MV;0;a;0::0:0;0;0,14,0/6,14,0;0:2,58:1;60/;/";
    for (text, rule) in [
        (stalemate, VictoryRule::StalemateTerritory),
        (last_ring, VictoryRule::LastMaterial),
    ] {
        let position = Position::parse(text, RuleOptions::default()).unwrap();
        assert!(is_warned(&position, Seat(1), rule), "{text}");
    }
}

#[test]
fn a_move_is_marked_if_it_loses_whatever_follows_in_its_turn() {
    // Player 2 is one move from the corner. After `M20-22`, player 1 may capture its own stack or not.
    let text = "RR1;square8;2;A;1;MV;20;a;0::0:0;0;15,0,0/17,0,0;8:2,20:1,38:1,63:1;36/1;/";
    let position = Position::parse(text, RuleOptions::default()).unwrap();
    let mut next = position.clone();
    let action = notation::parse(&position, "M20-22").unwrap();
    advance_to_decision(&mut next, Some(action), |_| panic!("the turn goes on"));
    let warnings = serde_json::to_value(BoardWarnings::new(&position)).unwrap();
    let moves = warnings["endings"][0]["moves"].as_array().unwrap();
    assert!(moves.contains(&"M20-22".into()), "{warnings}");
}

#[test]
fn a_row_of_rounds_that_a_rival_has_broken_is_not_counted_down() {
    for (round, is_counted) in [("1:1+:1:2", true), ("1:1+2+:1:2", false)] {
        let text = format!("RR1;hex8;2;A;2;RP;-;-;{round};0;5,12,0/0,16,0;28:11,50:2;/;/");
        let position = Position::parse(&text, RuleOptions::default()).unwrap();
        let is_warned = is_warned(&position, Seat(0), VictoryRule::LastRounds);
        assert_eq!(is_warned, is_counted, "{text}");
    }
}

#[test]
fn a_later_slip_of_ones_own_is_no_win_of_a_rival_who_can_only_pass() {
    let text = "RR1;hex8;2;A;1;MV;-;-;0::0:0;0;0,16,0/0,17,0;30:122;/;/";
    let position = Position::parse(text, RuleOptions::default()).unwrap();
    let endings = BoardWarnings::new(&position).endings;
    let of_rival = Vec::from_iter(endings.iter().filter(|it| it.seat == 2).map(|it| &it.cause));
    assert_matches!(of_rival[..], [EndingCause::Slip]);
}

#[test]
fn the_threat_of_a_later_player_outlasts_a_placement() {
    let text = "RR1;square8;3;A;1;MV;20;a;0::0:0;0;16,0,0/17,0,0/17,0,0;8:3,20:1,38:1,63:2;//1;//";
    let position = Position::parse_partial(text, RuleOptions::default()).unwrap();
    assert!(is_warned(&position, Seat(2), VictoryRule::TerritoryControl));
}
