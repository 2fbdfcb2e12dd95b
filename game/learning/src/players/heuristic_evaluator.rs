//! A search evaluator that follows fixed rules instead of a network.

use riftmesh_rules::{Action, Seat};
use riftmesh_search::{Evaluation, Evaluator, Leaf, heuristic_values};

use super::evaluator::{BatchAnswers, CountingEvaluator, EvaluatorCounts, evaluate_at_once};
use crate::decision::{Choice, Decision};

/// The softmax temperature that converts heuristic scores to win probabilities.
const TEMPERATURE: f64 = 3.0;
/// The factor that converts the log-odds of winning after a choice to the choice's prior logit.
const PRIOR_SCALE: f64 = 2.0;
/// The limit on log-odds, which would be infinite for a finished game.
const LOG_ODDS_MAX: f64 = 6.0;

/// Computes values by fixed rules, and priors from a one-ply lookahead. The default has the heuristic player's rules.
#[derive(Debug, Clone)]
pub struct HeuristicEvaluator {
    evaluate: fn(&Leaf<'_, Decision>) -> Evaluation,
    counts: EvaluatorCounts,
    answers: Vec<Evaluation>,
}

impl Default for HeuristicEvaluator {
    fn default() -> Self {
        Self {
            evaluate: evaluate_leaf,
            counts: EvaluatorCounts::default(),
            answers: Vec::new(),
        }
    }
}

impl HeuristicEvaluator {
    /// Returns the evaluator that counts material. It plays the first games of a run, because a network that is
    /// trained on the games of an untrained one learns their noise (ADR 0068).
    pub fn material() -> Self {
        Self {
            evaluate: super::material::evaluate,
            ..Self::default()
        }
    }
}

impl Evaluator<Decision> for HeuristicEvaluator {
    fn evaluate(&mut self, leaves: &[Leaf<'_, Decision>]) -> Vec<Evaluation> {
        evaluate_at_once(self, leaves)
    }
}

impl CountingEvaluator for HeuristicEvaluator {
    fn queue(&mut self, leaf: Leaf<'_, Decision>) {
        self.answers.push((self.evaluate)(&leaf));
    }

    fn flush(&mut self) -> BatchAnswers {
        self.counts.batches += u64::from(!self.answers.is_empty());
        self.counts.evaluations += self.answers.len() as u64;
        let (mut answers, mut next) = (std::mem::take(&mut self.answers), 0);
        Box::new(move |evaluation| {
            std::mem::swap(evaluation, &mut answers[next]);
            next += 1;
        })
    }

    fn counts(&self) -> EvaluatorCounts {
        self.counts
    }
}

fn evaluate_leaf(leaf: &Leaf<'_, Decision>) -> Evaluation {
    let logit = |choice: &Choice| PRIOR_SCALE * log_odds(leaf.game, *choice);
    Evaluation {
        logits: leaf.actions.iter().map(logit).collect(),
        values: heuristic_values(leaf.game.position(), TEMPERATURE),
    }
}

/// The log-odds that the decider wins after `choice`.
fn log_odds(decision: &Decision, choice: Choice) -> f64 {
    let Some(decider) = decision.decider() else {
        return 0.0;
    };
    let mut after = decision.clone();
    after.choose(choice, &mut |_| {});
    // After a swap (pie rule), the decider continues in the other seat.
    let seat = if choice == Choice::Act(Action::Swap) {
        Seat(1 - decider.0)
    } else {
        decider
    };
    let chance = heuristic_values(after.position(), TEMPERATURE)[seat.index()];
    (chance / (1.0 - chance))
        .ln()
        .clamp(-LOG_ODDS_MAX, LOG_ODDS_MAX)
}
