//! Random game graphs, and searches of them.

use proptest::prelude::*;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::SeedableRng;
use riftmesh_search::{Search, SearchOutcome, SearchSettings, SeatValues, run};

use crate::common::{GraphEvaluator, GraphGame, State};

const STATES: usize = 24;

/// Random game graphs: every state leads only to later ones, the last third is finished games.
pub fn graphs() -> impl Strategy<Value = (usize, Vec<State>)> {
    (2usize..=4).prop_flat_map(|players| {
        let states: Vec<_> = (0..STATES).map(|at| state(at, players)).collect();
        (Just(players), states)
    })
}

fn state(at: usize, players: usize) -> BoxedStrategy<State> {
    if at >= STATES * 2 / 3 {
        let won = move |winner| State::new(0, SeatValues::winner(winner).seats(players), &[]);
        return (0..players).prop_map(won).boxed();
    }
    let moves = prop::collection::vec((-3.0..3.0f64, at + 1..STATES), 1..7);
    let exchange =
        prop::option::weighted(0.3, 0usize..7).prop_map(move |e| e.filter(|_| players == 2));
    let weights = prop::collection::vec(0.01..1.0f64, players);
    (0..players, weights, moves, exchange)
        .prop_map(|(mover, weights, moves, exchange)| {
            let sum: f64 = weights.iter().sum();
            let (logits, children) = moves.into_iter().unzip();
            State {
                mover,
                terminal: false,
                value: weights.iter().map(|w| w / sum).collect(),
                logits,
                children,
                exchange,
            }
        })
        .boxed()
}

/// Searches the graph using its stored evaluations. Returns the outcome and the simulation paths.
pub fn search(
    game: GraphGame,
    settings: SearchSettings,
    seed: u64,
) -> (SearchOutcome<usize>, Vec<Vec<u32>>) {
    let mut search = Search::new(game, settings, &mut Xoshiro256PlusPlus::seed_from_u64(seed));
    let outcome = run(&mut search, &mut GraphEvaluator);
    (outcome, search.paths().collect())
}

/// Renames seat `s` to `s + 1` (the last to 0) everywhere in a graph.
pub fn rotated(states: &[State], players: usize) -> Vec<State> {
    let rotate = |state: &State| {
        let mut state = state.clone();
        state.mover = (state.mover + 1) % players;
        state.value.rotate_right(1);
        state
    };
    states.iter().map(rotate).collect()
}
