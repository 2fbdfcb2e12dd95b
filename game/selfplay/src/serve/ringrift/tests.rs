//! Tests of the conversions between `rules` and the game server's JSON.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use riftmesh_learning::decision::{Choice, Decision};
use riftmesh_learning::matches::analysis::{Analysis, AnalysisSpec, SearchEffort};
use riftmesh_rules::{Action, Cell, CellContent, Phase, Position, Seat};
use riftmesh_search::{Evaluation, Game, Leaf, SeatValues, Step};
use serde::Deserialize;
use serde_json::{Value, json};

use super::game_state::ServerGame;
use super::moves::{Coordinates, describe};
use crate::engine::tests::random_game;

const PHASES: [&str; 7] = [
    "ring_placement",
    "movement",
    "capture",
    "chain_capture",
    "line_processing",
    "territory_processing",
    "forced_elimination",
];

/// Writes a position as the game server does.
fn game_state(position: &Position, history: &[Value]) -> Value {
    let mut board = json!({});
    for cell in 0..position.geometry().cells() as Cell {
        let key = Coordinates::of(position.geometry(), cell).key();
        match position.content(cell) {
            CellContent::Empty => {}
            CellContent::Stack(_) => {
                board["stacks"][key]["rings"] = position.rings(cell).map(Seat::number).collect()
            }
            CellContent::Marker(owner) => board["markers"][key]["player"] = owner.number().into(),
            CellContent::Collapsed(owner) => board["collapsedSpaces"][key] = owner.number().into(),
        }
    }
    let player = |seat: Seat| {
        let score = position.score(seat);
        json!({
            "playerNumber": seat.number(), "ringsInHand": score.hand,
            "eliminatedRings": score.eliminated, "territorySpaces": score.territory,
        })
    };
    json!({
        "id": "g", "gameStatus": "active", "boardType": position.configuration().board(), "board": board,
        "players": position.configuration().seats().map(player).collect::<Value>(),
        "currentPhase": PHASES[position.phase() as usize], "currentPlayer": position.to_move().map(Seat::number),
        "moveHistory": history[history.len().saturating_sub(24)..],
        "pendingLineRewardElimination": position.flags().line_due,
        "lpsTracking": {
            "consecutiveExclusiveRounds": position.tracker().rounds,
            "consecutiveExclusivePlayer": position.tracker().exclusive.map(Seat::number),
        },
    })
}

fn read(state: &Value) -> Result<Position, String> {
    ServerGame::deserialize(state)
        .map_err(|error| error.to_string())?
        .position()
}

fn state_after(moves: usize) -> Value {
    let game = random_game("hex8_2p", 1);
    let history: Vec<_> = game[..moves]
        .iter()
        .map(|(position, action)| describe(position, *action))
        .collect();
    game_state(&game[moves].0, &history)
}

#[test]
fn whole_games_are_read_back() {
    let (mut all, mut identical) = (0, 0);
    let configurations = ["hex8_2p", "square8_2p", "hex8_3p", "square8_4p"];
    for (configuration, seed) in configurations.into_iter().cycle().zip(0..8) {
        let mut history = Vec::new();
        for (position, action) in random_game(configuration, seed) {
            let found = read(&game_state(&position, &history)).unwrap();
            assert_eq!(
                found.legal_actions(),
                position.legal_actions(),
                "{position}"
            );
            assert_eq!(found.flags(), position.flags());
            assert_eq!(found.tracker().rounds, position.tracker().rounds);
            all += 1;
            identical += u32::from(found.canonical_text() == position.canonical_text());
            history.push(describe(&position, action));
        }
    }
    // Only the current round of the tracker is an estimate.
    assert!(identical * 10 > all * 8, "{identical} of {all}");
}

#[test]
fn the_rules_are_those_of_the_game() {
    let mut state = state_after(4);
    let rules = |state: &Value| {
        read(state).map(|position| (position.last_standing_rounds(), position.swap_open()))
    };
    assert_eq!(rules(&state), Ok((2, false)));
    state["rulesOptions"] = json!({ "lpsRoundsRequired": 3, "swapRuleEnabled": true });
    assert_eq!(rules(&state), Ok((3, true)));
    state["rulesOptions"]["ringsPerPlayer"] = 20.into();
    assert!(rules(&state).unwrap_err().contains("ringsPerPlayer"));
}

#[test]
fn damaged_states_are_refused_or_playable() {
    let (text, mut rng) = (state_after(30).to_string(), StdRng::seed_from_u64(1));
    let digits: Vec<_> = text
        .match_indices(char::is_numeric)
        .map(|(at, _)| at)
        .collect();
    let mut refused = 0;
    for _ in 0..1_000 {
        let (mut damaged, at) = (text.clone(), *digits.choose(&mut rng).unwrap());
        let number = [0, 1, 2, 5, 12, 255, 32_767, 65_535][rng.random_range(0..8)];
        damaged.replace_range(at..=at, &number.to_string());
        match read(&serde_json::from_str(&damaged).unwrap_or_default()) {
            Ok(mut position) => position.apply(position.legal_actions()[0]),
            Err(_) => refused += 1,
        }
    }
    assert!((100..900).contains(&refused), "{refused}");
}

