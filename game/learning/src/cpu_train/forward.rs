//! The forward pass through the trunk. It stores the activations that the backward pass needs.

use super::layers::{groups, groups_mut};
use super::network::{BlockActivations, BlockLayers, Gates, TrainNet, Workspace};
use crate::net::channels::{GROUP, gated, means, padded, rectify};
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
        let mut gain: Vec<f32> = excited[..channels]
            .iter()
            .map(|value| 1.0 / (1.0 + (-value).exp()))
            .collect();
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
}
