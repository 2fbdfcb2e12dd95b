//! Stacks a network's tensors, so that the optimiser turns all of them into their bases with five matrix products.
//!
//! One stack has the 3x3 convolutions and another the matrices, each padded with zeros to its largest member. The
//! biases follow them, and have no bases.

use std::ops::Range;

use burn::tensor::{Device, Int, Tensor};

use super::parameters::{ALIGNMENT, DeviceLayout};
use super::transfer::{floats, integers};
use crate::net::weights::{Layout, TensorSpec};
use crate::step::bases::axis_sizes;

/// Axes are padded to a multiple of this, so that kernels can read 16 bytes at once.
const AXIS_ALIGNMENT: usize = 4;

struct Stack {
    members: usize,
    /// The padded size of each axis.
    sizes: Vec<usize>,
    places: Range<usize>,
}

pub struct Stacks {
    stacks: Vec<Stack>,
    biases: Range<usize>,
    /// From the order of [`DeviceLayout`] to that of the stacks.
    pub values: Rearrangement,
    /// From a list with one square matrix for each axis of each tensor, to one padded batch for each axis of each
    /// stack.
    squares: Rearrangement,
}

impl Stacks {
    pub fn new(layout: &Layout, arranged: &DeviceLayout, device: &Device) -> Self {
        let (places, mut square_start) = (arranged.places(), 0);
        let members = layout.tensors().iter().map(|tensor| {
            let squares = axis_sizes(tensor).into_iter().map(|size| {
                square_start += size * size;
                (square_start - size * size, size)
            });
            (tensor, Vec::from_iter(squares))
        });
        let members: Vec<(&TensorSpec, Vec<(usize, usize)>)> = members.collect();
        let with_axes = |count| members.iter().filter(move |(_, own)| own.len() == count);
        let (mut values, mut squares, mut stacks) = (Vec::new(), Vec::new(), Vec::new());
        for axes in [3, 2] {
            let largest = |axis: usize| with_axes(axes).map(|(_, own)| own[axis].1).max();
            let padded = |axis| largest(axis).unwrap_or(0).next_multiple_of(AXIS_ALIGNMENT);
            let (sizes, start) = (Vec::from_iter((0..axes).map(padded)), values.len());
            for (tensor, _) in with_axes(axes) {
                let own = axis_sizes(tensor);
                let own = padded_indexes(&own, &sizes);
                values.extend(own.map(|index| Some(places[tensor.range.start + index?])));
            }
            for (axis, &padded) in sizes.iter().enumerate() {
                for (first, size) in with_axes(axes).map(|(_, own)| own[axis]) {
                    let (own, padded) = ([size; 2], [padded; 2]);
                    squares.extend(padded_indexes(&own, &padded).map(|index| Some(first + index?)));
                }
            }
            stacks.push(Stack {
                members: with_axes(axes).count(),
                sizes,
                places: start..values.len(),
            });
        }
        let start = values.len();
        let biases = with_axes(0).flat_map(|(tensor, _)| tensor.range.clone());
        values.extend(biases.map(|index| Some(places[index])));
        values.resize(values.len().next_multiple_of(ALIGNMENT), None);
        Self {
            stacks,
            biases: start..values.len(),
            values: Rearrangement::new(&values, arranged.used.len(), device),
            squares: Rearrangement::new(&squares, square_start, device),
        }
    }

    /// Multiplies each axis of the stacked `values` with its batch of `matrices`. `observe` gets the number of the
    /// batch and the product, `[members, all other axes, this axis]`.
    pub fn transform(
        &self,
        values: Tensor<1>,
        matrices: &[Tensor<3>],
        mut observe: impl FnMut(usize, &Tensor<3>),
    ) -> Tensor<1> {
        let (mut parts, mut matrices) = (Vec::new(), matrices.iter().enumerate());
        for stack in &self.stacks {
            let (members, length) = (stack.members, stack.places.len() / stack.members);
            let part = values.clone().slice(stack.places.clone());
            let mut part = part.reshape([members, 1, length]);
            // Each product makes the first axis the last, so that one for each axis restores their order.
            for (&size, (number, matrix)) in stack.sizes.iter().zip(&mut matrices) {
                let rows = part.reshape([members, size, length / size]).swap_dims(1, 2);
                part = rows.matmul(matrix.clone());
                observe(number, &part);
            }
            parts.push(part.reshape([stack.places.len()]));
        }
        parts.push(values.slice(self.biases.clone()));
        Tensor::cat(parts, 0)
    }

    /// Uploads a list with one square matrix for each axis of each tensor, as the batches for [`Self::transform`].
    pub fn upload_squares(&self, list: Vec<f32>, device: &Device) -> Vec<Tensor<3>> {
        let shape = [list.len()];
        let (all, mut start) = (self.squares.apply(floats(list, shape, device)), 0);
        let shapes = self.stacks.iter().flat_map(|stack| {
            let sizes = stack.sizes.iter();
            sizes.map(|&size| [stack.members, size, size])
        });
        let batch = |shape: [usize; 3]| {
            let places = start..start + shape.iter().product::<usize>();
            start = places.end;
            all.clone().slice(places).reshape(shape)
        };
        shapes.map(batch).collect()
    }

    /// The inverse of [`Self::upload_squares`], whose result stays on the device.
    pub fn list_squares(&self, batches: &[Tensor<3>]) -> Tensor<1> {
        let flat = batches.iter().map(|batch| batch.clone().reshape([-1]));
        self.squares.undo(Tensor::cat(flat.collect(), 0))
    }
}

/// Returns, for each place of a tensor with the `padded` sizes, its index in one with the `own` sizes, if it has one.
fn padded_indexes(own: &[usize], padded: &[usize]) -> impl Iterator<Item = Option<usize>> {
    (0..padded.iter().product()).map(move |mut place: usize| {
        let (mut index, mut stride) = (0, 1);
        for (own, padded) in own.iter().zip(padded).rev() {
            index += stride * Some(place % padded).filter(|coordinate| coordinate < own)?;
            (place, stride) = (place / padded, stride * own);
        }
        Some(index)
    })
}

/// Moves the values of a flat tensor to other places. Places that get no value become zero.
pub struct Rearrangement {
    there: Gather,
    back: Gather,
}

impl Rearrangement {
    /// `sources` has the old place of each new one, and `length` is the number of old places.
    fn new(sources: &[Option<usize>], length: usize, device: &Device) -> Self {
        let mut targets = vec![None; length];
        for (target, source) in sources.iter().enumerate() {
            if let Some(source) = source {
                targets[*source] = Some(target);
            }
        }
        Self {
            there: Gather::new(sources, device),
            back: Gather::new(&targets, device),
        }
    }

    pub fn apply(&self, values: Tensor<1>) -> Tensor<1> {
        self.there.pick(values)
    }

    pub fn undo(&self, values: Tensor<1>) -> Tensor<1> {
        self.back.pick(values)
    }
}

struct Gather {
    sources: Tensor<1, Int>,
    has_source: Tensor<1>,
}

impl Gather {
    fn new(sources: &[Option<usize>], device: &Device) -> Self {
        let indexes = sources.iter().map(|source| source.unwrap_or(0) as i32);
        let has_source = sources.iter().map(|source| f32::from(source.is_some()));
        Self {
            sources: integers(indexes.collect(), [sources.len()], device),
            has_source: floats(has_source.collect(), [sources.len()], device),
        }
    }

    fn pick(&self, values: Tensor<1>) -> Tensor<1> {
        values.select(0, self.sources.clone()) * self.has_source.clone()
    }
}
