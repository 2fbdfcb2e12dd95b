//! The players without a network, and the solver against a plain brute force.

use std::collections::BTreeSet;

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::SeedableRng;
use riftmesh_base::Engine::{self, Heuristic, Racer, Random, TwoTurn, WallBuilder};
use riftmesh_rules::{Configuration, Position, RuleOptions, Seat, VictoryRule};
use riftmesh_search::fixed_action;
use riftmesh_search::proofs::TurnGoal;
use riftmesh_search::turns::{TurnWalker, is_between_turns};

/// Only one marker is missing from a wall that takes the board.
const WALL: &str =
    "RR1;hex8;2;A;1;RP;-;-;2:1+2+:0:0;0;9,9,2/3,8,2;49:2,50:2,56:2,57:2222;/8,52;18,35/23,44";

fn start(name: &str) -> Position {
    Position::start(name.parse().unwrap(), RuleOptions::default())
}

/// Returns the end of each turn of a game in which `engines` take the seats in turn.
fn game(mut position: Position, engines: &[Engine], seed: u64) -> impl Iterator<Item = Position> {
    let (mut rng, mut legal) = (Xoshiro256PlusPlus::seed_from_u64(seed), Vec::new());
    let positions = std::iter::from_fn(move || {
        let engine = engines[position.to_move()?.index() % engines.len()];
        position.legal(&mut legal);
        let action = fixed_action(engine, &position, &legal, &mut rng).unwrap();
        position.try_apply(action).unwrap();
        Some(position.clone())
    });
    positions.filter(is_between_turns)
}

fn ends(position: &Position) -> Vec<Position> {
    let after = |action| {
        let mut next = position.clone();
        next.apply(action);
        if is_between_turns(&next) {
            vec![next]
        } else {
            ends(&next)
        }
    };
    let legal = position.legal_actions();
    legal.into_iter().flat_map(after).collect()
}

/// True if `seat` wins within `turns` turns of all players, whatever the others do.
fn wins(seat: Seat, position: &Position, turns: u32) -> bool {
    match position.to_move() {
        None => position.outcome().unwrap().winner == seat,
        Some(_) if turns == 0 => false,
        Some(mover) if mover == seat => ends(position).iter().any(|end| wins(seat, end, turns - 1)),
        Some(_) => ends(position).iter().all(|end| wins(seat, end, turns - 1)),
    }
}

/// True if `depth` turns in a row have at most `room` ends.
fn is_small(position: &Position, depth: u32, room: &mut u32) -> bool {
    let is_over = |_: &[_], end: &Position| {
        *room -= 1;
        *room == 0 || (depth > 1 && !is_small(end, depth - 1, room))
    };
    !TurnWalker::default().find(position, |_, _| {}, is_over)
}

/// The last turns of a game are the ones with wins, and often have few enough turns for a brute force.
#[test]
fn the_solver_agrees_with_a_brute_force() {
    let mut seen = BTreeSet::new();
    let names = ["hex8_2p", "square8_2p", "hex8_3p", "square8_4p"];
    for (seed, name) in (0..40).zip(names.iter().cycle()) {
        let positions: Vec<_> = game(start(name), &[Random], seed).collect();
        for position in positions.iter().rev().skip(1).take(5) {
            let seat = position.to_move().unwrap();
            let is_met = |goal, end: &Position| match (goal, end.to_move()) {
                (TurnGoal::Win, _) | (_, None) => wins(seat, end, 0),
                (TurnGoal::Defend, Some(next)) => next == seat || !wins(next, end, 1),
                (TurnGoal::WinInTwo, Some(next)) => wins(seat, end, 1 + u32::from(next != seat)),
            };
            let depths = 1..=if name.ends_with("2p") { 3 } else { 2 };
            let goals = depths.take_while(|depth| is_small(position, *depth, &mut 10_000));
            for (_, goal) in goals.zip(TurnGoal::ALL) {
                let ends = ends(position);
                let exists = ends.iter().any(|end| is_met(goal, end));
                let found = [goal.can_be_met(position), goal.is_met(position, &ends[0])];
                let expected = [exists, is_met(goal, &ends[0])].map(Some);
                assert_eq!(found, expected, "{goal:?} {position}");
                seen.insert((goal, exists));
            }
        }
    }
    assert_eq!(seen.len(), 6, "each goal was both possible and impossible");
}

#[test]
fn a_wall_that_takes_the_board_is_proven_and_found() {
    let position = Position::parse(WALL, RuleOptions::default()).unwrap();
    let end = game(position.clone(), &[TwoTurn], 1).next().unwrap();
    assert_eq!(end.outcome().unwrap().winner, Seat(0));
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    assert_eq!(TurnGoal::of(&position, &end, &mut rng), Some(TurnGoal::Win));
}

#[test]
fn a_seed_repeats_the_rivals_on_every_configuration() {
    for configuration in Configuration::ALL {
        let engines = [Engine::RIVALS[configuration.players() - 2], TwoTurn];
        let play = || game(start(&configuration.to_string()), &engines, 1).nth(1);
        assert_eq!(play().unwrap(), play().unwrap());
    }
}

#[test]
fn each_rival_beats_the_heuristic_in_its_own_way() {
    for (rival, name, rule) in [
        (TwoTurn, "square8_2p", VictoryRule::TerritoryControl),
        (Racer, "hex8_2p", VictoryRule::RingElimination),
        (WallBuilder, "square8_2p", VictoryRule::TerritoryControl),
    ] {
        let end = game(start(name), &[Heuristic, rival], 1).last().unwrap();
        let outcome = end.outcome().unwrap();
        assert_eq!((outcome.winner, outcome.rule), (Seat(1), rule), "{rival:?}");
    }
}

/// Ratings are anchored to it, so it has to be clearly stronger than random play, on every seat.
#[test]
fn heuristic_player_beats_random_play() {
    for name in ["hex8_2p", "square8_2p"] {
        let won = |seed: &u64| {
            let (seat, mut engines) = (Seat((seed % 2) as u8), [Random; 2]);
            engines[seat.index()] = Heuristic;
            wins(seat, &game(start(name), &engines, *seed).last().unwrap(), 0)
        };
        let wins = (0..20).filter(won).count();
        assert!(wins >= 16, "{name}: {wins} of 20");
    }
}

/// A version of the heuristic player is frozen: with the same seed it ends in the same position for ever.
#[test]
fn heuristic_player_is_frozen() {
    let end = |name, engines| game(start(name), engines, 1).last().unwrap().text_hash();
    assert_eq!(end("hex8_2p", &[Heuristic]), 14_003_949_051_820_353_626);
    assert_eq!(end("square8_2p", &[Heuristic]), 6_827_851_185_526_983_559);
    let last_seat = [Random, Random, Heuristic];
    assert_eq!(end("hex8_3p", &last_seat), 17_390_670_586_191_165_747);
}
