//! The losses of [`crate::step::loss`] as tensor operations that burn can differentiate.

use burn::tensor::activation::log_softmax;
use burn::tensor::{Device, Int, Tensor};

use super::network::{NetFrame, TrainOutput};
use super::transfer::{constant, floats, integers};
use crate::games::record::PROBABILITY_MIN;
use crate::net::weights::{OWNER_CLASSES, SCORES_PER_SEAT, SEATS};
use crate::step::loss::{HEADS, HeadLosses, LossWeights, SOFT_TEMPERATURE};
use crate::step::rows::{ABSENT, TrainingRow};

/// The numbers that [`Targets::losses`] reports: one per head, and the entropy of the policy targets.
pub const LOSS_NUMBERS: usize = HEADS + 1;

/// The offset that masks the logits of illegal actions and empty seats: far below any logit, and far from overflowing.
const MASKED: f32 = -1e4;

/// The least width of a batch's policy targets. Widths are powers of two, because each needs its own tuned kernels.
const ACTIONS_MIN: usize = 256;

/// The targets of a batch of training rows, as tensors. The rows that pad the batch have no weight in any of them.
pub struct Targets {
    /// `[batch, width]`: the place of each legal action's logit.
    places: Tensor<2, Int>,
    /// `[batch, width]`: 0 for legal actions, [`MASKED`] for padding.
    legal: Tensor<2>,
    policy: Tensor<2>,
    soft: Tensor<2>,
    value: Tensor<2>,
    /// `[batch, SEATS]`: 0 for occupied seats, [`MASKED`] for the others.
    present: Tensor<2>,
    /// `[batch * squares, OWNER_CLASSES]`: one-hot divided by the cell count, zero off the board.
    owner: Tensor<2>,
    /// `[batch * SEATS, SEATS]`: one-hot divided by the player count, zero for empty seats.
    rank: Tensor<2>,
    scores: Tensor<2>,
    /// Shaped as `scores`: one divided by the number of scores, zero for empty seats.
    score_share: Tensor<2>,
    /// The rows of the whole step, over which the losses are a mean.
    all_rows: usize,
}

impl Targets {
    /// Uploads the targets of `rows`, padded to `size`. With `autodiff`, they can meet outputs that are differentiated.
    pub fn upload(
        rows: &[TrainingRow],
        size: usize,
        all_rows: usize,
        frame: &NetFrame,
        autodiff: bool,
    ) -> Self {
        const SCORES: usize = SEATS * SCORES_PER_SEAT;
        let most = rows.iter().map(|row| row.policy.len()).max().unwrap_or(0);
        let width = most.next_power_of_two().max(ACTIONS_MIN);
        let device = &frame.unpacker.device;
        let batch = Padded { rows, size, device };
        let places = batch.table(width, 0, |row| {
            row.policy.iter().map(|entry| frame.places.of(entry.0))
        });
        let policy = batch.floats(width, -1.0, |row| row.policy.iter().map(|entry| entry.1));
        let is_legal = policy.clone().greater_equal_elem(0.0).float();
        let soft = policy.clone().clamp_min(PROBABILITY_MIN);
        let soft = soft.powf_scalar(1.0 / SOFT_TEMPERATURE) * is_legal.clone();
        let finish = |tensor| constant(tensor, autodiff);
        let rank = batch.floats(SEATS * SEATS, 0.0, rank_target);
        Self {
            places: integers(places, [size, width], device),
            legal: finish((is_legal - 1.0) * -MASKED),
            policy: finish(policy.clamp_min(0.0)),
            soft: finish(soft.clone() / soft.sum_dim(1).clamp_min(f32::MIN_POSITIVE)),
            value: finish(batch.floats(SEATS, 0.0, |row| row.value)),
            present: finish(batch.floats(SEATS, MASKED, |row| vec![0.0; row.players])),
            owner: finish(batch.owners()),
            rank: finish(rank.reshape([size * SEATS, SEATS])),
            scores: finish(batch.floats(SCORES, 0.0, |row| row.scores.into_iter().flatten())),
            score_share: finish(batch.floats(SCORES, 0.0, |row| {
                let scores = row.players * SCORES_PER_SEAT;
                std::iter::repeat_n(1.0 / scores as f32, scores)
            })),
            all_rows,
        }
    }

