//! The forward and backward passes of the heads, and the losses of [`crate::step::loss`], for one position.

use super::layers::{LayerSums, Loader, MatrixLayer, add_scaled, groups, groups_mut};
use super::network::{TrainNet, Workspace};
use super::trunk::relu_mask;
use crate::encode::codec::Codec;
use crate::net::channels::{GROUP, larger, padded, rectify};
use crate::net::policy::{CellHead, PolicyHead, PolicyOutputs};
use crate::net::weights::{OWNER_CLASSES, SCORES_PER_SEAT, SEATS, VALUE_HIDDEN};
use crate::step::loss::{HeadLosses, LossWeights, softened};
use crate::step::rows::{ABSENT, TrainingRow};

/// The head outputs of one position. [`losses`] overwrites them with their gradients.
struct HeadOutputs {
    policy: PolicyOutputs,
    soft: PolicyOutputs,
    value: Vec<f32>,
    rank: Vec<f32>,
    scores: Vec<f32>,
}

struct Pooled {
    /// Mean and maximum of each channel, then the globals, padded to whole groups.
    values: Vec<f32>,
    /// The group of the trunk that holds each maximum.
    largest_at: Vec<u32>,
    /// The value head's hidden layer.
    hidden: Vec<f32>,
}

/// The training objective: the weight of each loss, and the weight (`share`) of each row in the batch mean.
#[derive(Clone, Copy)]
pub(super) struct Objective<'a> {
    pub(super) weights: &'a LossWeights,
    pub(super) share: f32,
}

impl<'a> Objective<'a> {
    pub(super) fn new(weights: &'a LossWeights, batch: &[TrainingRow]) -> Self {
        let share = 1.0 / batch.len() as f32;
        Self { weights, share }
    }
}

