//! The bases in which the optimiser works: SOAP (Vyas et al., 2024), which is Adam in the eigenbasis of the gradients'
//! covariance along each axis of a tensor.
//!
//! Our networks have no normalisation, and their inputs are strongly correlated. Adam alone then spends its steps on a
//! few directions, and learns small differences such as a lead of one ring very late.

use aligned_vec::{AVec, avec};
use pulp::{Simd, WithSimd};

use crate::net::kernels::dispatch;
use crate::net::weights::TensorSpec;

/// The weight of a new gradient in a covariance.
pub(crate) const COVARIANCE_SHARE: f32 = 0.02;
/// A direction without gradients keeps this much of its vector, so that a basis stays complete.
const DAMPING: f32 = 1e-6;

/// Returns the sizes of the axes that have a basis. The taps of a kernel are one axis, and a bias has none.
pub(crate) fn axis_sizes(tensor: &TensorSpec) -> Vec<usize> {
    match tensor.shape[..] {
        [outputs, inputs, rows, columns] => vec![outputs, inputs, rows * columns],
        [rows, columns] => vec![rows, columns],
        _ => Vec::new(),
    }
}

/// Returns the bases of `tensors` in which the optimiser is plain Adam.
pub(crate) fn standard(tensors: &[TensorSpec]) -> Vec<f32> {
    let mut values = Vec::new();
    for size in tensors.iter().flat_map(axis_sizes) {
        values.extend((0..size * size).map(|at| f32::from(at % (size + 1) == 0)));
        values.extend(vec![0.0; size * size]);
    }
    values
}

/// Returns `value`, or zero for one so small that arithmetic with it would soon meet the slow subnormal numbers.
#[inline]
pub(super) fn flushed(value: f32) -> f32 {
    if value.abs() < 1e-24 { 0.0 } else { value }
}

struct Axis<'a> {
    size: usize,
    /// Its columns are the vectors of the basis.
    basis: &'a mut [f32],
    /// The moving average of the gradients' covariance, in that basis.
    covariance: &'a mut [f32],
}

pub(super) struct TensorBases<'a>(Vec<Axis<'a>>);

impl<'a> TensorBases<'a> {
    /// Takes the bases of `tensor` from the front of `rest`. If that is empty, nothing is rotated.
    pub(super) fn take(tensor: &TensorSpec, rest: &mut &'a mut [f32]) -> Self {
        let axis = |size: usize| {
            Some(Axis {
                size,
                basis: rest.split_off_mut(..size * size)?,
                covariance: rest.split_off_mut(..size * size)?,
            })
        };
        Self(axis_sizes(tensor).into_iter().filter_map(axis).collect())
    }

    /// Returns the coordinates of `gradient` in the bases. With `is_observed`, it also enters the covariances.
    pub(super) fn enter(&mut self, mut gradient: Vec<f32>, is_observed: bool) -> Vec<f32> {
        for axis in &mut self.0 {
            gradient = transposed_product(&gradient, axis.basis, axis.size);
            if is_observed {
                let seen = transposed_product(&gradient, &gradient, gradient.len() / axis.size);
                for (known, seen) in axis.covariance.iter_mut().zip(seen) {
                    *known += COVARIANCE_SHARE * (seen - *known);
                }
            }
        }
        gradient
    }

    /// The inverse of [`Self::enter`].
    pub(super) fn leave(&self, values: Vec<f32>) -> Vec<f32> {
        self.0.iter().fold(values, |values, axis| {
            transposed_product(&values, &transposed(axis.basis, axis.size), axis.size)
        })
    }

    /// Like [`Self::leave`], for the variances of uncorrelated coordinates.
    pub(super) fn leave_variances(&self, values: Vec<f32>) -> Vec<f32> {
        self.0.iter().fold(values, |values, axis| {
            let squares: Vec<f32> = axis.basis.iter().map(|value| value * value).collect();
            transposed_product(&values, &transposed(&squares, axis.size), axis.size)
        })
    }

