//! The optimiser of [`crate::step::optimizer`] on a burn device. Only the bases are refreshed on the host, because
//! Gram-Schmidt takes their vectors one after the other.

use burn::tensor::{Device, Tensor};

use super::losses::total;
use super::parameters::{ALIGNMENT, DeviceLayout};
use super::stacks::Stacks;
use super::transfer::{floats, read};
use crate::device::DeviceFault;
use crate::net::weights::Layout;
use crate::step::bases::{BasisLists, COVARIANCE_SHARE};
use crate::step::optimizer::{
    BETA_1, BETA_2, EPSILON, MOMENT_RATIO_MAX, OptimizerSettings, OptimizerState,
};

pub struct DeviceOptimizer {
    device: Device,
    layout: Layout,
    stacks: Stacks,
    /// [`DeviceLayout::decays`].
    decays: Tensor<1>,
    /// In the order of [`DeviceLayout`].
    pub live: Tensor<1>,
    /// Both moments are in the order of the stacks.
    first_moment: Tensor<1>,
    second_moment: Tensor<1>,
    /// `None` for the standard basis.
    bases: Option<DeviceBases>,
    pub steps: u64,
}

struct DeviceBases {
    /// Its covariances are those of the last refresh.
    on_host: BasisLists,
    vectors: Vec<Tensor<3>>,
    covariances: Vec<Tensor<3>>,
}

impl DeviceBases {
    fn upload(on_host: BasisLists, stacks: &Stacks, device: &Device) -> Self {
        Self {
            vectors: stacks.upload_squares(on_host.vectors.clone(), device),
            covariances: stacks.upload_squares(on_host.covariances.clone(), device),
            on_host,
        }
    }

    fn download(&self, stacks: &Stacks) -> Result<BasisLists, DeviceFault> {
        Ok(BasisLists {
            vectors: self.on_host.vectors.clone(),
            covariances: read(stacks.list_squares(&self.covariances))?,
        })
    }

    /// Returns the coordinates of `gradient` in the bases. With `is_observed`, it also enters the covariances.
    fn enter(&mut self, stacks: &Stacks, gradient: Tensor<1>, is_observed: bool) -> Tensor<1> {
        stacks.transform(gradient, &self.vectors, |number, turned| {
            if is_observed {
                let known = &mut self.covariances[number];
                let seen = turned.clone().swap_dims(1, 2).matmul(turned.clone());
                *known = known.clone() + (seen - known.clone()) * COVARIANCE_SHARE;
            }
        })
    }

    fn leave(&self, stacks: &Stacks, values: Tensor<1>) -> Tensor<1> {
        let inverses = self.vectors.iter().map(|it| it.clone().swap_dims(1, 2));
        stacks.transform(values, &Vec::from_iter(inverses), |_, _| {})
    }
}

impl DeviceOptimizer {
    pub fn upload(state: &OptimizerState, arranged: &DeviceLayout, device: &Device) -> Self {
        let layout = arranged.checkpoint.clone();
        let stacks = Stacks::new(&layout, arranged, device);
        let stacked = |values| stacks.values.apply(arranged.upload(values, device));
        let bases =
            (!state.bases.is_empty()).then(|| BasisLists::of(layout.tensors(), &state.bases));
        Self {
            decays: floats(arranged.decays.clone(), [arranged.decays.len()], device),
            live: arranged.upload(&state.live, device),
            first_moment: stacked(&state.first_moment),
            second_moment: stacked(&state.second_moment),
            bases: bases.map(|lists| DeviceBases::upload(lists, &stacks, device)),
            steps: state.steps,
            device: device.clone(),
            layout,
            stacks,
        }
    }

    pub fn download(&self, arranged: &DeviceLayout) -> Result<OptimizerState, DeviceFault> {
        let moment = |stacked: &Tensor<1>| {
            let weights = arranged.download(self.stacks.values.undo(stacked.clone()));
            weights.map(|weights| weights.values)
        };
        Ok(OptimizerState {
            live: arranged.download(self.live.clone())?.values,
            first_moment: moment(&self.first_moment)?,
            second_moment: moment(&self.second_moment)?,
            bases: match &self.bases {
                Some(bases) => bases.download(&self.stacks)?.joined(self.layout.tensors()),
                None => Vec::new(),
            },
            steps: self.steps,
        })
    }

    pub fn has_bases(&self) -> bool {
        self.bases.is_some()
    }

    /// Takes the step of [`OptimizerState::step`]. The host waits for the device only if the bases are refreshed.
    pub fn step(
        &mut self,
        settings: &OptimizerSettings,
        gradient: Tensor<1>,
    ) -> Result<(), DeviceFault> {
        self.steps += 1;
        let (factors, stacks) = (settings.factors(self.steps), &self.stacks);
        let norm = total(gradient.clone().reshape([-1, ALIGNMENT as i32]).square()).sqrt();
        let scale = norm.div_scalar(settings.clip).clamp_min(1.0);
        let mut gradient = stacks.values.apply(gradient / scale);
        if let Some(bases) = &mut self.bases {
            gradient = bases.enter(stacks, gradient, factors.is_observed);
        }
        let first = self.first_moment.clone() * BETA_1 + gradient.clone() * (1.0 - BETA_1);
        let second = self.second_moment.clone() * BETA_2 + gradient.square() * (1.0 - BETA_2);
        let spread = (second.clone() / factors.unbias_2).sqrt() + EPSILON;
        let mut delta = first.clone() / factors.unbias_1 / spread;
        (self.first_moment, self.second_moment) = (first, second);
        if let Some(bases) = &self.bases {
            delta = bases.leave(stacks, delta);
        }
        let kept = self.decays.clone() * -factors.decay + 1.0;
        self.live = self.live.clone() * kept - stacks.values.undo(delta) * factors.rate;
        if factors.is_refreshed {
            self.refresh()?;
        }
        Ok(())
    }

    fn refresh(&mut self) -> Result<(), DeviceFault> {
        let Some(bases) = &mut self.bases else {
            return Ok(());
        };
        let (stacks, device) = (&self.stacks, &self.device);
        let mut lists = bases.download(stacks)?;
        let changes = stacks.upload_squares(lists.refresh(self.layout.tensors()), device);
        *bases = DeviceBases::upload(lists, stacks, device);
        self.first_moment = stacks.transform(self.first_moment.clone(), &changes, |_, _| {});
        let least = self.first_moment.clone().square() / MOMENT_RATIO_MAX;
        self.second_moment = self.second_moment.clone().max_pair(least);
        Ok(())
    }
}
