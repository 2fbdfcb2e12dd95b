//! The passes through the trunk. The forward pass stores the activations, and the backward pass propagates the
//! gradients of the heads to every weight.
//!
//! The formulas apply the chain rule to the network defined in [`crate::reference`]. A ReLU passes a gradient only
//! where its output is positive.

use super::layers::{add, add_scaled, groups, groups_mut};
use super::network::{ActivationGrads, BlockActivations, BlockLayers, Gates, TrainNet, Workspace};
use crate::net::channels::{self, GROUP, gated, means, padded, rectify};
use crate::net::kernels::{Finish, Windows, convolve};
use crate::step::rows::TrainingRow;

impl TrainNet<'_> {
    /// Computes the trunk, the policy's hidden layer and the owner logits for at most [`Self::slots`] `rows`.
    #[inline(always)]
    pub(super) fn forward(&self, rows: &[TrainingRow], work: &mut Workspace) {
        for (slot, row) in rows.iter().enumerate() {
            let trunk = groups_mut(&mut work.trunks[0][self.part(slot)]);
            (self.stem).apply(self.grid, &row.squares, &row.globals, &mut work.stem, trunk);
        }
        let windows = self.grid.windows(rows.len());
        for (index, block) in self.blocks.iter().enumerate() {
            let (before, after) = work.trunks.split_at_mut(index + 1);
            let kept = &mut work.blocks[index];
            self.residual(block, &windows, &before[index], &mut after[0], kept);
        }
        let trunk = &work.trunks[self.blocks.len()];
        let hidden = &self.policy_hidden.forward;
        convolve(hidden, &windows, Finish::Rectified, trunk, &mut work.hidden);
        let owner = &self.owner.forward;
        convolve(owner, &windows, Finish::Plain, trunk, &mut work.owner);
    }

    #[inline(always)]
    fn residual(
        &self,
        block: &BlockLayers,
        windows: &Windows<'_>,
        before: &[f32],
        after: &mut [f32],
        kept: &mut BlockActivations,
    ) {
        let (inner, branch) = (&mut kept.inner, &mut kept.branch);
        let (first, second) = (&block.conv1.forward, &block.conv2.forward);
        convolve(first, windows, Finish::Rectified, before, inner);
        convolve(second, windows, Finish::Plain, inner, branch);
        let positions = windows.centres.len() / windows.cells;
        for (slot, gates) in kept.gates.iter_mut().enumerate().take(positions) {
            *gates = self.gates(block, slot, branch);
            let of_groups = groups(&gates.gain).iter().zip(groups(&gates.shift));
            for (group, (&gains, &shifts)) in of_groups.enumerate() {
                for place in self.places(slot, group) {
                    let (input, branch) = (groups(before)[place], &groups(branch)[place]);
                    groups_mut(after)[place] = gated(input, branch, &gains, &shifts);
                }
            }
        }
    }

    #[inline(always)]
    fn gates(&self, block: &BlockLayers, slot: usize, branch: &[f32]) -> Gates {
        let channels = self.dims.channels;
        let means = self.means(slot, branch);
        let mut squeezed = block.squeeze.apply(&means);
        rectify(&mut squeezed);
        squeezed.resize(padded(squeezed.len()), 0.0);
        let excited = block.excite.apply(&squeezed);
        let sigmoid = |value: &f32| 1.0 / (1.0 + (-value).exp());
        let mut gain: Vec<f32> = excited[..channels].iter().map(sigmoid).collect();
        gain.resize(self.width, 0.0);
        let mut shift = excited[channels..].to_vec();
        shift.resize(self.width, 0.0);
        Gates {
            means,
            squeezed,
            gain,
            shift,
        }
    }

    #[inline(always)]
    pub(super) fn means(&self, slot: usize, features: &[f32]) -> Vec<f32> {
        let (mut all, stride) = (Vec::with_capacity(self.width), self.width / GROUP);
        for group in 0..stride {
            let features = &groups(features)[group..];
            all.extend_from_slice(&means(self.grid.of(slot), features, stride));
        }
        all
    }

    /// Adds the gradients of all layers except the pooled heads to `sums`. `work` must hold the gradients from the
    /// heads.
    #[inline(always)]
    pub(super) fn backward(&self, rows: &[TrainingRow], work: &mut Workspace, sums: &mut [f32]) {
        let windows = self.grid.windows(rows.len());
        self.spatial_heads(&windows, work, sums);
        for (index, block) in self.blocks.iter().enumerate().rev() {
            self.residual_back((index, block), &windows, work, sums);
        }
        let Workspace { trunks, grads, .. } = work;
        for (slot, row) in rows.iter().enumerate() {
            let grad = self.relu_back(slot, &trunks[0], &mut grads.trunk);
            add(&grad, &mut sums[self.stem_sums.bias.clone()]);
            let globals = sums[self.globals_sums.clone()].chunks_exact_mut(grad.len());
            for (value, sums) in row.globals.iter().zip(globals) {
                add_scaled(*value, &grad, sums);
            }
            let grads = groups(&grads.trunk[self.part(slot)]);
            let sums = groups_mut(&mut sums[self.stem_sums.weight.clone()]);
            (self.stem).add_weight_gradient(self.grid, &row.squares, grads, sums);
        }
    }

    #[inline(always)]
    fn spatial_heads(&self, windows: &Windows<'_>, work: &mut Workspace, sums: &mut [f32]) {
        let (hidden, owner, grads) = (&work.hidden, &work.owner, &mut work.grads);
        let trunk = &work.trunks[self.blocks.len()];
        for slot in 0..windows.centres.len() / windows.cells {
            let grad = self.relu_back(slot, hidden, &mut grads.hidden);
            self.policy_hidden.add_bias(&grad, sums);
            let mut grad = [0.0; GROUP];
            for &centre in self.grid.of(slot) {
                channels::add_scaled(&mut grad, &groups(owner)[centre], 1.0);
            }
            self.owner.add_bias(&grad, sums);
        }
        for (layer, output) in [(&self.policy_hidden, &grads.hidden), (&self.owner, owner)] {
            layer.add_weights(windows, trunk, output, sums);
            let transposed = &layer.backward;
            convolve(transposed, windows, Finish::Added, output, &mut grads.trunk);
        }
    }

    #[inline(always)]
    fn residual_back(
        &self,
        (index, block): (usize, &BlockLayers),
        windows: &Windows<'_>,
        work: &mut Workspace,
        sums: &mut [f32],
    ) {
        let (trunks, kept, grads) = (&work.trunks, &work.blocks[index], &mut work.grads);
        let BlockLayers { conv1, conv2, .. } = block;
        let positions = windows.centres.len() / windows.cells;
        for (slot, gates) in kept.gates.iter().enumerate().take(positions) {
            let total = self.relu_back(slot, &trunks[index + 1], &mut grads.trunk);
            self.gates_back(block, (slot, gates, &kept.branch), &total, grads, sums);
        }
        conv2.add_weights(windows, &kept.inner, &grads.branch, sums);
        let (branch, inner) = (&grads.branch, &mut grads.inner);
        convolve(&conv2.backward, windows, Finish::Plain, branch, inner);
        for slot in 0..positions {
            let grad = self.relu_back(slot, &kept.inner, &mut grads.inner);
            conv1.add_bias(&grad, sums);
        }
        conv1.add_weights(windows, &trunks[index], &grads.inner, sums);
        let (inner, trunk) = (&grads.inner, &mut grads.trunk);
        convolve(&conv1.backward, windows, Finish::Added, inner, trunk);
    }

    /// Backpropagates to the branch through `after = before + gain * branch + shift` and the squeeze-excitation layers.
    /// `total` is the gradient of `after` summed over the cells. The gradient of `before` equals the gradient of
    /// `after`.
    #[inline(always)]
    fn gates_back(
        &self,
        block: &BlockLayers,
        (slot, gates, branch): (usize, &Gates, &[f32]),
        total: &[f32],
        grads: &mut ActivationGrads,
        sums: &mut [f32],
    ) {
        let (width, channels) = (self.width, self.dims.channels);
        let mut gain = vec![0.0; width];
        for (group, gain) in groups_mut(&mut gain).iter_mut().enumerate() {
            let mut sums = [0.0; GROUP];
            for place in self.places(slot, group) {
                let (branch, grads) = (&groups(branch)[place], &groups(&grads.trunk)[place]);
                for (channel, sum) in sums.iter_mut().enumerate() {
                    *sum += branch[channel] * grads[channel];
                }
            }
            *gain = sums;
        }
        let mut excited: Vec<f32> = gain[..channels]
            .iter()
            .zip(&gates.gain)
            .map(|(grad, gain)| grad * gain * (1.0 - gain))
            .collect();
        excited.extend(&total[..channels]);
        let mut squeezed = vec![0.0; gates.squeezed.len()];
        let excite = &block.excite;
        excite.back(&gates.squeezed, &excited, sums, &mut squeezed);
        relu_mask(&gates.squeezed, &mut squeezed);
        let mut mean = vec![0.0; width];
        block.squeeze.back(&gates.means, &squeezed, sums, &mut mean);
        // Summed over the cells, the branch's gradient is `gain * total + mean`, so the bias needs no separate pass.
        let bias: Vec<f32> = (0..width)
            .map(|channel| gates.gain[channel] * total[channel] + mean[channel])
            .collect();
        block.conv2.add_bias(&bias, sums);
        let share = 1.0 / self.grid.cells() as f32;
        mean.iter_mut().for_each(|mean| *mean *= share);
        for (group, (&gains, &mean)) in groups(&gates.gain).iter().zip(groups(&mean)).enumerate() {
            for place in self.places(slot, group) {
                let mut values = groups(&grads.trunk)[place];
                for (channel, value) in values.iter_mut().enumerate() {
                    *value = *value * gains[channel] + mean[channel];
                }
                groups_mut(&mut grads.branch)[place] = values;
            }
        }
    }

    /// Zeroes the gradients where the ReLU output is not positive. Returns their sum over the position's cells,
    /// `[width]`.
    #[inline(always)]
    fn relu_back(&self, slot: usize, output: &[f32], grads: &mut [f32]) -> Vec<f32> {
        let mut total = Vec::with_capacity(self.width);
        for group in 0..self.width / GROUP {
            let mut sums = [0.0; GROUP];
            for place in self.places(slot, group) {
                let mut values = groups(grads)[place];
                relu_mask(&groups(output)[place], &mut values);
                channels::add_scaled(&mut sums, &values, 1.0);
                groups_mut(grads)[place] = values;
            }
            total.extend_from_slice(&sums);
        }
        total
    }
}

#[inline(always)]
pub(super) fn relu_mask(outputs: &[f32], grads: &mut [f32]) {
    for (output, grad) in outputs.iter().zip(grads) {
        *grad = if *output > 0.0 { *grad } else { 0.0 };
    }
}
