//! AdamW in rotated bases (SOAP), with a learning-rate schedule, gradient clipping and weight averaging, over the flat
//! parameters of [`crate::net::weights`].
//!
//! burn's AdamW is not used because weight decay must skip biases and the state must resume bit-exactly from a
//! safetensors file. A GPU makes the same update in `device::burn`.

use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::bases::{self, TensorBases, flushed};
use crate::net::weights::{Layout, NetShape, TensorSpec, Weights};

/// The decay of Adam's moving average of the gradients.
pub(crate) const BETA_1: f32 = 0.9;
/// The decay of Adam's moving average of the squared gradients.
pub(crate) const BETA_2: f32 = 0.99;
pub(crate) const EPSILON: f32 = 1e-8;
/// Whatever the gradients, Adam's squared first moment is at most this many times its second. That bounds its steps.
pub(crate) const MOMENT_RATIO_MAX: f32 =
    (1.0 - BETA_1) * (1.0 - BETA_1) / (1.0 - BETA_2) / (1.0 - BETA_1 * BETA_1 / BETA_2);

/// The numbers that all parameters share in one step, on any device.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StepFactors {
    /// The learning rate, with the warm-up.
    pub rate: f32,
    /// The share that weight decay takes from a weight.
    pub decay: f32,
    /// The divisors that correct the two moments for starting at zero.
    pub unbias_1: f32,
    pub unbias_2: f32,
    /// The share of itself that the moving average keeps.
    pub keep: f32,
    /// True if the gradient enters the covariances.
    pub is_observed: bool,
    /// True if the bases are refreshed after the step.
    pub is_refreshed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OptimizerSettings {
    /// Learning rate after the warm-up.
    pub rate: f32,
    /// Steps over which the rate rises from zero. The moments need that many gradients, whatever the batch.
    pub warmup_steps: u64,
    /// The rows trained on, with repeats and with those of ancestors, after which the rate falls with their inverse
    /// square root. This schedule does not need to know the end of the run.
    pub hold_rows: u64,
    /// Weight decay of convolution and linear weights, per unit of learning rate.
    pub decay: f32,
    /// The maximum norm of the whole gradient. Larger gradients are scaled down.
    pub clip: f32,
    /// The decay of the weights' exponential moving average. Early steps use a smaller decay.
    pub average: f32,
    /// The steps between two updates of the bases. With zero there are none, which is plain AdamW.
    pub refresh_steps: u64,
}

impl Default for OptimizerSettings {
    fn default() -> Self {
        Self {
            rate: 3e-3,
            warmup_steps: 100,
            hold_rows: hold_rows(NetShape::Tiny),
            // Times the rate, this must stay well above the precision of `f32`.
            decay: 1e-2,
            clip: 1.0,
            average: 0.999,
            refresh_steps: 20,
        }
    }
}

/// A larger network has more to learn, so its rate holds for 36 rows for each weight of its trunk.
fn hold_rows(shape: NetShape) -> u64 {
    let trunk_weights = 2 * shape.blocks() * 9 * shape.channels().pow(2);
    36 * trunk_weights as u64
}

impl OptimizerSettings {
    /// Returns the settings for networks of `shape`. The tiny shape uses the defaults.
    pub fn of(shape: NetShape) -> Self {
        let usual = Self::default();
        Self {
            rate: match shape {
                NetShape::Tiny => usual.rate,
                _ => 1e-3,
            },
            hold_rows: hold_rows(shape),
            ..usual
        }
    }

    /// Returns the settings with the learning rate after this many `rows`, which include those of ancestors. Warm-up is
    /// applied separately, by the optimiser's own step count.
    #[must_use]
    pub fn after(&self, rows: u64) -> Self {
        let fall = match rows > self.hold_rows {
            true => (self.hold_rows as f32 / rows as f32).sqrt(),
            false => 1.0,
        };
        let rate = self.rate * fall;
        Self { rate, ..*self }
    }

