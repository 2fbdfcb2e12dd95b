//! The arithmetic of one tree node: completed values, the improved policy, and the scores that pick a move.
//!
//! Slices are indexed by legal move. `q` is a move's mean value for the mover, and is read only where `visits` is not
//! zero.

use serde::{Deserialize, Serialize};

use crate::PuctSettings;

/// Converts move values to logit offsets (the sigma transform of Gumbel AlphaZero).
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ValueTransform {
    /// A value is multiplied by `scale * (visits_offset + highest visit count)`. Use 0.3 to 1 for win probabilities
    /// that are not rescaled.
    pub scale: f64,
    /// Added to the highest visit count, so that values have an effect from the first visit.
    pub visits_offset: f64,
    /// If true, min-max normalises each node's values to [0, 1]. This suits games with an unknown value range, but
    /// amplifies noise when all moves are equal, so it is off for win probabilities.
    pub rescale: bool,
    /// If true, unvisited moves get a mix of the node's evaluation and the values of its visited moves. Otherwise they
    /// get the evaluation alone.
    pub mix: bool,
}

impl Default for ValueTransform {
    fn default() -> Self {
        Self {
            scale: 1.0,
            visits_offset: 50.0,
            rescale: false,
            mix: true,
        }
    }
}

/// The move statistics of a tree node, from its mover's perspective.
#[derive(Debug, Clone, Copy)]
pub struct TreeNodeView<'a> {
    pub logits: &'a [f64],
    pub visits: &'a [u32],
    /// The mean value of each move; meaningless for unvisited moves.
    pub q: &'a [f64],
    /// The evaluator's value of the node itself.
    pub raw: f64,
}

/// The minimum divisor when rescaling, which avoids dividing by zero if all values are equal.
const SPAN_MIN: f64 = 1e-8;

impl ValueTransform {
    /// The value given to unvisited moves.
    pub fn mixed_value(&self, node: TreeNodeView<'_>) -> f64 {
        let total: u32 = node.visits.iter().sum();
        if total == 0 || !self.mix {
            return node.raw;
        }
        let max = maximum(node.logits);
        let (mut weight, mut weighted) = (0.0, 0.0);
        for i in (0..node.visits.len()).filter(|i| node.visits[*i] > 0) {
            // The lower bound avoids dividing by zero if the priors of all visited moves underflow.
            let prior = (node.logits[i] - max).exp().max(f64::MIN_POSITIVE);
            weight += prior;
            weighted += prior * node.q[i];
        }
        let total = f64::from(total);
        (node.raw + total * weighted / weight) / (total + 1.0)
    }

    /// The value of each move: its mean where visited, else [`mixed_value`](Self::mixed_value).
    pub fn completed_q(&self, node: TreeNodeView<'_>) -> impl Iterator<Item = f64> {
        let mixed = self.mixed_value(node);
        let complete = move |(&q, &visits): (&f64, &u32)| if visits > 0 { q } else { mixed };
        node.q.iter().zip(node.visits).map(complete)
    }

    /// Returns the logit offsets: completed values, optionally rescaled, times `(visits_offset + max visits) * scale`.
    pub fn scaled_q(&self, node: TreeNodeView<'_>) -> Vec<f64> {
        let mut q = Vec::new();
        self.write_scaled_q(node, &mut q);
        q
    }

    fn write_scaled_q(&self, node: TreeNodeView<'_>, q: &mut Vec<f64>) {
        q.clear();
        q.extend(self.completed_q(node));
        if self.rescale {
            rescale(q);
        }
        let visits_max = node.visits.iter().copied().fold(0, u32::max);
        let factor = (self.visits_offset + f64::from(visits_max)) * self.scale;
        q.iter_mut().for_each(|value| *value *= factor);
    }

    /// softmax(logits + scaled values): better than the evaluator's policy wherever the values are right. At the
    /// root it is the training target.
    pub fn improved_policy(&self, node: TreeNodeView<'_>) -> Vec<f64> {
        let mut scores = Vec::new();
        self.write_improved_logits(node, &mut scores);
        softmax_in_place(&mut scores);
        scores
    }

    /// Overwrites `scores` with the logits of the [`improved_policy`](Self::improved_policy).
    pub(crate) fn write_improved_logits(&self, node: TreeNodeView<'_>, scores: &mut Vec<f64>) {
        self.write_scaled_q(node, scores);
        for (score, logit) in scores.iter_mut().zip(node.logits) {
            *score += logit;
        }
    }

