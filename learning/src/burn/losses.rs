//! The losses of [`crate::loss`] as tensor operations that burn can differentiate.

use burn::tensor::activation::log_softmax;
use burn::tensor::{Device, Int, Tensor, TensorData};

use super::network::{Net, NetInput, TrainOutput, log_values, to_values};
use crate::frame::Frame;
use crate::infer::logit_index;
use crate::loss::{HEADS, HeadLosses, LossWeights, softened};
use crate::rows::{ABSENT, TrainingRow};
use crate::weights::{NetDims, OWNER_CLASSES, SCORES_PER_SEAT, SEATS};

/// A batch of training rows as tensors.
pub struct TrainingBatch {
    input: NetInput,
    /// `[batch, most]`: the index of each legal action's logit.
    places: Tensor<2, Int>,
    /// `[batch, most]`: 0 for legal actions, a large negative value for padding.
    legal: Tensor<2>,
    policy: Tensor<2>,
    soft: Tensor<2>,
    value: Tensor<2>,
    present: Tensor<2>,
    /// `[batch, OWNER_CLASSES, squares]`: one-hot divided by the cell count, zero off the board.
    owner: Tensor<3>,
    /// `[batch, SEATS, SEATS]`: one-hot divided by the player count, zero for empty seats.
    rank: Tensor<3>,
    scores: Tensor<3>,
    /// `[batch, SEATS, 2]`: one divided by the number of scores, zero for empty seats.
    score_share: Tensor<3>,
    policy_entropy: f32,
    rows: usize,
}

/// The losses of a batch, as tensors in the autodiff graph.
pub struct BatchLoss {
    /// The weighted sum that training minimises.
    pub total: Tensor<1>,
    /// The loss of each head.
    heads: Tensor<1>,
    policy_entropy: f32,
}

impl BatchLoss {
    /// Copies the losses from the device.
    pub fn read(&self) -> HeadLosses {
        let heads = to_values(self.heads.clone());
        HeadLosses {
            policy: heads[0],
            value: heads[1],
            owner: heads[2],
            rank: heads[3],
            scores: heads[4],
            soft: heads[5],
            policy_entropy: self.policy_entropy,
        }
    }
}

/// The offset added to logits to mask illegal actions.
const ILLEGAL: f32 = -1e4;

impl TrainingBatch {
    /// Uploads `rows` to `device`.
    pub fn new(rows: &[TrainingRow], dims: &NetDims, frame: &Frame, device: &Device) -> Self {
        let (batch, side, area) = (rows.len(), frame.side(), frame.area());
        let most = rows.iter().map(|row| row.policy.len()).max().unwrap_or(1);
        // Round up to limit the number of tensor shapes, and so of autotuned kernels.
        let most = most.next_multiple_of(64);
        let actions = Actions::new(rows, dims, frame, most);
        let flat = |pick: fn(&TrainingRow) -> &[f32]| {
            rows.iter().flat_map(pick).copied().collect::<Vec<_>>()
        };
        let float2 = |values: Vec<f32>, width: usize| {
            Tensor::<2>::from_data(TensorData::new(values, [batch, width]), device)
        };
        let float3 = |values: Vec<f32>, a: usize, b: usize| {
            Tensor::<3>::from_data(TensorData::new(values, [batch, a, b]), device)
        };
        let planes = TensorData::new(flat(|row| &row.planes), [batch, dims.planes, side, side]);
        Self {
            input: NetInput {
                planes: Tensor::from_data(planes, device),
                globals: float2(flat(|row| &row.globals), dims.globals),
            },
            places: Tensor::from_data(TensorData::new(actions.places, [batch, most]), device),
            legal: float2(actions.legal, most),
            policy: float2(actions.policy, most),
            soft: float2(actions.soft, most),
            value: float2(flat(|row| &row.value), SEATS),
            present: float2(rows.iter().flat_map(present).collect(), SEATS),
            owner: float3(
                rows.iter()
                    .flat_map(|row| owner_target(row, frame))
                    .collect(),
                OWNER_CLASSES,
                area,
            ),
            rank: float3(rows.iter().flat_map(rank_target).collect(), SEATS, SEATS),
            scores: float3(
                flat(|row| row.scores.as_flattened()),
                SEATS,
                SCORES_PER_SEAT,
            ),
            score_share: float3(
                rows.iter().flat_map(score_share).collect(),
                SEATS,
                SCORES_PER_SEAT,
            ),
            policy_entropy: actions.entropy,
            rows: batch,
        }
    }

