//! The forward and backward passes of the heads, for one position.

use super::backward::relu_mask;
use super::layers::{groups, groups_mut};
use super::losses::{cross_entropy, losses};
use super::network::{TrainNet, Workspace};
use super::policy::PolicyGrads;
use crate::net::channels::{GROUP, larger, padded, rectify};
use crate::net::policy::PolicyOutputs;
use crate::net::weights::{OWNER_CLASSES, VALUE_HIDDEN};
use crate::step::loss::{HeadLosses, LossWeights};
use crate::step::rows::{ABSENT, TrainingRow};

/// The head outputs of one position. [`losses`] overwrites them with their gradients.
pub(super) struct HeadOutputs {
    pub(super) policy: PolicyOutputs,
    pub(super) soft: PolicyOutputs,
    pub(super) value: Vec<f32>,
    pub(super) rank: Vec<f32>,
    pub(super) scores: Vec<f32>,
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
        let squares = self.grid.frame().squares();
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
