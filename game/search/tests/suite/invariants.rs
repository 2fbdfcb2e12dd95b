//! Invariants of every search of every game.

use proptest::prelude::*;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::SeedableRng;
use riftmesh_search::{
    Algorithm, Evaluator, GumbelSettings, PuctSettings, RootBatching, Search, SearchSettings, Step,
    Tactics, UniformEvaluator, run,
};

use crate::common::{GraphEvaluator, GraphGame, State};
use crate::graphs::{graphs, rotated, search};

fn algorithms() -> impl Strategy<Value = Algorithm> {
    let batching = prop_oneof![Just(RootBatching::Single), Just(RootBatching::Round)];
    let tactics = prop_oneof![Just(Tactics::Off), Just(Tactics::Thorough)];
    let settings = |(considered_max, batching, tactics, deepens)| GumbelSettings {
        considered_max,
        batching,
        tactics,
        deepens,
        ..GumbelSettings::default()
    };
    let gumbel = (1u32..8, batching, tactics, any::<bool>()).prop_map(settings);
    let puct = Algorithm::Puct(PuctSettings::default());
    prop_oneof![gumbel.prop_map(Algorithm::Gumbel), Just(puct)]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(200) })]

    #[test]
    fn restarted_search_equals_a_new_one(
        earlier in graphs(), (players, states) in graphs(), algorithm in algorithms(),
        simulations in (0u32..80, 0u32..80), seed: u64,
    ) {
        let rng = || Xoshiro256PlusPlus::seed_from_u64(seed);
        let settings = |simulations| SearchSettings { simulations, algorithm };
        let mut spent = Search::new(GraphGame::new(earlier.1, earlier.0), settings(simulations.0), &mut rng());
        run(&mut spent, &mut GraphEvaluator);
        let game = GraphGame::new(states, players);
        let mut restarted = spent.restart(game.clone(), settings(simulations.1), &mut rng());
        let outcome = run(&mut restarted, &mut GraphEvaluator);
        prop_assert_eq!((outcome, restarted.paths().collect()), search(game, settings(simulations.1), seed));
    }

    /// The budget is spent exactly, the target is a distribution, values are shares, the tree is bounded, and
    /// the same seed grows the same tree.
    #[test]
    fn budgets_targets_and_values_add_up(
        (players, states) in graphs(), algorithm in algorithms(), simulations in 0u32..80, seed: u64,
    ) {
        let settings = SearchSettings { simulations, algorithm };
        let game = GraphGame::new(states, players);
        let (outcome, paths) = search(game.clone(), settings, seed);
        prop_assert_eq!(outcome.visits.iter().sum::<u32>(), simulations);
        prop_assert_eq!(paths.len(), simulations as usize);
        prop_assert!((outcome.policy.iter().sum::<f64>() - 1.0).abs() < 1e-9);
        prop_assert!((outcome.values.seats(players).iter().sum::<f64>() - 1.0).abs() < 1e-9);
        prop_assert!(outcome.nodes <= simulations as usize + 1);
        prop_assert!(outcome.chosen < outcome.actions.len());
        prop_assert_eq!((outcome, paths), search(game, settings, seed));
    }

    /// Permuting the seats permutes the values and changes nothing else. The pie rule is disabled because it is
    /// specific to seats 0 and 1.
    #[test]
    fn renaming_seats_renames_values((players, mut states) in graphs(), algorithm in algorithms(), seed: u64) {
        states.iter_mut().for_each(|state| state.exchange = None);
        let settings = SearchSettings { simulations: 40, algorithm };
        let (plain, plain_paths) = search(GraphGame::new(states.clone(), players), settings, seed);
        let (renamed, paths) = search(GraphGame::new(rotated(&states, players), players), settings, seed);
        prop_assert_eq!(plain_paths, paths);
        prop_assert_eq!(plain.policy, renamed.policy);
        for seat in 0..players {
            prop_assert!((plain.values[seat] - renamed.values[(seat + 1) % players]).abs() < 1e-12);
        }
    }

    /// With round batching, the first round has one leaf under each considered root move.
    #[test]
    fn rounds_visit_each_considered_move_equally((players, states) in graphs(), seed: u64) {
        let gumbel = GumbelSettings { considered_max: 4, batching: RootBatching::Round, tactics: Tactics::Off, ..GumbelSettings::default() };
        let settings = SearchSettings { simulations: 16, algorithm: Algorithm::Gumbel(gumbel) };
        let (outcome, paths) = search(GraphGame::new(states, players), settings, seed);
        let considered = outcome.visits.len().min(4);
        let mut first: Vec<u32> = paths[..considered].iter().map(|path| path[0]).collect();
        first.sort_unstable();
        first.dedup();
        prop_assert_eq!(first.len(), considered);
    }
}

fn choice(mover: usize, value: [f64; 2], children: &[usize]) -> State {
    State::new(mover, &value, children)
}

fn result(value: [f64; 2]) -> State {
    State::new(0, &value, &[])
}

fn without_noise(states: Vec<State>, simulations: u32) -> Search<GraphGame> {
    let settings = SearchSettings::gumbel(simulations);
    Search::with_noise(GraphGame::new(states, 2), settings, Vec::new())
}

