//! The losses of [`crate::step::loss`] for one row, with their gradients.

use super::heads::HeadOutputs;
use crate::net::channels::larger;
use crate::net::weights::{SCORES_PER_SEAT, SEATS};
use crate::step::loss::{HeadLosses, LossWeights, softened};
use crate::step::rows::{ABSENT, TrainingRow};

/// A logit further below the largest would send subnormal numbers through the backward pass, which are slow.
const LOGIT_MIN: f32 = -40.0;

/// Returns the cross-entropy of `targets` under the softmax of `logits`, in nats. Overwrites the logits with their
/// gradients, scaled by `factor`. Targets need not sum to 1.
pub(super) fn cross_entropy(logits: &mut [f32], targets: &[f32], factor: f32) -> f32 {
    let largest = logits.iter().copied().fold(f32::MIN, larger);
    let (mut sum, mut total, mut loss) = (0.0, 0.0, 0.0);
    for (logit, target) in logits.iter_mut().zip(targets) {
        loss += target * (largest - *logit);
        *logit = (*logit - largest).max(LOGIT_MIN).exp();
        sum += *logit;
        total += target;
    }
    let scale = total / sum;
    for (logit, target) in logits.iter_mut().zip(targets) {
        *logit = factor * (scale * *logit - target);
    }
    loss + total * sum.ln()
}

/// Returns the losses of a row, except for the owner loss, which is computed per cell. Overwrites `outputs` with the
/// gradients of the weighted total loss, scaled by `share`.
pub(super) fn losses(
    outputs: &mut HeadOutputs,
    row: &TrainingRow,
    weights: &LossWeights,
    share: f32,
) -> HeadLosses {
    let policy: Vec<f32> = row.policy.iter().map(|entry| entry.1).collect();
    let soft = softened(&row.policy);
    let (present, absent) = outputs.value.split_at_mut(row.players);
    absent.fill(0.0);
    HeadLosses {
        policy: cross_entropy(&mut outputs.policy.logits, &policy, share),
        value: cross_entropy(present, &row.value[..row.players], weights.value * share),
        owner: 0.0,
        rank: rank(&mut outputs.rank, row, weights.rank * share),
        scores: scores(&mut outputs.scores, row, weights.scores * share),
        soft: cross_entropy(&mut outputs.soft.logits, &soft, weights.soft * share),
        policy_entropy: crate::games::replay::entropy(policy.iter().copied()) as f32,
    }
}

fn rank(logits: &mut [f32], row: &TrainingRow, factor: f32) -> f32 {
    let mut loss = 0.0;
    for (logits, rank) in logits.as_chunks_mut::<SEATS>().0.iter_mut().zip(row.rank) {
        let mut target = [0.0; SEATS];
        if rank != ABSENT {
            target[usize::from(rank)] = 1.0 / row.players as f32;
        }
        loss += cross_entropy(logits, &target, factor);
    }
    loss
}

fn scores(outputs: &mut [f32], row: &TrainingRow, factor: f32) -> f32 {
    let present = row.players * SCORES_PER_SEAT;
    let mut loss = 0.0;
    let targets = row.scores.as_flattened();
    for (number, (output, target)) in outputs.iter_mut().zip(targets).enumerate() {
        let share = if number < present {
            1.0 / present as f32
        } else {
            0.0
        };
        let error = *output - target;
        loss += share * error * error;
        *output = 2.0 * factor * share * error;
    }
    loss
}
