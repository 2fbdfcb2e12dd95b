//! Evaluators: the sources of priors and values.

use crate::{Game, Search, SearchOutcome, SeatValues, Step};

#[derive(Debug)]
pub struct Leaf<'a, G: Game> {
    /// The position; not a finished game.
    pub game: &'a G,
    /// Its legal moves in the game's order.
    pub actions: &'a [G::Action],
}

impl<G: Game> Clone for Leaf<'_, G> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<G: Game> Copy for Leaf<'_, G> {}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Evaluation {
    /// One finite logit per legal move, in the order of [`Leaf::actions`].
    pub logits: Vec<f64>,
    /// The expected result of every seat.
    pub values: SeatValues,
}

pub trait Evaluator<G: Game> {
    /// One evaluation per leaf, in their order.
    fn evaluate(&mut self, leaves: &[Leaf<'_, G>]) -> Vec<Evaluation>;
}

#[derive(Debug, Clone, Copy, Default)]
pub struct UniformEvaluator;

impl<G: Game> Evaluator<G> for UniformEvaluator {
    fn evaluate(&mut self, leaves: &[Leaf<'_, G>]) -> Vec<Evaluation> {
        let uniform = |leaf: &Leaf<'_, G>| Evaluation {
            logits: vec![0.0; leaf.actions.len()],
            values: SeatValues::even(leaf.game.players()),
        };
        leaves.iter().map(uniform).collect()
    }
}

/// Runs a search to its end on the calling thread.
pub fn run<G: Game>(
    search: &mut Search<G>,
    evaluator: &mut impl Evaluator<G>,
) -> SearchOutcome<G::Action> {
    while search.step() == Step::Evaluate {
        let leaves: Vec<_> = search.leaves().collect();
        let evaluations = evaluator.evaluate(&leaves);
        search.resume(evaluations);
    }
    search.outcome()
}