impl TrainNet<'_> {
    /// Returns the losses of the row in `slot`, whose trunk activations are in `work`. If `sums` is given, also adds
    /// the heads' weight gradients to it, and stores the gradients of the trunk, the policy's hidden layer and the
    /// owner logits in `work`.
    #[inline(always)]
    pub(super) fn heads(
        &self,
        (slot, row): (usize, &TrainingRow),
        objective: Objective<'_>,
        work: &mut Workspace,
        sums: Option<&mut [f32]>,
    ) -> HeadLosses {
        let pooled = self.pool(slot, row, &work.trunks[self.blocks.len()]);
        let mut outputs = HeadOutputs {
            policy: self.policy(&self.policy, (slot, row), &work.hidden, &pooled.values),
            soft: self.policy(&self.soft, (slot, row), &work.hidden, &pooled.values),
            value: self.value_out.apply(&pooled.hidden),
            rank: self.rank.apply(&pooled.hidden),
            scores: self.scores.apply(&pooled.hidden),
        };
        let mut found = losses(&mut outputs, row, objective.weights, objective.share);
        found.owner = self.owner_loss(slot, row, objective, &mut work.owner);
        if let Some(sums) = sums {
            self.heads_back((slot, row), &pooled, &outputs, work, sums);
        }
        found
    }

    #[inline(always)]
    fn pool(&self, slot: usize, row: &TrainingRow, trunk: &[f32]) -> Pooled {
        let channels = self.dims.channels;
        let (mut values, mut largest_at) = (self.means(slot, trunk), Vec::new());
        values.truncate(channels);
        for group in 0..self.width / GROUP {
            let (mut largest, mut at) = ([f32::MIN; GROUP], [0; GROUP]);
            for place in self.places(slot, group) {
                for (channel, &value) in groups(trunk)[place].iter().enumerate() {
                    // On a tie, keep the first cell. Any would be valid.
                    at[channel] = if largest[channel] < value {
                        place as u32
                    } else {
                        at[channel]
                    };
                    largest[channel] = larger(largest[channel], value);
                }
            }
            values.extend_from_slice(&largest);
            largest_at.extend_from_slice(&at);
        }
        largest_at.truncate(channels);
        values.truncate(2 * channels);
        values.extend(&row.globals);
        values.resize(padded(values.len()), 0.0);
        const { assert!(VALUE_HIDDEN.is_multiple_of(GROUP), "it is not padded") };
        let mut hidden = self.value_hidden.apply(&values);
        rectify(&mut hidden);
        Pooled {
            values,
            largest_at,
            hidden,
        }
    }

    /// Returns the owner head's cross-entropy, averaged over the cells. Overwrites its logits with their gradients.
    #[inline(always)]
    fn owner_loss(
        &self,
        slot: usize,
        row: &TrainingRow,
        objective: Objective<'_>,
        owner: &mut [f32],
    ) -> f32 {
        let share = 1.0 / self.grid.cells() as f32;
        let factor = objective.weights.owner * objective.share;
        let squares = self.grid.frame.squares();
        let mut loss = 0.0;
        for (&centre, &square) in self.grid.of(slot).iter().zip(squares) {
            let logits = &mut owner[centre * GROUP..][..OWNER_CLASSES];
            let mut target = [0.0; OWNER_CLASSES];
            let owner = row.owner[usize::from(square)];
            if owner != ABSENT {
                target[usize::from(owner)] = share;
            }
            loss += cross_entropy(logits, &target, factor);
        }
        loss
    }

    /// Backpropagates from the heads' outputs to their weights and to the trunk. Overwrites the trunk's gradients.
    #[inline(always)]
    fn heads_back(
        &self,
        (slot, row): (usize, &TrainingRow),
        pooled: &Pooled,
        outputs: &HeadOutputs,
        work: &mut Workspace,
        sums: &mut [f32],
    ) {
        let mut hidden = vec![0.0; pooled.hidden.len()];
        let heads = [
            (&self.value_out, &outputs.value),
            (&self.rank, &outputs.rank),
            (&self.scores, &outputs.scores),
        ];
        for (layer, grads) in heads {
            layer.back(&pooled.hidden, grads, sums, &mut hidden);
        }
        relu_mask(&pooled.hidden, &mut hidden);
        // The globals need no gradient.
        let mut values = vec![0.0; 2 * self.width];
        work.grads.hidden[self.part(slot)].fill(0.0);
        let mut grads = PolicyGrads {
            hidden: &work.hidden,
            hidden_grads: &mut work.grads.hidden,
            sums,
        };
        let policy = self.policy_back(&self.policy, (slot, row), &outputs.policy, &mut grads);
        let soft = self.policy_back(&self.soft, (slot, row), &outputs.soft, &mut grads);
        let heads = [
            (&self.value_hidden, &hidden),
            (&self.policy.special, &policy),
            (&self.soft.special, &soft),
        ];
        for (layer, grads) in heads {
            layer.back(&pooled.values, grads, sums, &mut values);
        }
        let largest = values.split_off(self.dims.channels);
        values.resize(self.width, 0.0);
        let share = 1.0 / self.grid.cells() as f32;
        values.iter_mut().for_each(|mean| *mean *= share);
        let grads = groups_mut(&mut work.grads.trunk);
        for (group, &means) in groups(&values).iter().enumerate() {
            for place in self.places(slot, group) {
                grads[place] = means;
            }
        }
        for (channel, (&place, grad)) in pooled.largest_at.iter().zip(largest).enumerate() {
            grads[place as usize][channel % GROUP] += grad;
        }
    }
}

pub(super) struct PolicyLayers {
    head: PolicyHead,
    planes: LayerSums,
    rays: LayerSums,
    special: MatrixLayer,
}

impl PolicyLayers {
    pub(super) fn load(load: &mut Loader<'_>, [planes, rays, special]: [&str; 3]) -> Self {
        let codec = Codec::of(load.grid.frame.board());
        Self {
            head: PolicyHead::new(load.weights, [planes, rays], codec),
            planes: load.matrix_sums(planes, false),
            rays: load.matrix_sums(rays, false),
            special: load.matrix(special),
        }
    }
}