    /// Returns the factors of the optimiser's step number `step`, counted from 1.
    pub(crate) fn factors(&self, step: u64) -> StepFactors {
        let rate = if step < self.warmup_steps {
            self.rate * (step as f32 / self.warmup_steps as f32)
        } else {
            self.rate
        };
        let power = step.min(1 << 20) as i32;
        let every = self.refresh_steps;
        // Every other gradient is enough for the covariances.
        let is_observed = every > 0 && !step.is_multiple_of(2);
        StepFactors {
            rate,
            decay: rate * self.decay,
            unbias_1: 1.0 - BETA_1.powi(power),
            unbias_2: 1.0 - BETA_2.powi(power),
            // Below its limit, the average covers about the last tenth of all steps.
            keep: self.average.min((step as f32 + 1.0) / (step as f32 + 10.0)),
            is_observed,
            // The first bases are far from the eigenvectors.
            is_refreshed: step.is_multiple_of(every) || (is_observed && step < every),
        }
    }
}

/// The optimiser's state between steps. The averaged weights used for play are stored in the checkpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct OptimizerState {
    /// The parameters being trained.
    pub live: Vec<f32>,
    /// The moving average of the gradients, in `bases`.
    pub first_moment: Vec<f32>,
    /// The moving average of the squared gradients, in `bases`.
    pub second_moment: Vec<f32>,
    /// A basis and a covariance for each axis of each weight tensor, or nothing for the standard basis.
    pub bases: Vec<f32>,
    pub steps: u64,
}

impl OptimizerState {
    pub fn fresh(weights: &Weights) -> Self {
        Self {
            live: weights.values.clone(),
            first_moment: vec![0.0; weights.values.len()],
            second_moment: vec![0.0; weights.values.len()],
            bases: Vec::new(),
            steps: 0,
        }
    }

    /// Takes one optimiser step and updates the moving `average`. Panics if the lengths differ.
    pub fn step(
        &mut self,
        settings: &OptimizerSettings,
        layout: &Layout,
        gradient: &[f32],
        average: &mut [f32],
    ) {
        assert_eq!(gradient.len(), self.live.len(), "one value per parameter");
        assert_eq!(average.len(), self.live.len(), "one average per parameter");
        self.steps += 1;
        let norm = norm(gradient);
        let clip = settings.clip;
        let scale = if norm > clip { clip / norm } else { 1.0 };
        let factors = settings.factors(self.steps);
        self.fit_bases(settings, layout);
        self.tensors(layout).into_par_iter().for_each(|mut tensor| {
            let own = gradient[tensor.spec.range.clone()].iter();
            let own = own.map(|value| flushed(value * scale)).collect();
            let rotated = tensor.bases.enter(own, factors.is_observed);
            tensor.update(rotated, factors);
            if factors.is_refreshed {
                tensor.refresh();
            }
        });
        let keep = factors.keep;
        for (average, live) in average.iter_mut().zip(&self.live) {
            *average = keep * *average + (1.0 - keep) * live;
        }
    }

    /// Adds or drops the bases if the state comes from the other kind of optimiser than that of `settings`.
    pub(crate) fn fit_bases(&mut self, settings: &OptimizerSettings, layout: &Layout) {
        match (settings.refresh_steps > 0, self.bases.is_empty()) {
            (true, true) => self.bases = bases::standard(layout.tensors()),
            (false, false) => self.drop_bases(layout),
            (true, false) | (false, true) => {}
        }
    }

    /// Converts the moments to the standard basis.
    fn drop_bases(&mut self, layout: &Layout) {
        for tensor in self.tensors(layout) {
            let first = tensor.bases.leave(tensor.first_moment.to_vec());
            tensor.first_moment.copy_from_slice(&first);
            let second = tensor.bases.leave_variances(tensor.second_moment.to_vec());
            tensor.second_moment.copy_from_slice(&second);
        }
        self.bases = Vec::new();
    }

    fn tensors<'a>(&'a mut self, layout: &'a Layout) -> Vec<TensorState<'a>> {
        let (mut live, mut bases) = (&mut self.live[..], &mut self.bases[..]);
        let (mut first, mut second) = (&mut self.first_moment[..], &mut self.second_moment[..]);
        let state = |spec: &'a TensorSpec| {
            Some(TensorState {
                spec,
                live: live.split_off_mut(..spec.range.len())?,
                first_moment: first.split_off_mut(..spec.range.len())?,
                second_moment: second.split_off_mut(..spec.range.len())?,
                bases: TensorBases::take(spec, &mut bases),
            })
        };
        layout.tensors().iter().filter_map(state).collect()
    }
}

