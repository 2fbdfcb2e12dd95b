//! Arranges a network's parameters as the kernels want them, so that a device never has to lay them out again.

use std::collections::BTreeMap;
use std::ops::Range;

use burn::tensor::{Device, Tensor};

use super::transfer::{floats, read};
use crate::device::DeviceFault;
use crate::device::staging::padded;
use crate::encode::frame::{Frame, TAPS};
use crate::net::weights::{Layout, TensorSpec, Weights};

/// Every tensor starts at a multiple of this many values. A device can then use its part of the whole in place.
pub const ALIGNMENT: usize = 128;

/// The 1x1 convolutions that end a head.
const LAST_CONVOLUTIONS: [&str; 5] = [
    "policy.conv2.",
    "policy.rays.",
    "aux.soft.",
    "aux.soft_rays.",
    "aux.owner.",
];

/// The tensors of a network by name, each as a flat list of values with its shape.
pub type Parameters = BTreeMap<String, (Tensor<1>, Vec<usize>)>;

/// The order of all parameters in one flat tensor on a device.
///
/// 3x3 convolutions are `[outputs, 3, 3, inputs]` (channels last), 1x1 convolutions are matrices `[inputs, outputs]`,
/// and the stem's inputs and the outputs of [`LAST_CONVOLUTIONS`] are padded to 16 bytes.
pub struct DeviceLayout {
    parts: Vec<Part>,
    /// For each place, the index in the checkpoint's [`Layout`], or `None` for padding.
    sources: Vec<Option<u32>>,
    /// For each place, 1 if the value affects the network, and 0 for padding and for taps that the board lacks.
    pub used: Vec<f32>,
    /// For each place, 1 if weight decay applies.
    pub decays: Vec<f32>,
    pub checkpoint: Layout,
}

struct Part {
    name: String,
    shape: Vec<usize>,
    /// The places of the values and of the padding after them.
    places: Range<usize>,
}

impl DeviceLayout {
    pub fn new(layout: &Layout, frame: &Frame) -> Self {
        let mut this = Self {
            parts: Vec::new(),
            sources: Vec::new(),
            used: Vec::new(),
            decays: Vec::new(),
            checkpoint: layout.clone(),
        };
        for tensor in layout.tensors() {
            let start = this.sources.len();
            let shape = this.arrange(tensor, frame.taps());
            let end = this.sources.len().next_multiple_of(ALIGNMENT);
            this.sources.resize(end, None);
            this.used.resize(end, 0.0);
            this.decays.resize(end, f32::from(tensor.decays));
            this.parts.push(Part {
                name: tensor.name.clone(),
                shape,
                places: start..end,
            });
        }
        this
    }

    /// Appends the places of `tensor`, and returns its shape on the device.
    fn arrange(&mut self, tensor: &TensorSpec, taps: [bool; TAPS]) -> Vec<usize> {
        // A place is used if it has a source, unless the board lacks its tap.
        let mut push = |index: Option<usize>, has_tap: bool| {
            let source = index.map(|index| (tensor.range.start + index) as u32);
            self.sources.push(source);
            self.used.push(f32::from(index.is_some() && has_tap));
        };
        let is_last = LAST_CONVOLUTIONS
            .iter()
            .any(|name| tensor.name.starts_with(name));
        let width = |outputs| if is_last { padded(outputs) } else { outputs };
        match tensor.shape[..] {
            [outputs, inputs, height, width] => {
                let padded = match tensor.name.starts_with("stem.") {
                    true => padded(inputs),
                    false => inputs,
                };
                for place in 0..outputs * TAPS * padded {
                    let (output, tap) = (place / padded / TAPS, place / padded % TAPS);
                    let input = Some(place % padded).filter(|input| *input < inputs);
                    let index = input.map(|input| (output * inputs + input) * TAPS + tap);
                    push(index, taps[tap]);
                }
                vec![outputs, height, width, padded]
            }
            [outputs, inputs] if tensor.is_convolution => {
                let width = width(outputs);
                for place in 0..inputs * width {
                    let output = Some(place % width).filter(|output| *output < outputs);
                    push(output.map(|output| output * inputs + place / width), true);
                }
                vec![inputs, width]
            }
            [outputs] => {
                for output in 0..width(outputs) {
                    push((output < outputs).then_some(output), true);
                }
                vec![width(outputs)]
            }
            _ => {
                (0..tensor.range.len()).for_each(|index| push(Some(index), true));
                tensor.shape.clone()
            }
        }
    }

    pub fn to_device(&self, values: &[f32]) -> Vec<f32> {
        let value = |source: &Option<u32>| source.map_or(0.0, |index| values[index as usize]);
        self.sources.iter().map(value).collect()
    }

    pub fn upload(&self, values: &[f32], device: &Device) -> Tensor<1> {
        floats(self.to_device(values), [self.sources.len()], device)
    }

    pub fn download(&self, flat: Tensor<1>) -> Result<Weights, DeviceFault> {
        read(flat).map(|places| self.to_checkpoint(&places))
    }

    /// Returns the place of each of the checkpoint's values.
    pub fn places(&self) -> Vec<usize> {
        let mut places = vec![0; self.checkpoint.len()];
        for (place, source) in self.sources.iter().enumerate() {
            if let Some(index) = source {
                places[*index as usize] = place;
            }
        }
        places
    }

    /// The inverse of [`Self::to_device`].
    fn to_checkpoint(&self, places: &[f32]) -> Weights {
        let mut values = vec![0.0; self.checkpoint.len()];
        for (source, value) in self.sources.iter().zip(places) {
            if let Some(index) = source {
                values[*index as usize] = *value;
            }
        }
        let layout = self.checkpoint.clone();
        Weights { layout, values }
    }

    /// Cuts `flat` into its tensors, in order. Each includes its padding, so their concatenation is `flat`.
    pub fn split(&self, flat: &Tensor<1>) -> Vec<Tensor<1>> {
        let part = |part: &Part| flat.clone().slice(part.places.clone());
        self.parts.iter().map(part).collect()
    }

    /// Gives the result of [`Self::split`] its names and shapes.
    pub fn name(&self, tensors: &[Tensor<1>]) -> Parameters {
        let named = |(part, tensor): (&Part, &Tensor<1>)| {
            let length: usize = part.shape.iter().product();
            let values = match length == part.places.len() {
                true => tensor.clone(),
                false => tensor.clone().slice(0..length),
            };
            (part.name.clone(), (values, part.shape.clone()))
        };
        self.parts.iter().zip(tensors).map(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Seed;

    use super::*;
    use crate::NetShape;
    use crate::net::compatibility::dims_of;

    #[test]
    fn every_parameter_has_one_place() {
        let configuration = "hex8_3p".parse().unwrap();
        let layout = Weights::fresh(dims_of(NetShape::Tiny, configuration), Seed(1)).layout;
        let device = DeviceLayout::new(&layout, Frame::of(configuration.board()));
        let values: Vec<f32> = (1..=layout.len()).map(|value| value as f32).collect();
        let places = device.to_device(&values);
        let filled = places.iter().filter(|value| **value > 0.0);
        assert_eq!(filled.count(), values.len());
        assert_eq!(device.to_checkpoint(&places).values, values);
    }
}
