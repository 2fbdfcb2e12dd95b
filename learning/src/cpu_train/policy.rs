//! The forward and backward passes of a policy head, for one position.

use super::layers::{Loader, MatrixLayer, add_scaled};
use super::network::TrainNet;
use crate::net::channels::dot;
use crate::net::codec::Codec;
use crate::net::rays::{RAY_SCORES, RayScores};
use crate::train::rows::TrainingRow;

/// The output layers of the policy, or of the softened policy.
pub(super) struct PolicyLayers {
    /// `[action plane][channel]`.
    planes: MatrixLayer,
    /// `[ray score][channel]`.
    rays: Option<MatrixLayer>,
    pub(super) special: MatrixLayer,
}

impl PolicyLayers {
    pub(super) fn load(load: &mut Loader<'_>, [planes, rays, special]: [&str; 3]) -> Self {
        Self {
            planes: load.matrix(planes),
            rays: (load.weights.layout.dims.has_rays).then(|| load.matrix(rays)),
            special: load.matrix(special),
        }
    }
}

/// A policy head's results for one position.
pub(super) struct PolicyOutputs {
    /// One logit per legal action. The loss overwrites them with their gradients.
    pub(super) logits: Vec<f32>,
    rays: RayScores,
}

/// The part of the network that an action's own logit comes from.
enum ActionPlace {
    Spatial { plane: usize, cell: usize },
    Special(usize),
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
        let special = layers.special.apply(pooled);
        let actions = || row.policy.iter().map(|entry| entry.0);
        let mut logits = Vec::with_capacity(row.policy.len());
        for action in actions() {
            logits.push(match self.place(action) {
                ActionPlace::Special(number) => special[number],
                ActionPlace::Spatial { plane, cell } => {
                    self.cell_output(&layers.planes, plane, hidden, self.grid.of(slot)[cell])
                }
            });
        }
        let mut rays = RayScores::default();
        if let Some(layer) = &layers.rays {
            rays.cells.resize(self.grid.cells(), [0.0; RAY_SCORES]);
            for (scores, &centre) in rays.cells.iter_mut().zip(self.grid.of(slot)) {
                for (output, score) in scores.iter_mut().enumerate() {
                    *score = self.cell_output(layer, output, hidden, centre);
                }
            }
            rays.add_to(self.codec(), actions(), &mut logits);
        }
        PolicyOutputs { logits, rays }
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
        let centres = self.grid.of(slot);
        let actions = || {
            row.policy
                .iter()
                .map(|entry| entry.0)
                .zip(outputs.logits.iter().copied())
        };
        let mut specials = vec![0.0; self.dims.specials];
        for (action, grad) in actions() {
            match self.place(action) {
                ActionPlace::Special(number) => specials[number] += grad,
                ActionPlace::Spatial { plane, cell } => {
                    self.cell_back(&layers.planes, (plane, centres[cell]), grad, grads);
                }
            }
        }
        if let Some(layer) = &layers.rays {
            let cells = outputs.rays.gradients(self.codec(), actions());
            for (scores, &centre) in cells.iter().zip(centres) {
                for (output, &grad) in scores.iter().enumerate() {
                    self.cell_back(layer, (output, centre), grad, grads);
                }
            }
        }
        specials
    }

    fn codec(&self) -> &'static Codec {
        Codec::of(self.grid.frame().board())
    }

    #[inline(always)]
    fn place(&self, action: u32) -> ActionPlace {
        let (action, cells) = (action as usize, self.grid.cells());
        match action.checked_sub(cells * self.dims.action_planes) {
            Some(number) => ActionPlace::Special(number),
            None => ActionPlace::Spatial {
                plane: action / cells,
                cell: action % cells,
            },
        }
    }

    /// Returns one output of a 1x1 convolution on the grid cell `centre`.
    #[inline(always)]
    fn cell_output(
        &self,
        layer: &MatrixLayer,
        output: usize,
        hidden: &[f32],
        centre: usize,
    ) -> f32 {
        let channels = self.dims.channels;
        let weights = &layer.values[output * channels..][..channels];
        layer.bias[output] + dot(weights, &hidden[centre * self.width..])
    }

    /// The backward pass of [`Self::cell_output`].
    #[inline(always)]
    fn cell_back(
        &self,
        layer: &MatrixLayer,
        (output, centre): (usize, usize),
        grad: f32,
        grads: &mut PolicyGrads<'_>,
    ) {
        let channels = self.dims.channels;
        let cell = centre * self.width..centre * self.width + channels;
        let row = output * channels..(output + 1) * channels;
        let weights = &layer.values[row.clone()];
        add_scaled(grad, weights, &mut grads.hidden_grads[cell.clone()]);
        let weight_grads = &mut grads.sums[layer.weight_sums.clone()][row];
        add_scaled(grad, &grads.hidden[cell], weight_grads);
        grads.sums[layer.bias_sums.clone()][output] += grad;
    }
}