    /// Moves the bases towards the eigenvectors, and `moment` with them.
    pub(super) fn refresh(&mut self, moment: &mut [f32]) {
        for axis in &mut self.0 {
            let change = axis.refresh();
            moment.copy_from_slice(&transposed_product(moment, &change, axis.size));
        }
    }
}

/// The bases as a GPU takes them: two lists with one square matrix for each axis of each tensor.
#[cfg(feature = "burn")]
pub(crate) struct BasisLists {
    pub vectors: Vec<f32>,
    pub covariances: Vec<f32>,
}

#[cfg(feature = "burn")]
impl BasisLists {
    /// Separates the `bases` of an optimiser's state.
    pub(crate) fn of(tensors: &[TensorSpec], mut bases: &[f32]) -> Self {
        let mut lists = [Vec::new(), Vec::new()];
        for size in tensors.iter().flat_map(axis_sizes) {
            for list in &mut lists {
                list.extend_from_slice(bases.split_off(..size * size).unwrap_or_default());
            }
        }
        let [vectors, covariances] = lists;
        Self {
            vectors,
            covariances,
        }
    }

    /// The inverse of [`Self::of`].
    pub(crate) fn joined(mut self, tensors: &[TensorSpec]) -> Vec<f32> {
        let axes = self.axes(tensors).into_iter();
        let parts = axes.flat_map(|axis| [axis.basis, axis.covariance]);
        Vec::from_iter(parts).concat()
    }

    /// Moves the bases towards the eigenvectors. Returns the list of the matrices that turn a moment with them.
    pub(crate) fn refresh(&mut self, tensors: &[TensorSpec]) -> Vec<f32> {
        use rayon::prelude::*;
        let axes = self.axes(tensors).into_par_iter();
        let changes: Vec<_> = axes.map(|mut axis| axis.refresh()).collect();
        changes.concat()
    }

    fn axes(&mut self, tensors: &[TensorSpec]) -> Vec<Axis<'_>> {
        let (mut vectors, mut covariances) = (&mut self.vectors[..], &mut self.covariances[..]);
        let axis = |size: usize| {
            Some(Axis {
                size,
                basis: vectors.split_off_mut(..size * size)?,
                covariance: covariances.split_off_mut(..size * size)?,
            })
        };
        let sizes = tensors.iter().flat_map(axis_sizes);
        sizes.filter_map(axis).collect()
    }
}

impl Axis<'_> {
    /// Takes one step of orthogonal iteration. Returns the new basis in the coordinates of the old one.
    fn refresh(&mut self) -> Vec<f32> {
        let size = self.size;
        let variance = |index: usize| self.covariance[index * (size + 1)];
        let largest = (0..size).map(variance).fold(f32::MIN_POSITIVE, f32::max);
        let mut order: Vec<usize> = (0..size).collect();
        order.sort_by(|a, b| variance(*b).total_cmp(&variance(*a)));
        let mut scaled: Vec<f32> = self.covariance.iter().map(|one| one / largest).collect();
        (scaled.iter_mut().step_by(size + 1)).for_each(|one| *one += DAMPING);
        let vectors = transposed_product(&scaled, &transposed(self.basis, size), size);
        let basis = transposed(&orthonormal_rows(&vectors, &order), size);
        let change = transposed_product(self.basis, &basis, size);
        let half = transposed_product(self.covariance, &change, size);
        let covariance = transposed_product(&change, &half, size);
        for (known, new) in self.covariance.iter_mut().zip(covariance) {
            *known = flushed(new);
        }
        self.basis.copy_from_slice(&basis);
        change
    }
}