/// True if the turn comes to a line that is longer than needed after `action`, whatever the game server accepts next.
fn freezes(position: &Position, action: Action) -> bool {
    let mut after = position.clone();
    after.apply(action);
    let mut next = after.legal_actions().into_iter();
    match after.phase() {
        Phase::Lines => next.any(|action| matches!(action, Action::LineWindow { .. })),
        _ => next.all(|action| action == Action::SkipCapture || freezes(&after, action)),
    }
}

/// Searches under the restrictions of the game server, with an evaluator that likes the moves that are `preferred`.
fn search(
    position: &Position,
    simulations: u32,
    preferred: impl Fn(&Position, Action) -> bool,
) -> Vec<Action> {
    search_later(position, position, simulations, preferred)
}

/// Searches `position` under the restrictions that the server's state at `start` imposes.
fn search_later(
    start: &Position,
    position: &Position,
    simulations: u32,
    preferred: impl Fn(&Position, Action) -> bool,
) -> Vec<Action> {
    let game = ServerGame::deserialize(game_state(start, &[])).unwrap();
    let effort = SearchEffort {
        simulations,
        ..SearchEffort::default()
    };
    let mut analysis = Analysis::new(AnalysisSpec {
        restrictions: game.restrictions(start),
        ..AnalysisSpec::new(position.clone(), effort, 1)
    });
    while analysis.step(Duration::ZERO) == Step::Evaluate {
        let evaluate = |leaf: Leaf<'_, Decision>| {
            let logit = |choice: &Choice| match choice {
                Choice::Act(action) if preferred(leaf.game.position(), *action) => 20.0,
                _ => 0.0,
            };
            Evaluation {
                logits: leaf.actions.iter().map(logit).collect(),
                values: SeatValues::even(leaf.game.players()),
            }
        };
        let evaluations = analysis.leaves().map(evaluate).collect();
        analysis.resume(evaluations);
    }
    analysis.result().line
}

#[test]
fn a_long_line_is_avoided_moves_ahead() {
    let mut early = 0;
    for (position, _) in (0..12).flat_map(|seed| random_game("square8_3p", seed)) {
        if position.phase() != Phase::Movement {
            continue;
        }
        let (bad, good): (Vec<_>, Vec<_>) = position
            .legal_actions()
            .into_iter()
            .partition(|action| freezes(&position, *action));
        if bad.is_empty() || good.is_empty() {
            continue;
        }
        let is_early = |action: &Action| {
            let mut after = position.clone();
            after.apply(*action);
            after.phase() < Phase::Lines
        };
        early += bad.iter().copied().filter(is_early).count();
        for simulations in [0, 8] {
            let line = search(&position, simulations, |_, action| bad.contains(&action));
            assert!(good.contains(&line[0]), "{position}");
        }
    }
    assert!(early > 0);
}

#[test]
fn the_search_expects_that_regions_are_taken_and_the_first_stack_pays() {
    let mut checked = 0;
    for game in (0..8).map(|seed| random_game("square8_2p", seed)) {
        for turn in game.windows(3) {
            let [
                (position, played),
                (_, Action::NoLine),
                (_, Action::Territory { .. }),
            ] = turn
            else {
                continue;
            };
            let line = search(position, 32, |now, action| {
                (now == position && action == *played) || action == Action::SkipTerritory
            });
            let mut now = position.clone();
            // The keys of the test's JSON are sorted.
            let key = |cell: &Cell| Coordinates::of(position.geometry(), *cell).key();
            for action in line {
                let Some(seat) = now.to_move().filter(|it| Some(*it) == position.to_move()) else {
                    break;
                };
                assert_ne!(action, Action::SkipTerritory);
                let stacks = now.stacks_of(seat);
                let is_old =
                    |cell: &Cell| (1..=now.height(*cell)).contains(&position.height(*cell));
                let old = stacks.iter().filter(is_old);
                if let (Action::PayTerritory { from }, Some(first)) = (action, old.min_by_key(key))
                {
                    assert_eq!(from, first);
                    checked += 1;
                }
                now.apply(action);
            }
        }
    }
    assert!(checked > 0);
}

#[test]
#[ignore = "needs ../shared/review/inputs/payer-after-capture.jsonl"]
fn a_stack_that_was_captured_over_pays_last() {
    let shared = std::env::var("RIFTMESH_SHARED").unwrap();
    let text = std::fs::read(format!("{shared}/review/inputs/payer-after-capture.jsonl"));
    let case: Value = serde_json::from_slice(&text.unwrap()).unwrap();
    let position = read(&case["request"]["game_state"]).unwrap();
    let mut now = position.clone();
    for text in ["C34x52-61", "nl", "T33,40-41,48-49,56-57"] {
        now.apply(riftmesh_rules::notation::parse(&now, text).unwrap());
    }
    let [captured_over, landed] = [52, 61].map(|from| Action::PayTerritory { from });
    let line = search_later(&position, &now, 0, |_, action| action == captured_over);
    assert_eq!(line[0], landed);
}
