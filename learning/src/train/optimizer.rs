//! AdamW with a learning-rate schedule, gradient clipping and weight averaging, over the flat parameters of
//! [`crate::net::weights`].
//!
//! burn's AdamW is not used because weight decay must skip biases and the state must resume bit-exactly from a
//! safetensors file. A GPU makes the same update in `burn::BurnTrainer`.

use serde::{Deserialize, Serialize};

use crate::net::weights::{Layout, NetShape, Weights};

/// The decay of Adam's moving average of the gradients.
pub(crate) const BETA_1: f32 = 0.9;
/// The decay of Adam's moving average of the squared gradients.
pub(crate) const BETA_2: f32 = 0.999;
/// Keeps Adam from dividing by zero.
pub(crate) const EPSILON: f32 = 1e-8;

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
}

/// Settings of the optimiser.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OptimizerSettings {
    /// Learning rate after the warm-up.
    pub rate: f32,
    /// Steps over which the rate rises from zero.
    pub warmup_steps: u64,
    /// The total step count, including ancestor models, after which the learning rate decays with the inverse square
    /// root of the step. This schedule does not need to know the final step.
    pub hold_steps: u64,
    /// Weight decay of convolution and linear weights, per unit of learning rate.
    pub decay: f32,
    /// The maximum norm of the whole gradient. Larger gradients are scaled down.
    pub clip: f32,
    /// The decay of the weights' exponential moving average. Early steps use a smaller decay.
    pub average: f32,
}

impl Default for OptimizerSettings {
    fn default() -> Self {
        Self {
            rate: 2e-3,
            warmup_steps: 100,
            // More than any measured run took.
            hold_steps: 20_000,
            // Times the rate, this must stay well above the precision of `f32`.
            decay: 1e-2,
            clip: 1.0,
            average: 0.999,
        }
    }
}

impl OptimizerSettings {
    /// Returns the settings for networks of `shape`. The tiny shape uses the defaults.
    pub fn of(shape: NetShape) -> Self {
        match shape {
            NetShape::Tiny => Self::default(),
            NetShape::Small | NetShape::Parity | NetShape::Medium | NetShape::Large => Self {
                rate: 1e-3,
                warmup_steps: 500,
                ..Self::default()
            },
        }
    }

    /// Returns the settings with the decayed learning rate for `step`, which includes the steps of ancestor models.
    /// Warm-up is applied separately, by the optimiser's own step count.
    #[must_use]
    pub fn at(&self, step: u64) -> Self {
        let fall = match step > self.hold_steps {
            true => (self.hold_steps as f32 / step as f32).sqrt(),
            false => 1.0,
        };
        Self {
            rate: self.rate * fall,
            ..*self
        }
    }

    /// Returns the factors of the optimiser's step number `step`, counted from 1.
    pub(crate) fn factors(&self, step: u64) -> StepFactors {
        let rate = self.rate * warmup(step, self.warmup_steps);
        let power = step.min(1 << 20) as i32;
        StepFactors {
            rate,
            decay: rate * self.decay,
            unbias_1: 1.0 - BETA_1.powi(power),
            unbias_2: 1.0 - BETA_2.powi(power),
            keep: average_share(step, self.average),
        }
    }
}

/// The optimiser's state between steps. The averaged weights used for play are stored in the checkpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct OptimizerState {
    /// The parameters being trained.
    pub live: Vec<f32>,
    /// The moving average of the gradients.
    pub first_moment: Vec<f32>,
    /// The moving average of the squared gradients.
    pub second_moment: Vec<f32>,
    /// The number of steps taken.
    pub steps: u64,
}

impl OptimizerState {
    /// The state before the first step from `weights`.
    pub fn fresh(weights: &Weights) -> Self {
        Self {
            live: weights.values.clone(),
            first_moment: vec![0.0; weights.values.len()],
            second_moment: vec![0.0; weights.values.len()],
            steps: 0,
        }
    }