/// Applies Gram-Schmidt to the rows of a square matrix, in this `order`. Each row keeps its place, so that the second
/// moments stay with their vectors.
fn orthonormal_rows(matrix: &[f32], order: &[usize]) -> Vec<f32> {
    let size = order.len();
    let (mut done, mut rows) = (Vec::with_capacity(matrix.len()), vec![0.0; matrix.len()]);
    for &index in order {
        let place = index * size..(index + 1) * size;
        let mut row: Vec<f64> = matrix[place.clone()]
            .iter()
            .map(|&one| one.into())
            .collect();
        for earlier in done.chunks_exact(size) {
            let share = dot(earlier, &row);
            (row.iter_mut().zip(earlier)).for_each(|(one, earlier)| *one -= share * earlier);
        }
        let norm = dot(&row, &row).sqrt().max(f64::MIN_POSITIVE);
        for (stored, one) in rows[place].iter_mut().zip(row) {
            done.push(one / norm);
            // The square of a smaller number is subnormal.
            *stored = if one.abs() < 1e-12 * norm {
                0.0
            } else {
                (one / norm) as f32
            };
        }
    }
    rows
}

/// Returns the dot product. It keeps several sums, because each addition to one would wait for the last.
pub(super) fn dot<T: Copy + Into<f64>>(left: &[T], right: &[T]) -> f64 {
    let ((left, last_left), (right, last_right)) = (left.as_chunks::<8>(), right.as_chunks::<8>());
    let mut sums = [0.0; 8];
    for (left, right) in left.iter().zip(right) {
        sums = std::array::from_fn(|lane| sums[lane] + left[lane].into() * right[lane].into());
    }
    let last = last_left
        .iter()
        .zip(last_right)
        .map(|(&a, &b)| a.into() * b.into());
    last.chain(sums).sum()
}

fn transposed(square: &[f32], size: usize) -> Vec<f32> {
    let mut result = vec![0.0; square.len()];
    for (column, row) in result.chunks_exact_mut(size).enumerate() {
        for (place, source) in row.iter_mut().zip(square.chunks_exact(size)) {
            *place = source[column];
        }
    }
    result
}

/// Returns the transpose of `left` times `right`, which both have `depth` rows.
///
/// For a tensor on the left, this transforms its first axis and makes that the last. One product per axis therefore
/// restores the order.
fn transposed_product(left: &[f32], right: &[f32], depth: usize) -> Vec<f32> {
    dispatch(Product { left, right, depth })
}

struct Product<'a> {
    left: &'a [f32],
    right: &'a [f32],
    depth: usize,
}

/// The size of the part of a product that stays in registers.
const TILE_ROWS: usize = 8;
const TILE_COLUMNS: usize = 16;

impl WithSimd for Product<'_> {
    type Output = Vec<f32>;

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) -> Vec<f32> {
        let (rows, columns) = (self.left.len() / self.depth, self.right.len() / self.depth);
        let left = panels::<TILE_ROWS>(self.left, rows);
        let right = panels::<TILE_COLUMNS>(self.right, columns);
        let mut product = vec![0.0; rows * columns];
        let bands = product.chunks_mut(TILE_ROWS * columns);
        for (left, band) in left.chunks_exact(self.depth).zip(bands) {
            for (number, right) in right.chunks_exact(self.depth).enumerate() {
                let tile = tile(simd, left, right);
                for (row, sums) in band.chunks_exact_mut(columns).zip(&tile) {
                    let row = &mut row[number * TILE_COLUMNS..];
                    match row.first_chunk_mut() {
                        Some(whole) => *whole = *sums,
                        None => row.copy_from_slice(&sums[..row.len()]),
                    }
                }
            }
        }
        product
    }
}

