//! Batched network inference. Only the logits of legal actions are returned.

use std::sync::Arc;

use super::batch::{NetEvaluations, PositionBatch};
use super::weights::SEATS;
use crate::encode::PackedSquare;

#[derive(Debug, Clone, Copy)]
pub struct PositionInput<'a> {
    /// The input planes of each of the `side * side` squares.
    pub squares: &'a [PackedSquare],
    pub globals: &'a [f32],
    /// Dense indices of the legal actions: `plane * cells + cell`, then the specials.
    pub actions: &'a [u32],
    pub players: usize,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct NetEvaluation<'a> {
    /// One logit per legal action, in their order.
    pub logits: &'a [f32],
    /// Each player's win probability, relative to the decider. Sums to 1 and is zero for empty seats.
    pub values: [f32; SEATS],
}

pub trait Inference {
    /// One evaluation per position, in order.
    fn infer(&mut self, batch: &[PositionInput<'_>]) -> NetEvaluations;

    /// Like [`infer`](Self::infer), but a network that computes on other threads need not copy the positions.
    fn infer_shared(&mut self, batch: &Arc<PositionBatch>) -> NetEvaluations {
        self.infer(&batch.inputs(0..batch.len()).collect::<Vec<_>>())
    }
}

/// Softmax of value logits over the first `players` seats.
pub(crate) fn softmax_present(logits: &[f32], players: usize) -> [f32; SEATS] {
    let mut values = [0.0; SEATS];
    values[..players].copy_from_slice(&logits[..players]);
    softmax(&mut values[..players]);
    values
}

pub(crate) fn softmax(logits: &mut [f32]) {
    let largest = logits.iter().copied().fold(f32::MIN, f32::max);
    for logit in &mut *logits {
        *logit = (*logit - largest).exp();
    }
    let sum: f32 = logits.iter().sum();
    for share in logits {
        *share /= sum;
    }
}