    /// Takes one optimiser step and updates the moving `average`. Returns the gradient's norm before clipping.
    ///
    /// # Panics
    /// Panics if the lengths differ.
    pub fn step(
        &mut self,
        settings: &OptimizerSettings,
        layout: &Layout,
        gradient: &[f32],
        average: &mut [f32],
    ) -> f32 {
        assert_eq!(
            gradient.len(),
            self.live.len(),
            "one gradient per parameter"
        );
        assert_eq!(average.len(), self.live.len(), "one average per parameter");
        self.steps += 1;
        let norm = norm(gradient);
        let scale = if norm > settings.clip {
            settings.clip / norm
        } else {
            1.0
        };
        let factors = settings.factors(self.steps);
        for tensor in layout.tensors() {
            let decay = if tensor.decays { factors.decay } else { 0.0 };
            self.update(
                tensor.range.clone(),
                gradient,
                scale,
                StepFactors { decay, ..factors },
            );
        }
        let keep = factors.keep;
        for (average, live) in average.iter_mut().zip(&self.live) {
            *average = keep * *average + (1.0 - keep) * live;
        }
        norm
    }

    fn update(
        &mut self,
        range: std::ops::Range<usize>,
        gradient: &[f32],
        scale: f32,
        factors: StepFactors,
    ) {
        let StepFactors {
            rate,
            decay,
            unbias_1,
            unbias_2,
            ..
        } = factors;
        for index in range {
            let gradient = gradient[index] * scale;
            let first = &mut self.first_moment[index];
            let second = &mut self.second_moment[index];
            *first = BETA_1 * *first + (1.0 - BETA_1) * gradient;
            *second = BETA_2 * *second + (1.0 - BETA_2) * gradient * gradient;
            let delta = (*first / unbias_1) / ((*second / unbias_2).sqrt() + EPSILON);
            let live = &mut self.live[index];
            *live = *live * (1.0 - decay) - rate * delta;
        }
    }
}

fn norm(gradient: &[f32]) -> f32 {
    let squares: f64 = gradient.iter().map(|value| f64::from(*value).powi(2)).sum();
    squares.sqrt() as f32
}

fn warmup(step: u64, steps: u64) -> f32 {
    if step >= steps {
        return 1.0;
    }
    step as f32 / steps as f32
}

/// Returns the moving average's decay at `step`, at most `limit`. Below the limit, the average covers about the last
/// tenth of all steps.
fn average_share(step: u64, limit: f32) -> f32 {
    let step = step as f32;
    limit.min((step + 1.0) / (step + 10.0))
}

#[cfg(test)]
mod tests {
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

    /// When minimising the squared distance to 1, the parameters and their averages converge to 1.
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
        for _ in 0..1500 {
            let gradient: Vec<f32> = state.live.iter().map(|value| value - 1.0).collect();
            state.step(&settings, &weights.layout, &gradient, &mut weights.values);
        }
        assert!(state.live.iter().all(|value| (value - 1.0).abs() < 0.05));
        assert!(weights.values.iter().all(|value| (value - 1.0).abs() < 0.2));
    }

    /// The rate is constant until `hold_steps`, then falls monotonically, to half at four times that step.
    #[test]
    fn learning_rate_decays_after_hold_steps() {
        let settings = OptimizerSettings::of(NetShape::Parity);
        assert_eq!((settings.rate, settings.warmup_steps), (1e-3, 500));
        let rate = |step| settings.at(step).rate;
        assert_eq!((rate(1), rate(settings.hold_steps)), (1e-3, 1e-3));
        assert_eq!(rate(4 * settings.hold_steps), 0.5e-3);
        let rates: Vec<f32> = (0..100).map(|part| rate(part * 1_000)).collect();
        assert!(rates.is_sorted_by(|a, b| a >= b), "{rates:?}");
        let tiny = OptimizerSettings::of(NetShape::Tiny);
        assert_eq!(tiny, OptimizerSettings::default());
    }

    #[test]
    fn the_default_decay_survives_rounding_late_in_a_run() {
        for shape in NetShape::ALL {
            let step = 10_000_000;
            assert!(1.0 - OptimizerSettings::of(shape).at(step).factors(step).decay < 1.0);
        }
    }

    /// With a zero gradient, only weight decay changes the parameters.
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
        state.step(
            &settings,
            &weights.layout.clone(),
            &zero,
            &mut weights.values,
        );
        for tensor in weights.layout.tensors() {
            let expected = if tensor.decays {
                1.0 - settings.rate
            } else {
                1.0
            };
            assert!(
                state.live[tensor.range.clone()]
                    .iter()
                    .all(|&value| value == expected)
            );
        }
    }
}