    /// The losses of `net` on this batch.
    pub fn loss(&self, net: &Net, weights: &LossWeights) -> BatchLoss {
        let output = net.train(self.input.clone());
        let heads = self.heads(output);
        let factors = [
            1.0,
            1.0,
            weights.owner,
            weights.rank,
            weights.scores,
            weights.soft,
        ];
        let total = heads
            .iter()
            .zip(factors)
            .map(|(head, factor)| head.clone() * factor);
        let total = total.reduce(|sum, part| sum + part);
        BatchLoss {
            total: total.unwrap_or_else(|| heads[0].clone()),
            heads: Tensor::cat(heads.map(Tensor::detach).to_vec(), 0),
            policy_entropy: self.policy_entropy,
        }
    }

    fn heads(&self, output: TrainOutput) -> [Tensor<1>; HEADS] {
        let error = output.scores - self.scores.clone();
        [
            self.policy_loss(output.play.policy, &self.policy),
            self.mean(log_values(output.play.value, self.present.clone()) * self.value.clone()),
            self.mean(log_softmax(output.owner, 1) * self.owner.clone()),
            self.mean(log_softmax(output.rank, 2) * self.rank.clone()),
            self.mean(error.clone() * error * self.score_share.clone())
                .neg(),
            self.policy_loss(output.soft, &self.soft),
        ]
    }

    fn policy_loss(&self, logits: Tensor<2>, target: &Tensor<2>) -> Tensor<1> {
        let logits = logits.gather(1, self.places.clone()) + self.legal.clone();
        self.mean(log_softmax(logits, 1) * target.clone())
    }

    /// Returns the negated sum of all elements, divided by the batch size.
    fn mean<const D: usize>(&self, weighted: Tensor<D>) -> Tensor<1> {
        weighted.sum().div_scalar(-(self.rows as f32))
    }
}

/// The policy targets of a batch as padded rows.
struct Actions {
    places: Vec<i32>,
    legal: Vec<f32>,
    policy: Vec<f32>,
    soft: Vec<f32>,
    entropy: f32,
}

impl Actions {
    fn new(rows: &[TrainingRow], dims: &NetDims, frame: &Frame, most: usize) -> Self {
        let mut actions = Self {
            places: vec![0; rows.len() * most],
            legal: vec![ILLEGAL; rows.len() * most],
            policy: vec![0.0; rows.len() * most],
            soft: vec![0.0; rows.len() * most],
            entropy: 0.0,
        };
        for (number, row) in rows.iter().enumerate() {
            let start = number * most;
            let softened = softened(&row.policy);
            for ((place, (action, probability)), soft) in (start..).zip(&row.policy).zip(softened) {
                actions.places[place] = logit_index(*action, frame, dims.action_planes) as i32;
                actions.legal[place] = 0.0;
                actions.policy[place] = *probability;
                actions.soft[place] = soft;
            }
            let entropy = crate::replay::entropy(row.policy.iter().map(|entry| entry.1));
            actions.entropy += entropy as f32 / rows.len() as f32;
        }
        actions
    }
}

fn present(row: &TrainingRow) -> [f32; SEATS] {
    std::array::from_fn(|slot| if slot < row.players { 1.0 } else { 0.0 })
}

fn owner_target(row: &TrainingRow, frame: &Frame) -> Vec<f32> {
    let mut target = vec![0.0; OWNER_CLASSES * frame.area()];
    let share = 1.0 / frame.cells() as f32;
    for (square, owner) in row.owner.iter().enumerate() {
        if *owner != ABSENT {
            target[usize::from(*owner) * frame.area() + square] = share;
        }
    }
    target
}

fn rank_target(row: &TrainingRow) -> Vec<f32> {
    let mut target = vec![0.0; SEATS * SEATS];
    for (slot, rank) in row.rank.iter().enumerate() {
        if *rank != ABSENT {
            target[slot * SEATS + usize::from(*rank)] = 1.0 / row.players as f32;
        }
    }
    target
}

fn score_share(row: &TrainingRow) -> Vec<f32> {
    let share = 1.0 / (row.players * SCORES_PER_SEAT) as f32;
    present(row)
        .iter()
        .flat_map(|present| [present * share; SCORES_PER_SEAT])
        .collect()
}
