//! Compares the minimax searches with a plain recursion over the whole game graph.

use proptest::prelude::*;
use riftmesh_search::{Algorithm, FixedDepthSettings, SearchSettings, SeatValues};

use crate::common::{GraphGame, State};
use crate::graphs::{graphs, rotated, search};

/// Returns the full-width minimax value of a state to `depth`, and the number of positions below it.
fn solve(states: &[State], at: usize, depth: u32) -> (SeatValues, usize) {
    let state = &states[at];
    let mut best = SeatValues::new(&state.value);
    if state.terminal || depth == 0 {
        return (best, 0);
    }
    let mut positions = 0;
    for (edge, child) in state.children.iter().enumerate() {
        let (values, below) = solve(states, *child, depth - 1);
        let values = values.seats_exchanged(state.exchange == Some(edge));
        if edge == 0 || values[state.mover] > best[state.mover] {
            best = values;
        }
        positions += 1 + below;
    }
    (best, positions)
}

/// All expanded replies lose, but a winning reply was never expanded. The move's value must not be treated as exact.
#[test]
fn move_with_unexpanded_replies_is_not_solved() {
    const CHAIN: usize = 60;
    let state = |mover, value: f64, children: Vec<usize>| {
        State::new(mover, &[value, 1.0 - value], &children)
    };
    let mut states = vec![state(0, 0.5, vec![1, 12]), state(1, 0.9, (2..12).collect())];
    states[1].logits = (0..10).map(|reply| -f64::from(reply)).collect();
    states.extend((0..10).map(|reply| state(0, f64::from(u8::from(reply != 8)), Vec::new())));
    states.extend((0..CHAIN).map(|at| state(1, 0.6, vec![13 + at])));
    states.push(state(1, 0.6, Vec::new()));
    let settings = SearchSettings::best_first(32);
    let (outcome, _) = search(GraphGame::new(states, 2), settings, 0);
    assert_eq!(outcome.visits[0], 9, "eight of ten replies were seen");
    assert_eq!(outcome.chosen, 1);
}

/// Checks that a search sees the whole graph to `depth`, and that the root and the chosen move have the exact value.
fn assert_exact(states: &[State], players: usize, depth: u32, settings: SearchSettings) {
    let ((worth, positions), mover) = (solve(states, 0, depth), states[0].mover);
    let (outcome, paths) = search(GraphGame::new(states.to_vec(), players), settings, 0);
    assert_eq!((outcome.values, paths.len()), (worth, positions));
    assert_eq!(
        outcome.move_values[outcome.chosen].unwrap()[mover],
        worth[mover]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(200) })]

    #[test]
    fn a_fixed_depth_is_searched_exactly((players, states) in graphs(), depth in 1u32..4) {
        let settings = Algorithm::FixedDepth(FixedDepthSettings { depth }).with_budget(2_000);
        assert_exact(&states, players, depth, settings);
    }

    #[test]
    fn best_first_search_solves_small_games((players, states) in graphs()) {
        prop_assume!(solve(&states, 0, u32::MAX).1 < 3_000);
        assert_exact(&states, players, u32::MAX, SearchSettings::best_first(4_000));
    }

    /// With a small budget, a search stays within it, returns a valid policy, is deterministic, and is unaffected by
    /// permuting the seats.
    #[test]
    fn small_budgets_are_not_exceeded(
        (players, mut states) in graphs(), simulations in 0u32..80, best_first: bool, seed: u64,
    ) {
        states.iter_mut().for_each(|state| state.exchange = None);
        let settings = match best_first {
            true => SearchSettings::best_first(simulations),
            false => SearchSettings::fixed_depth(simulations),
        };
        let plain = search(GraphGame::new(states.clone(), players), settings, seed);
        let (outcome, paths) = &plain;
        prop_assert!(paths.len() <= simulations as usize);
        prop_assert_eq!(outcome.visits.iter().sum::<u32>() as usize, paths.len());
        prop_assert_eq!(outcome.nodes, paths.len() + 1);
        prop_assert!((outcome.policy.iter().sum::<f64>() - 1.0).abs() < 1e-9);
        prop_assert_eq!(&plain, &search(GraphGame::new(states.clone(), players), settings, seed));
        let renamed = search(GraphGame::new(rotated(&states, players), players), settings, seed);
        prop_assert_eq!(paths, &renamed.1);
        prop_assert_eq!(outcome.chosen, renamed.0.chosen);
        for seat in 0..players {
            prop_assert_eq!(outcome.values[seat], renamed.0.values[(seat + 1) % players]);
        }
    }
}
