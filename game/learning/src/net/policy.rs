//! The logits of a policy head on the CPU, for inference and training. Only those of legal actions are computed.

use aligned_vec::AVec;

use super::channels::{GROUP, Group, PartialSums, grouped, partial_dot};
use super::rays::{RAY_SCORES, RayScores};
use super::weights::Weights;
use crate::encode::codec::Codec;

/// A 1x1 convolution of which only single outputs are needed.
pub(crate) struct CellHead {
    /// `[output][group]`.
    weights: AVec<Group>,
    bias: Vec<f32>,
    groups: usize,
}

impl CellHead {
    pub(crate) fn new(weights: &Weights, name: &str) -> Self {
        let (channels, [weight, bias]) = (weights.layout.dims.channels, weights.layer(name).1);
        Self {
            weights: grouped(weight, channels),
            bias: bias.to_vec(),
            groups: channels.div_ceil(GROUP),
        }
    }

    #[inline(always)]
    pub(crate) fn weights(&self, output: usize) -> &[Group] {
        &self.weights[output * self.groups..][..self.groups]
    }

    /// Returns one output on the grid cell `centre`.
    pub(crate) fn output(&self, output: usize, features: &[Group], centre: usize) -> f32 {
        self.bias[output] + self.partial(output, features, centre).iter().sum::<f32>()
    }

    #[inline(always)]
    fn partial(&self, output: usize, features: &[Group], centre: usize) -> PartialSums {
        let features = &features[centre * self.groups..][..self.groups];
        partial_dot(self.weights(output), features)
    }
}

/// The layers of a policy that read the cells.
pub(crate) struct PolicyHead {
    pub planes: CellHead,
    pub rays: CellHead,
    pub codec: &'static Codec,
}

#[derive(Default)]
pub(crate) struct PolicyOutputs {
    /// One logit per legal action.
    pub logits: Vec<f32>,
    pub rays: RayScores,
    partials: Vec<PartialSums>,
}

impl PolicyHead {
    pub(crate) fn new(weights: &Weights, [planes, rays]: [&str; 2], codec: &'static Codec) -> Self {
        Self {
            planes: CellHead::new(weights, planes),
            rays: CellHead::new(weights, rays),
            codec,
        }
    }

    /// Overwrites `outputs`. The board's cells lie at `centres` in the `hidden` layer, and `specials` has the logits of
    /// the actions without a cell.
    #[inline(always)]
    pub(crate) fn apply(
        &self,
        actions: &[u32],
        centres: &[usize],
        hidden: &[Group],
        specials: &[f32],
        outputs: &mut PolicyOutputs,
    ) {
        let (logits, rays) = (&mut outputs.logits, &mut outputs.rays);
        let partials = &mut outputs.partials;
        logits.resize(actions.len(), 0.0);
        // It never shrinks, because growing again would write zeros.
        let needed = actions.len().max(RAY_SCORES * centres.len());
        partials.resize(needed.max(partials.len()), PartialSums::default());
        for ((&action, logit), partial) in actions.iter().zip(&mut *logits).zip(&mut *partials) {
            let (plane, cell) = self.codec.plane_and_cell(action);
            (*logit, *partial) = match self.planes.bias.get(plane) {
                Some(&bias) => (bias, self.planes.partial(plane, hidden, centres[cell])),
                None => (specials[cell], PartialSums::default()),
            };
        }
        add_up(partials, logits);
        let head = &self.rays;
        rays.cells.clear();
        (rays.cells).resize(centres.len(), std::array::from_fn(|score| head.bias[score]));
        let of_cells = partials.as_chunks_mut::<RAY_SCORES>().0;
        for (partials, &centre) in of_cells.iter_mut().zip(centres) {
            for (score, partial) in partials.iter_mut().enumerate() {
                *partial = head.partial(score, hidden, centre);
            }
        }
        add_up(partials, rays.cells.as_flattened_mut());
        rays.add_to(self.codec, actions.iter().copied(), logits);
    }
}

/// Finishes dot products. In a pass of their own, the additions of one need not wait for each other.
#[inline(always)]
fn add_up(partials: &[PartialSums], totals: &mut [f32]) {
    for (total, partial) in totals.iter_mut().zip(partials) {
        *total += partial.iter().sum::<f32>();
    }
}
