//! Toy games for the search tests: a game graph read from data, played as a tree.

use std::sync::Arc;

use riftmesh_search::{Evaluation, Evaluator, Game, Leaf, SeatValues};
use serde::Deserialize;

#[derive(Debug, Clone, Deserialize)]
pub struct State {
    /// Seat to choose; ignored when terminal.
    pub mover: usize,
    pub terminal: bool,
    /// The evaluator's values, or the exact result.
    pub value: Vec<f64>,
    pub logits: Vec<f64>,
    /// The state that each move leads to.
    pub children: Vec<usize>,
    /// The move that exchanges seats 0 and 1, if there is one.
    #[serde(default)]
    pub exchange: Option<usize>,
}

impl State {
    /// A state whose moves have logits of zero. Without moves it is a finished game.
    pub fn new(mover: usize, value: &[f64], children: &[usize]) -> Self {
        Self {
            mover,
            terminal: children.is_empty(),
            value: value.to_vec(),
            logits: vec![0.0; children.len()],
            children: children.to_vec(),
            exchange: None,
        }
    }
}

/// A position of a graph; moves are numbered from 0.
#[derive(Debug, Clone)]
pub struct GraphGame {
    states: Arc<Vec<State>>,
    /// The numbers from 0, enough for the moves of any state.
    moves: Arc<Vec<usize>>,
    players: usize,
    at: usize,
}

impl GraphGame {
    /// The game that starts at state 0.
    pub fn new(states: Vec<State>, players: usize) -> Self {
        let most = states.iter().map(|state| state.children.len()).max();
        Self {
            states: Arc::new(states),
            moves: Arc::new((0..most.unwrap_or(0)).collect()),
            players,
            at: 0,
        }
    }

    fn state(&self) -> &State {
        &self.states[self.at]
    }
}

impl Game for GraphGame {
    type Action = usize;

    fn players(&self) -> usize {
        self.players
    }

    fn mover(&self) -> Option<usize> {
        (!self.state().terminal).then(|| self.state().mover)
    }

    fn terminal_values(&self) -> SeatValues {
        SeatValues::new(&self.state().value)
    }

    fn actions(&self) -> &[usize] {
        &self.moves[..self.state().children.len()]
    }

    fn exchanges_seats(&self, action: usize) -> bool {
        self.state().exchange == Some(action)
    }

    fn follow(&mut self, parent: &Self, action: usize) {
        self.clone_from(parent);
        self.at = parent.state().children[action];
    }
}

pub struct GraphEvaluator;

impl Evaluator<GraphGame> for GraphEvaluator {
    fn evaluate(&mut self, leaves: &[Leaf<'_, GraphGame>]) -> Vec<Evaluation> {
        let answer = |leaf: &Leaf<'_, GraphGame>| Evaluation {
            logits: leaf.game.state().logits.clone(),
            values: SeatValues::new(&leaf.game.state().value),
        };
        leaves.iter().map(answer).collect()
    }
}
