//! The backward pass: propagates the gradients of the heads to every weight of the trunk.
//!
//! The formulas apply the chain rule to the network defined in [`crate::reference`]. A ReLU passes a gradient only
//! where its output is positive.

use pulp::Simd;

use super::layers::add_scaled;
use super::network::{ActivationGrads, BlockLayers, Gates, TrainNet, Workspace};
use crate::net::kernels::{Plain, Windows};
use crate::train::rows::TrainingRow;

impl TrainNet<'_> {
    /// Adds the gradients of all layers except the pooled heads to `sums`. `work` must hold the gradients from the
    /// heads.
    #[inline(always)]
    pub(super) fn backward<S: Simd>(
        &self,
        simd: S,
        rows: &[TrainingRow],
        work: &mut Workspace,
        sums: &mut [f32],
    ) {
        let windows = self.grid.windows(rows.len());
        self.spatial_heads(simd, &windows, work, sums);
        for (index, block) in self.blocks.iter().enumerate().rev() {
            self.residual_back(simd, (index, block), &windows, work, sums);
        }
        let Workspace {
            input,
            trunks,
            grads,
            ..
        } = work;
        for (slot, row) in rows.iter().enumerate() {
            let grad = self.relu_back(slot, &trunks[0], &mut grads.trunk);
            self.stem.add_bias(&grad, sums);
            let grad = &grad[..self.dims.channels];
            let sums = sums[self.stem_globals.weight_sums.clone()].chunks_exact_mut(grad.len());
            for (value, sums) in row.globals.iter().zip(sums) {
                add_scaled(*value, grad, sums);
            }
        }
        self.stem
            .add_weights(simd, &windows, input, &grads.trunk, sums);
    }

    #[inline(always)]
    fn spatial_heads<S: Simd>(
        &self,
        simd: S,
        windows: &Windows<'_>,
        work: &mut Workspace,
        sums: &mut [f32],
    ) {
        let Workspace {
            trunks,
            hidden,
            owner,
            grads,
            ..
        } = work;
        let trunk = &trunks[self.blocks.len()];
        for slot in 0..windows.centres.len() / windows.cells {
            let grad = self.relu_back(slot, hidden, &mut grads.hidden);
            self.policy_hidden.add_bias(&grad, sums);
            for &centre in self.grid.of(slot) {
                let grad = &owner[centre * self.owner_width..][..self.owner_width];
                self.owner.add_bias(grad, sums);
            }
        }
        self.policy_hidden
            .add_weights(simd, windows, trunk, &grads.hidden, sums);
        self.policy_hidden
            .back_add(simd, windows, &grads.hidden, &mut grads.trunk);
        self.owner.add_weights(simd, windows, trunk, owner, sums);
        self.owner.back_add(simd, windows, owner, &mut grads.trunk);
    }

    #[inline(always)]
    fn residual_back<S: Simd>(
        &self,
        simd: S,
        (index, block): (usize, &BlockLayers),
        windows: &Windows<'_>,
        work: &mut Workspace,
        sums: &mut [f32],
    ) {
        let Workspace {
            trunks,
            blocks,
            grads,
            ..
        } = work;
        let kept = &blocks[index];
        let positions = windows.centres.len() / windows.cells;
        for (slot, gates) in kept.gates.iter().enumerate().take(positions) {
            let total = self.relu_back(slot, &trunks[index + 1], &mut grads.trunk);
            self.gates_back(block, (slot, gates, &kept.branch), &total, grads, sums);
        }
        let input = &trunks[index];
        block
            .conv2
            .add_weights(simd, windows, &kept.inner, &grads.branch, sums);
        block
            .conv2
            .back::<S, Plain>(simd, windows, &grads.branch, &mut grads.inner);
        for slot in 0..positions {
            let grad = self.relu_back(slot, &kept.inner, &mut grads.inner);
            block.conv1.add_bias(&grad, sums);
        }
        block
            .conv1
            .add_weights(simd, windows, input, &grads.inner, sums);
        block
            .conv1
            .back_add(simd, windows, &grads.inner, &mut grads.trunk);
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
        for &centre in self.grid.of(slot) {
            let cell = centre * width..(centre + 1) * width;
            let features = branch[cell.clone()].iter().zip(&grads.trunk[cell]);
            for (gain, (branch, grad)) in gain.iter_mut().zip(features) {
                *gain += branch * grad;
            }
        }
        let mut excited: Vec<f32> = gain[..channels]
            .iter()
            .zip(&gates.gain)
            .map(|(grad, gain)| grad * gain * (1.0 - gain))
            .collect();
        excited.extend(&total[..channels]);
        let mut squeezed = vec![0.0; gates.squeezed.len()];
        block
            .excite
            .back(&gates.squeezed, &excited, sums, &mut squeezed);
        relu_mask(&gates.squeezed, &mut squeezed);
        let mut mean = vec![0.0; width];
        block
            .squeeze
            .back(&gates.means[..channels], &squeezed, sums, &mut mean);
        // Summed over the cells, the branch's gradient is `gain * total + mean`, so the bias needs no separate pass.
        let bias: Vec<f32> = (0..width)
            .map(|channel| gates.gain[channel] * total[channel] + mean[channel])
            .collect();
        block.conv2.add_bias(&bias, sums);
        let share = 1.0 / self.grid.cells() as f32;
        mean.iter_mut().for_each(|mean| *mean *= share);
        for &centre in self.grid.of(slot) {
            let cell = centre * width..(centre + 1) * width;
            let gates = gates.gain.iter().zip(&mean);
            let from = grads.trunk[cell.clone()].iter().zip(gates);
            for (branch, (grad, (gain, mean))) in grads.branch[cell].iter_mut().zip(from) {
                *branch = grad * gain + mean;
            }
        }
    }

    /// Zeroes the gradients where the ReLU output is not positive. Returns their sum over the position's cells,
    /// `[width]`.
    #[inline(always)]
    fn relu_back(&self, slot: usize, output: &[f32], grads: &mut [f32]) -> Vec<f32> {
        let width = self.width;
        let mut total = vec![0.0; width];
        for &centre in self.grid.of(slot) {
            let cell = centre * width..(centre + 1) * width;
            let cells = output[cell.clone()].iter().zip(&mut grads[cell]);
            for (total, (output, grad)) in total.iter_mut().zip(cells) {
                *grad = if *output > 0.0 { *grad } else { 0.0 };
                *total += *grad;
            }
        }
        total
    }
}

/// Zeroes the gradients where the ReLU output is not positive.
#[inline(always)]
pub(super) fn relu_mask(outputs: &[f32], grads: &mut [f32]) {
    for (output, grad) in outputs.iter().zip(grads) {
        if *output <= 0.0 {
            *grad = 0.0;
        }
    }
}