    /// Returns the weighted sum that training minimises, and the [`LOSS_NUMBERS`] for [`head_losses`].
    pub fn losses(self, output: TrainOutput, weights: &LossWeights) -> (Tensor<1>, Tensor<1>) {
        let mean = |terms: Tensor<2>| total(terms).div_scalar(self.all_rows as f32);
        let cross_entropy = |logits, target: Tensor<2>| mean(log_softmax(logits, 1) * target).neg();
        let legal = |logits: Tensor<2>| logits.gather(1, self.places.clone()) + self.legal.clone();
        let surprise = self.policy.clone().clamp_min(f32::MIN_POSITIVE).log().neg();
        let entropy = mean(surprise * self.policy.clone());
        let policy = cross_entropy(legal(output.policy), self.policy);
        let value = cross_entropy(output.value + self.present, self.value);
        let owner = cross_entropy(output.owner, self.owner);
        let rank = cross_entropy(output.rank, self.rank);
        let scores = mean((output.scores - self.scores).square() * self.score_share);
        let soft = cross_entropy(legal(output.soft), self.soft);
        let numbers = [&policy, &value, &owner, &rank, &scores, &soft, &entropy];
        let numbers = numbers.map(|number| number.clone().without_autodiff());
        let auxiliary = owner * weights.owner + rank * weights.rank;
        let auxiliary = auxiliary + scores * weights.scores + soft * weights.soft;
        let sum = policy + value * weights.value + auxiliary;
        (sum, Tensor::cat(numbers.to_vec(), 0))
    }
}

/// Returns the sum of all elements. burn's own `sum` may add them in any order, and needs shared memory that a software
/// device lacks.
pub fn total(terms: Tensor<2>) -> Tensor<1> {
    terms.sum_dim(1).sum_dim(0).reshape([1])
}

pub fn head_losses(numbers: &[f32; LOSS_NUMBERS]) -> HeadLosses {
    let [policy, value, owner, rank, scores, soft, policy_entropy] = *numbers;
    HeadLosses {
        policy,
        value,
        owner,
        rank,
        scores,
        soft,
        policy_entropy,
    }
}

struct Padded<'a> {
    rows: &'a [TrainingRow],
    size: usize,
    device: &'a Device,
}

impl<'a> Padded<'a> {
    /// Returns `[size, width]`, with the `entries` of each row at its start and `padding` everywhere else.
    fn table<T: Clone, I: IntoIterator<Item = T>>(
        &self,
        width: usize,
        padding: T,
        entries: impl Fn(&'a TrainingRow) -> I,
    ) -> Vec<T> {
        let mut table = Vec::with_capacity(self.size * width);
        for (number, row) in self.rows.iter().enumerate() {
            table.extend(entries(row));
            table.resize((number + 1) * width, padding.clone());
        }
        table.resize(self.size * width, padding);
        table
    }

    fn floats<I: IntoIterator<Item = f32>>(
        &self,
        width: usize,
        padding: f32,
        entries: impl Fn(&'a TrainingRow) -> I,
    ) -> Tensor<2> {
        let table = self.table(width, padding, entries);
        floats(table, [self.size, width], self.device)
    }

    fn owners(&self) -> Tensor<2> {
        let first = &self.rows[0].owner;
        let cells = first.iter().filter(|owner| **owner != ABSENT).count();
        let owners = self.floats(first.len(), ABSENT.into(), |row| {
            row.owner.iter().map(|owner| f32::from(*owner))
        });
        let classes = (0..OWNER_CLASSES).map(|class| class as f32).collect();
        let classes = floats(classes, [1, OWNER_CLASSES], self.device);
        let is_owner = (owners.reshape([-1, 1]) - classes).equal_elem(0.0);
        is_owner.float().div_scalar(cells as f32)
    }
}

fn rank_target(row: &TrainingRow) -> [f32; SEATS * SEATS] {
    let mut target = [0.0; SEATS * SEATS];
    for (slot, rank) in row.rank.iter().enumerate() {
        if *rank != ABSENT {
            target[slot * SEATS + usize::from(*rank)] = 1.0 / row.players as f32;
        }
    }
    target
}