struct TensorState<'a> {
    spec: &'a TensorSpec,
    live: &'a mut [f32],
    first_moment: &'a mut [f32],
    second_moment: &'a mut [f32],
    bases: TensorBases<'a>,
}

impl TensorState<'_> {
    /// Updates the bases. Only the first moment turns with them, and may land where the second is still zero. The next
    /// batch without a gradient there would then divide it by [`EPSILON`].
    fn refresh(&mut self) {
        self.bases.refresh(self.first_moment);
        for (second, first) in self.second_moment.iter_mut().zip(&*self.first_moment) {
            *second = second.max(flushed(first * first / MOMENT_RATIO_MAX));
        }
    }

    /// Takes a step of AdamW for the gradient in `values`, which is in the bases.
    fn update(&mut self, mut values: Vec<f32>, factors: StepFactors) {
        let (scale_1, scale_2) = (factors.unbias_1.recip(), factors.unbias_2.recip());
        let moments = self.first_moment.iter_mut().zip(&mut *self.second_moment);
        for (value, (first, second)) in values.iter_mut().zip(moments) {
            *first = flushed(BETA_1 * *first + (1.0 - BETA_1) * *value);
            *second = flushed(BETA_2 * *second + (1.0 - BETA_2) * *value * *value);
            *value = *first * scale_1 / ((*second * scale_2).sqrt() + EPSILON);
        }
        let decay = if self.spec.decays { factors.decay } else { 0.0 };
        for (live, delta) in self.live.iter_mut().zip(self.bases.leave(values)) {
            *live = *live * (1.0 - decay) - factors.rate * delta;
        }
    }
}

