//! The losses that training minimises, one for each head of the network.

use serde::{Deserialize, Serialize};

use crate::games::record::PROBABILITY_MIN;

/// The loss weights of the heads. The policy has weight 1.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LossWeights {
    pub value: f32,
    pub owner: f32,
    pub rank: f32,
    pub scores: f32,
    pub soft: f32,
}

impl Default for LossWeights {
    fn default() -> Self {
        Self {
            value: 4.0,
            owner: 0.15,
            rank: 0.2,
            scores: 0.1,
            soft: 0.5,
        }
    }
}

impl LossWeights {
    /// Returns the weights by which a training stops early. Against the winners of a few games, the value's loss is too
    /// noisy for its weight in training.
    #[must_use]
    pub fn for_validation(self) -> Self {
        Self { value: 1.0, ..self }
    }
}

pub(crate) const SOFT_TEMPERATURE: f32 = 4.0;

pub const HEADS: usize = 6;

/// Mean losses over rows. They are cross-entropies in nats, except for `scores`, which is a mean squared error.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct HeadLosses {
    pub policy: f32,
    pub value: f32,
    /// Cross-entropy per cell of the owner.
    pub owner: f32,
    /// Cross-entropy per player of the rank.
    pub rank: f32,
    pub scores: f32,
    pub soft: f32,
    /// The entropy of the policy targets, which is the lower bound of the policy loss.
    pub policy_entropy: f32,
}

impl HeadLosses {
    /// The weighted sum that training minimises.
    pub fn total(&self, weights: &LossWeights) -> f32 {
        self.policy
            + weights.value * self.value
            + weights.owner * self.owner
            + weights.rank * self.rank
            + weights.scores * self.scores
            + weights.soft * self.soft
    }

    pub fn named(&self) -> [(&'static str, f32); HEADS + 1] {
        [
            ("policy", self.policy),
            ("value", self.value),
            ("owner", self.owner),
            ("rank", self.rank),
            ("scores", self.scores),
            ("soft", self.soft),
            ("policy_entropy", self.policy_entropy),
        ]
    }

    /// Adds `other` scaled by `share`, to average over batches.
    pub fn add(&mut self, other: &Self, share: f32) {
        self.policy += share * other.policy;
        self.value += share * other.value;
        self.owner += share * other.owner;
        self.rank += share * other.rank;
        self.scores += share * other.scores;
        self.soft += share * other.soft;
        self.policy_entropy += share * other.policy_entropy;
    }
}

/// Returns the softened policy target: each probability to the power `1 / temperature`, renormalised. Probabilities too
/// small to be recorded count as `PROBABILITY_MIN`, because together they can be most of the softened target.
pub(crate) fn softened(policy: &[(u32, f32)]) -> Vec<f32> {
    const { assert!(SOFT_TEMPERATURE == 4.0, "two square roots make the power") };
    let softened = |entry: &(u32, f32)| entry.1.max(PROBABILITY_MIN).sqrt().sqrt();
    let mut shares: Vec<f32> = policy.iter().map(softened).collect();
    let sum: f32 = shares.iter().sum();
    shares.iter_mut().for_each(|share| *share /= sum);
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hundred moves that were each too unlikely to be recorded make up most of the softened target.
    #[test]
    fn softened_target_includes_unrecorded_moves() {
        let mut policy = vec![(0, 0.0); 101];
        policy[0].1 = 1.0;
        let target = softened(&policy);
        assert!((target.iter().sum::<f32>() - 1.0).abs() < 1e-5);
        let ratio = target[1] / target[0];
        assert!((ratio - 0.0178).abs() < 1e-3, "{ratio}");
    }
}
