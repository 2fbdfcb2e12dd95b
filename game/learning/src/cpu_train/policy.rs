//! The forward and backward passes of a policy head, for one position.

use super::layers::{LayerSums, Loader, MatrixLayer, add_scaled, groups};
use super::network::TrainNet;
use crate::encode::codec::Codec;
use crate::net::policy::{CellHead, PolicyHead, PolicyOutputs};
use crate::step::rows::TrainingRow;

pub(super) struct PolicyLayers {
    head: PolicyHead,
    planes: LayerSums,
    rays: LayerSums,
    pub(super) special: MatrixLayer,
}

impl PolicyLayers {
    pub(super) fn load(load: &mut Loader<'_>, [planes, rays, special]: [&str; 3]) -> Self {
        let codec = Codec::of(load.grid.frame().board());
        Self {
            head: PolicyHead::new(load.weights, [planes, rays], codec),
            planes: load.matrix_sums(planes, false),
            rays: load.matrix_sums(rays, false),
            special: load.matrix(special),
        }
    }
}

/// The policy's hidden layer, its gradient and the gradients of the weights, while one row is backpropagated.
pub(super) struct PolicyGrads<'a> {
    pub(super) hidden: &'a [f32],
    pub(super) hidden_grads: &'a mut [f32],
    pub(super) sums: &'a mut [f32],
}

impl TrainNet<'_> {
    /// Computes the logits of the row in `slot` from the policy's `hidden` layer and the `pooled` trunk.
    #[inline(always)]
    pub(super) fn policy(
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
    pub(super) fn policy_back(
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
