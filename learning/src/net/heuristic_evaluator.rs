//! A search evaluator that uses the heuristic instead of a network. It plays the first games of a run.
//!
//! An untrained network's values are noise, and a network trained on a few hundred of its games learns that noise: in
//! measurements it still lost 10 or more of 40 games to the untrained network. Games guided by the heuristic are
//! meaningful from the start, so the first trained network already learns the value of rings and territory (ADR 0008).

use riftmesh_rules::{Action, Seat};
use riftmesh_search::{Evaluation, Evaluator, Leaf, heuristic_values};

use super::evaluator::{BatchAnswers, CountingEvaluator, EvaluatorCounts, evaluate_at_once};
use crate::games::decision::{Choice, Decision};

/// The softmax temperature that converts heuristic scores to win probabilities.
const TEMPERATURE: f64 = 3.0;
/// The factor that converts the log-odds of winning after a choice to the choice's prior logit.
const PRIOR_SCALE: f64 = 2.0;
/// The limit on log-odds, which would be infinite for a finished game.
const LOG_ODDS_MAX: f64 = 6.0;

/// Computes values with the heuristic, and priors from a one-ply lookahead.
#[derive(Debug, Clone, Default)]
pub struct HeuristicEvaluator {
    counts: EvaluatorCounts,
    /// The evaluations of the queued leaves.
    answers: Vec<Evaluation>,
}

impl Evaluator<Decision> for HeuristicEvaluator {
    fn evaluate(&mut self, leaves: &[Leaf<'_, Decision>]) -> Vec<Evaluation> {
        evaluate_at_once(self, leaves)
    }
}

impl CountingEvaluator for HeuristicEvaluator {
    fn queue(&mut self, leaf: Leaf<'_, Decision>) {
        self.answers.push(evaluate_leaf(&leaf));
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
pub(crate) fn log_odds(decision: &Decision, choice: Choice) -> f64 {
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