#[inline(always)]
fn tile<S: Simd>(
    simd: S,
    left: &[[f32; TILE_ROWS]],
    right: &[[f32; TILE_COLUMNS]],
) -> [[f32; TILE_COLUMNS]; TILE_ROWS] {
    let mut tile = [[0.0; TILE_COLUMNS]; TILE_ROWS];
    for vector in 0..TILE_COLUMNS / S::F32_LANES {
        let mut sums = [simd.splat_f32s(0.0); TILE_ROWS];
        for (factors, values) in left.iter().zip(right) {
            let values = S::as_simd_f32s(values).0[vector];
            for (sum, &factor) in sums.iter_mut().zip(factors) {
                *sum = simd.mul_add_e_f32s(simd.splat_f32s(factor), values, *sum);
            }
        }
        for (row, sum) in tile.iter_mut().zip(sums) {
            S::as_mut_simd_f32s(row).0[vector] = sum;
        }
    }
    tile
}

/// Cuts a matrix of `columns` into upright strips of `WIDTH`, one after the other. The last is padded with zeros.
#[inline(always)]
fn panels<const WIDTH: usize>(matrix: &[f32], columns: usize) -> AVec<[f32; WIDTH]> {
    let depth = matrix.len() / columns;
    let mut panels = avec![[0.0; WIDTH]; columns.div_ceil(WIDTH) * depth];
    for (number, row) in matrix.chunks_exact(columns).enumerate() {
        let (whole, rest) = row.as_chunks::<WIDTH>();
        for (panel, part) in whole.iter().enumerate() {
            panels[panel * depth + number] = *part;
        }
        if !rest.is_empty() {
            panels[whole.len() * depth + number][..rest.len()].copy_from_slice(rest);
        }
    }
    panels
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{NetShape, Seed};

    use super::*;
    use crate::net::compatibility::dims_of;
    use crate::net::weights::Weights;

    #[test]
    fn the_product_is_right_for_sizes_beside_whole_tiles() {
        for (depth, rows, columns) in [(1, 1, 1), (9, 130, 9), (5, 4, 16), (33, 7, 37)] {
            let matrix = |width: usize| -> Vec<f32> {
                (0..depth * width)
                    .map(|at| (at * width % 11) as f32 - 5.0)
                    .collect()
            };
            let (left, right) = (matrix(rows), matrix(columns));
            let entry = |at: usize| -> f32 {
                let term = |k| left[k * rows + at / columns] * right[k * columns + at % columns];
                (0..depth).map(term).sum()
            };
            let expected: Vec<f32> = (0..rows * columns).map(entry).collect();
            assert_eq!(transposed_product(&left, &right, depth), expected);
        }
    }

    /// The gradient is a product of three vectors, so all its covariances are singular. Some of its inputs are unused.
    #[test]
    fn refreshes_gather_a_repeated_gradient_in_one_coordinate() {
        let dims = dims_of(NetShape::Tiny, "hex8_2p".parse().unwrap());
        let weights = Weights::fresh(dims, Seed(1));
        let (tensor, random) = (&weights.layout.tensors()[0], &weights.values);
        let inputs = tensor.shape[1];
        let is_used = |at: usize| !(at / 9 % inputs).is_multiple_of(5);
        let entry = |at: usize| {
            let [output, input, tap] = [at / 9 / inputs, 100 + at / 9 % inputs, 200 + at % 9];
            f32::from(is_used(at)) * random[output] * random[input] * random[tap]
        };
        let gradient: Vec<f32> = tensor.range.clone().map(entry).collect();
        let norm = gradient.iter().map(|one| one * one).sum::<f32>().sqrt();
        let mut values = standard(weights.layout.tensors());
        let mut bases = TensorBases::take(tensor, &mut &mut values[..]);
        let mut moment = gradient.clone();
        for _ in 0..200 {
            bases.enter(gradient.clone(), true);
            bases.refresh(&mut moment);
        }
        let largest = moment.iter().map(|one| one.abs()).fold(0.0, f32::max);
        assert!((largest / norm - 1.0).abs() < 1e-3, "{largest} of {norm}");
        for (at, (back, first)) in bases.leave(moment).iter().zip(&gradient).enumerate() {
            assert!(
                (back - first).abs() <= f32::from(is_used(at)) * 1e-4 * norm,
                "{at}"
            );
        }
    }
}