    /// Scores below the root: the improved policy minus the share of visits each move already has.
    pub fn interior_scores(&self, node: TreeNodeView<'_>) -> Vec<f64> {
        let mut scores = self.improved_policy(node);
        let total = f64::from(1 + node.visits.iter().sum::<u32>());
        for (score, visits) in scores.iter_mut().zip(node.visits) {
            *score -= f64::from(*visits) / total;
        }
        scores
    }

    /// Scores at the root: noise + logit (relative to the largest) + scaled value. Moves beyond the end of `noise` are
    /// left out.
    pub fn root_scores(&self, node: TreeNodeView<'_>, noise: &[f64]) -> Vec<f64> {
        let max = maximum(node.logits);
        let mut scores = self.scaled_q(node);
        scores.truncate(noise.len());
        for (i, score) in scores.iter_mut().enumerate() {
            *score = *score + noise[i] + (node.logits[i] - max);
        }
        scores
    }
}

/// PUCT scores: values mapped from [`value_min`, `value_max`] to [0, 1], 0 where unvisited, plus exploration in
/// proportion to `priors`.
pub fn puct_scores(settings: &PuctSettings, node: TreeNodeView<'_>, priors: &[f64]) -> Vec<f64> {
    let own = f64::from(1 + node.visits.iter().sum::<u32>());
    let exploration =
        own.sqrt() * (settings.c_init + ((own + settings.c_base + 1.0) / settings.c_base).ln());
    let span = settings.value_max - settings.value_min;
    let score = |i: usize| {
        let visits = node.visits[i];
        let value = if visits > 0 {
            (node.q[i] - settings.value_min) / span
        } else {
            0.0
        };
        value + exploration * priors[i] / f64::from(1 + visits)
    };
    (0..node.visits.len()).map(score).collect()
}

pub fn softmax(logits: &[f64]) -> Vec<f64> {
    let mut probabilities = logits.to_vec();
    softmax_in_place(&mut probabilities);
    probabilities
}

/// The index of the greatest score, the first one on ties. `scores` must not be empty.
pub fn argmax(scores: &[f64]) -> usize {
    let (mut best, mut most) = (0, scores[0]);
    for (i, &score) in scores.iter().enumerate() {
        if score > most {
            (best, most) = (i, score);
        }
    }
    best
}

/// Returns the `count` of the `moves` with the greatest `scores`, the best first and the lower index first on ties.
pub(crate) fn highest(scores: &[f64], mut moves: Vec<usize>, count: usize) -> Vec<usize> {
    let order = |a: &usize, b: &usize| scores[*b].total_cmp(&scores[*a]).then(a.cmp(b));
    if count < moves.len() {
        moves.select_nth_unstable_by(count, order);
        moves.truncate(count);
    }
    moves.sort_unstable_by(order);
    moves
}

fn softmax_in_place(scores: &mut [f64]) {
    let max = maximum(scores);
    let mut sum = 0.0;
    for score in scores.iter_mut() {
        *score = (*score - max).exp();
        sum += *score;
    }
    scores.iter_mut().for_each(|score| *score /= sum);
}

fn rescale(values: &mut [f64]) {
    let min = values.iter().copied().fold(f64::INFINITY, f64::min);
    let span = (maximum(values) - min).max(SPAN_MIN);
    values
        .iter_mut()
        .for_each(|value| *value = (*value - min) / span);
}

/// Returns the greatest value. Keeps several running maxima, so that the loop compiles to vector instructions.
#[inline]
pub(crate) fn maximum(values: &[f64]) -> f64 {
    const LANES: usize = 4;
    let larger = |most: f64, value: &f64| if *value > most { *value } else { most };
    let (chunks, rest) = values.as_chunks::<LANES>();
    let mut lanes = [f64::NEG_INFINITY; LANES];
    for chunk in chunks {
        lanes = std::array::from_fn(|i| larger(lanes[i], &chunk[i]));
    }
    lanes.iter().chain(rest).fold(f64::NEG_INFINITY, larger)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn highest_agrees_with_a_stable_sort(
            scores in prop::collection::vec((-5..5).prop_map(f64::from), 0..60),
            count in 0..70usize,
        ) {
            let mut sorted: Vec<usize> = (0..scores.len()).collect();
            let found = highest(&scores, sorted.clone(), count);
            sorted.sort_by(|a, b| scores[*b].total_cmp(&scores[*a]));
            sorted.truncate(count);
            prop_assert_eq!(found, sorted);
        }
    }
}