/// Every search plays an immediate win for either mover, even if the other moves are evaluated optimistically.
#[test]
fn proven_win_in_one_is_played() {
    for mover in 0..2 {
        let mut won = [0.0; 2];
        won[mover] = 1.0;
        let mut hopeful = [0.1; 2];
        hopeful[mover] = 0.9;
        let states = vec![
            choice(mover, hopeful, &[1, 1, 2, 1]),
            choice(1 - mover, hopeful, &[3, 3]),
            result(won),
            choice(mover, hopeful, &[4]),
            result([1.0 - won[0], 1.0 - won[1]]),
        ];
        for settings in [
            SearchSettings::gumbel(16),
            SearchSettings::gumbel(64),
            SearchSettings::puct(64),
            SearchSettings::fixed_depth(20),
            SearchSettings::best_first(16),
            SearchSettings::best_first(64),
        ] {
            for seed in 0..20 {
                let (outcome, _) = search(GraphGame::new(states.clone(), 2), settings, seed);
                assert_eq!(outcome.action(), 2, "{settings:?} seed {seed}");
            }
        }
    }
}

/// The evaluator likes the first move, but the reply to it wins by force, two decisions later.
#[test]
fn a_move_that_is_proven_to_lose_gets_no_share() {
    let states = vec![
        choice(0, [0.5, 0.5], &[1, 4]),
        choice(1, [0.99, 0.01], &[2]),
        choice(0, [0.99, 0.01], &[3; 30]),
        result([0.0, 1.0]),
        choice(1, [0.01, 0.99], &[5]),
        choice(0, [0.01, 0.99], &[4]),
    ];
    let (outcome, _) = search(GraphGame::new(states, 2), SearchSettings::gumbel(6), 1);
    assert_eq!((outcome.action(), outcome.policy[0]), (1, 0.0));
    assert_eq!(outcome.move_values[0].unwrap()[0], 0.0);
}

#[test]
fn pie_rule_exchanges_the_first_two_seats() {
    let mut root = choice(1, [0.5, 0.5], &[1, 2]);
    root.exchange = Some(0);
    let states = vec![
        root,
        choice(1, [0.9, 0.1], &[3]),
        choice(0, [0.6, 0.4], &[3]),
        result([1.0, 0.0]),
    ];
    let (outcome, _) = search(GraphGame::new(states, 2), SearchSettings::gumbel(12), 1);
    assert_eq!(outcome.action(), 0);
    let swap = outcome.move_values[0].unwrap();
    assert!(swap[1] > 0.9 && swap[0] < 0.1, "{swap:?}");
}

#[test]
fn zero_simulations_play_the_policy() {
    let mut states = vec![choice(0, [0.5, 0.5], &[1, 1, 1]), result([1.0, 0.0])];
    states[0].logits = vec![0.0, 2.0, 1.0];
    let gumbel = GumbelSettings {
        noise_scale: 0.0,
        ..GumbelSettings::default()
    };
    let settings = Algorithm::Gumbel(gumbel).with_budget(0);
    let (outcome, _) = search(GraphGame::new(states, 2), settings, 0);
    assert_eq!(outcome.action(), 1);
    assert!(outcome.policy[1] > outcome.policy[2] && outcome.policy[2] > outcome.policy[0]);
}

/// Each position is evaluated once, and stepping twice asks for the same leaves.
#[test]
fn positions_are_evaluated_once() {
    let states = vec![
        choice(0, [0.5, 0.5], &[1, 2]),
        choice(1, [0.5, 0.5], &[3, 3]),
        result([0.0, 1.0]),
        result([1.0, 0.0]),
    ];
    let mut search = without_noise(states, 10);
    assert_eq!(search.step(), search.step());
    assert_eq!(search.leaves().len(), 1);
    let mut asked = 0;
    while search.step() == Step::Evaluate {
        let leaves: Vec<_> = search.leaves().collect();
        asked += leaves.len();
        let evaluations = UniformEvaluator.evaluate(&leaves);
        search.resume(evaluations);
    }
    let outcome = search.outcome();
    assert_eq!(asked, 2);
    assert_eq!(outcome.visits.iter().sum::<u32>(), 10);
}

#[test]
#[should_panic(expected = "not finite")]
fn evaluations_that_are_not_finite_stop_the_search() {
    let mut states = vec![choice(0, [0.5, 0.5], &[1, 1]), result([1.0, 0.0])];
    states[0].logits[1] = f64::NAN;
    run(&mut without_noise(states, 4), &mut GraphEvaluator);
}

#[test]
fn uniform_evaluations_find_a_forced_win() {
    let states = vec![
        choice(0, [0.5, 0.5], &[1, 2]),
        choice(1, [0.5, 0.5], &[3, 4]),
        choice(1, [0.5, 0.5], &[3, 3]),
        result([1.0, 0.0]),
        result([0.0, 1.0]),
    ];
    let mut search = without_noise(states, 32);
    assert_eq!(run(&mut search, &mut UniformEvaluator).action(), 1);
}