fn norm(gradient: &[f32]) -> f32 {
    bases::dot(gradient, gradient).sqrt() as f32
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_xoshiro::Xoshiro256PlusPlus as Rng;
    use riftmesh_base::Seed;

    use super::*;
    use crate::net::weights::NetDims;

    fn small() -> Weights {
        let dims = NetDims {
            channels: 8,
            blocks: 1,
            planes: 2,
            globals: 2,
            action_planes: 2,
            specials: 1,
        };
        Weights::fresh(dims, Seed(3))
    }

    #[test]
    fn descends_to_the_minimum() {
        let mut weights = small();
        let mut state = OptimizerState::fresh(&weights);
        let settings = OptimizerSettings {
            rate: 0.01,
            decay: 0.0,
            clip: 1e9,
            ..OptimizerSettings::default()
        };
        for _ in 0..4_000 {
            let gradient: Vec<f32> = state.live.iter().map(|value| value - 1.0).collect();
            state.step(&settings, &weights.layout, &gradient, &mut weights.values);
        }
        assert!(state.live.iter().all(|value| (value - 1.0).abs() < 0.05));
        assert!(weights.values.iter().all(|value| (value - 1.0).abs() < 0.2));
    }

    /// Returns the state and the squared distance to the optimum, zero, after a regression with correlated inputs.
    fn fit_correlated_inputs(refresh_steps: u64) -> (OptimizerState, f32) {
        let weights = small();
        let (layout, mut average) = (&weights.layout, weights.values.clone());
        let tensor = layout.get("value.hidden.weight").unwrap();
        let outputs = tensor.shape[1];
        let settings = OptimizerSettings {
            refresh_steps,
            ..OptimizerSettings::default()
        };
        let (mut state, mut rng) = (OptimizerState::fresh(&weights), Rng::seed_from_u64(1));
        for _ in 0..1_000 {
            let mut gradient = vec![0.0; layout.len()];
            let (shared, noise) = (rng.random_range(-1.0..1.0), rng.random_range(-1.0..1.0));
            let inputs: Vec<f32> = (0..tensor.shape[0])
                .map(|_| shared + rng.random_range(-0.05..0.05))
                .collect();
            let live = &state.live[tensor.range.clone()];
            for output in 0..outputs {
                let column = live.iter().skip(output).step_by(outputs);
                let error: f32 = column.zip(&inputs).map(|(weight, x)| weight * x).sum();
                for (input, x) in inputs.iter().enumerate() {
                    gradient[tensor.range.start + input * outputs + output] =
                        (error + 0.01 * noise) * x;
                }
            }
            state.step(&settings, layout, &gradient, &mut average);
        }
        let error = norm(&state.live[tensor.range.clone()]).powi(2);
        (state, error)
    }

    #[test]
    fn rotated_bases_fit_correlated_inputs_far_sooner() {
        let [plain, rotated] = [0, 20].map(|refresh_steps| fit_correlated_inputs(refresh_steps).1);
        assert!(rotated < plain / 3.0, "{rotated} and {plain}");
    }

    /// The weights of a rare action have no gradient in most batches.
    #[test]
    fn steps_stay_small_when_gradients_are_rare() {
        let mut weights = small();
        let (mut state, mut rng) = (OptimizerState::fresh(&weights), Rng::seed_from_u64(1));
        let settings = OptimizerSettings::default();
        for step in 0..60 {
            let before = state.live.clone();
            let entry = |_| f32::from(step % 6 == 0 && rng.random_bool(0.1));
            let gradient: Vec<f32> = before.iter().map(entry).collect();
            state.step(&settings, &weights.layout, &gradient, &mut weights.values);
            for (old, new) in before.iter().zip(&state.live) {
                assert!((new - old).abs() < 0.1, "step {step}: {old} to {new}");
            }
        }
    }

    /// A rotation keeps the length of the first moment and the sum of the second.
    #[test]
    fn dropping_the_bases_keeps_the_size_of_the_moments() {
        let (rotated, _) = fit_correlated_inputs(20);
        let mut plain = rotated.clone();
        plain.drop_bases(&small().layout);
        assert!(plain.bases.is_empty() && plain.first_moment != rotated.first_moment);
        let sum = |state: &OptimizerState| state.second_moment.iter().sum::<f32>();
        for ratio in [
            norm(&plain.first_moment) / norm(&rotated.first_moment),
            sum(&plain) / sum(&rotated),
        ] {
            assert!((ratio - 1.0).abs() < 1e-3, "{ratio}");
        }
    }

    /// The rate is constant until `hold_rows`, then falls monotonically, to half at four times those rows.
    #[test]
    fn learning_rate_decays_after_hold_rows() {
        let settings = OptimizerSettings::of(NetShape::Parity);
        let rate = |rows| settings.after(rows).rate;
        assert_eq!((rate(1), rate(settings.hold_rows)), (1e-3, 1e-3));
        assert_eq!(rate(4 * settings.hold_rows), 0.5e-3);
        let rates: Vec<f32> = (0..100).map(|part| rate(part * 1_000_000)).collect();
        assert!(rates.is_sorted_by(|a, b| a >= b), "{rates:?}");
        let tiny = OptimizerSettings::of(NetShape::Tiny);
        assert_eq!(tiny, OptimizerSettings::default());
    }

    #[test]
    fn the_default_decay_survives_rounding_late_in_a_run() {
        for shape in NetShape::ALL {
            let step = 10_000_000;
            let settings = OptimizerSettings::of(shape).after(step * 512);
            assert!(1.0 - settings.factors(step).decay < 1.0);
        }
    }

    #[test]
    fn decays_weights_and_not_biases() {
        let mut weights = small();
        let mut state = OptimizerState::fresh(&weights);
        state.live.fill(1.0);
        let settings = OptimizerSettings {
            decay: 1.0,
            warmup_steps: 0,
            ..OptimizerSettings::default()
        };
        let zero = vec![0.0; state.live.len()];
        state.step(&settings, &weights.layout, &zero, &mut weights.values);
        for tensor in weights.layout.tensors() {
            let expected = 1.0 - f32::from(tensor.decays) * settings.rate;
            let live = &state.live[tensor.range.clone()];
            assert!(live.iter().all(|&value| value == expected));
        }
    }
}