/// The policy's hidden layer, its gradient and the gradients of the weights, while one row is backpropagated.
struct PolicyGrads<'a> {
    hidden: &'a [f32],
    hidden_grads: &'a mut [f32],
    sums: &'a mut [f32],
}

impl TrainNet<'_> {
    /// Computes the logits of the row in `slot` from the policy's `hidden` layer and the `pooled` trunk.
    #[inline(always)]
    fn policy(
        &self,
        layers: &PolicyLayers,
        (slot, row): (usize, &TrainingRow),
        hidden: &[f32],
        pooled: &[f32],
    ) -> PolicyOutputs {
        let (specials, centres) = (layers.special.apply(pooled), self.grid.of(slot));
        let actions: Vec<u32> = row.policy.iter().map(|entry| entry.0).collect();
        let mut outputs = PolicyOutputs::default();
        (layers.head).apply(&actions, centres, groups(hidden), &specials, &mut outputs);
        outputs
    }

    /// Backpropagates from the gradients in `outputs` to the layers on the cells. Returns the gradients of the special
    /// actions' logits, with zero for illegal ones.
    #[inline(always)]
    fn policy_back(
        &self,
        layers: &PolicyLayers,
        (slot, row): (usize, &TrainingRow),
        outputs: &PolicyOutputs,
        grads: &mut PolicyGrads<'_>,
    ) -> Vec<f32> {
        let (head, centres) = (&layers.head, self.grid.of(slot));
        let indices = row.policy.iter().map(|entry| entry.0);
        let actions = indices.zip(outputs.logits.iter().copied());
        let mut specials = vec![0.0; self.dims.specials];
        for (action, grad) in actions.clone() {
            match head.codec.plane_and_cell(action) {
                (plane, number) if plane == self.dims.action_planes => specials[number] += grad,
                (plane, cell) => {
                    grads.add((&head.planes, &layers.planes), plane, centres[cell], grad)
                }
            }
        }
        let cells = outputs.rays.gradients(head.codec, actions);
        for (scores, &centre) in cells.iter().zip(centres) {
            for (output, &grad) in scores.iter().enumerate() {
                if grad != 0.0 {
                    grads.add((&head.rays, &layers.rays), output, centre, grad);
                }
            }
        }
        specials
    }
}

impl PolicyGrads<'_> {
    /// Backpropagates `grad`, the gradient of one output of a head on the grid cell `centre`.
    #[inline(always)]
    fn add(
        &mut self,
        (head, sums): (&CellHead, &LayerSums),
        output: usize,
        centre: usize,
        grad: f32,
    ) {
        let weights = head.weights(output).as_flattened();
        let width = weights.len();
        let hidden_grads = &mut self.hidden_grads[centre * width..][..width];
        add_scaled(grad, weights, hidden_grads);
        let weight_grads = &mut self.sums[sums.weight.start + output * width..][..width];
        add_scaled(grad, &self.hidden[centre * width..][..width], weight_grads);
        self.sums[sums.bias.start + output] += grad;
    }
}

/// A logit further below the largest would send subnormal numbers through the backward pass, which are slow.
const LOGIT_MIN: f32 = -40.0;

/// Returns the cross-entropy of `targets` under the softmax of `logits`, in nats. Overwrites the logits with their
/// gradients, scaled by `factor`. Targets need not sum to 1.
fn cross_entropy(logits: &mut [f32], targets: &[f32], factor: f32) -> f32 {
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
fn losses(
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
    let (mut loss, each) = (0.0, 1.0 / present as f32);
    let targets = row.scores.as_flattened();
    for (number, (output, target)) in outputs.iter_mut().zip(targets).enumerate() {
        let share = if number < present { each } else { 0.0 };
        let error = *output - target;
        loss += share * error * error;
        *output = 2.0 * factor * share * error;
    }
    loss
}
