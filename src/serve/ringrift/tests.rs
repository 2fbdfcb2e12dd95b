//! Tests of the conversions between `rules` and the game server's JSON.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use riftmesh_rules::{Cell, CellContent, Position, Seat};
use serde::Deserialize;
use serde_json::{Value, json};

use super::game_state::ServerGame;
use super::moves::{Coordinates, describe};
use crate::engine::game::legal_moves;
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

/// Returns the game server's state after `moves` random moves.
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
    for (configuration, seed) in ["hex8_2p", "square8_2p", "hex8_3p", "square8_4p"]
        .into_iter()
        .cycle()
        .zip(0..8)
    {
        let mut history = Vec::new();
        for (position, action) in random_game(configuration, seed) {
            let found = read(&game_state(&position, &history)).unwrap();
            assert_eq!(legal_moves(&found), legal_moves(&position), "{position}");
            assert_eq!(
                (found.flags(), found.tracker().rounds),
                (position.flags(), position.tracker().rounds)
            );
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
            Ok(mut position) => position.apply(legal_moves(&position)[0]),
            Err(_) => refused += 1,
        }
    }
    assert!((100..900).contains(&refused), "{refused}");
}
