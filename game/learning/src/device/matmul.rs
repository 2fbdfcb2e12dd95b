//! Single-threaded matrix multiplication with the CPU convolution kernel. Its speed on large matrices is the peak that
//! network throughput is compared with.

use aligned_vec::avec;

use crate::device::Products;
use crate::net::kernels::{Finish, PackedConv, Windows, convolve};

/// A square matrix, packed as the right operand of a multiplication.
struct PackedMatrix {
    weights: PackedConv,
    /// The row indices of the left operand.
    rows: Vec<usize>,
}

impl PackedMatrix {
    /// Packs `values`, `[row][column]`.
    fn new(values: &[f32], side: usize) -> Self {
        Self {
            weights: PackedConv::matrix(values, side),
            rows: (0..side).collect(),
        }
    }

    /// Returns the row stride of the left operand and the result. Rows are padded to whole groups.
    fn stride(&self) -> usize {
        self.weights.outputs()
    }

    fn multiply(&self, left: &[f32], product: &mut [f32]) {
        // Treat each row as a cell of a 1x1 convolution.
        let rows = Windows {
            centres: &self.rows,
            corner: 0,
            cells: self.rows.len(),
        };
        convolve(&self.weights, &rows, Finish::Plain, left, product);
    }
}

pub(crate) fn products(side: usize, length: usize) -> Products {
    // Each column sums to one, so that the products stay matrices of ones.
    let mean = PackedMatrix::new(&vec![1.0 / side as f32; side * side], side);
    let mut last = avec![1.0; side * mean.stride()];
    let mut next = last.clone();
    Box::new(move || {
        for _ in 0..length {
            mean.multiply(&last, &mut next);
            std::mem::swap(&mut last, &mut next);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers sizes that fill whole vectors and tiles, and sizes that do not.
    #[test]
    fn product_matches_naive_multiplication() {
        for side in [1, 7, 48] {
            let value = |seed: usize, index: usize| ((index * seed) % 11) as f32 - 5.0;
            let right: Vec<f32> = (0..side * side).map(|index| value(7, index)).collect();
            let matrix = PackedMatrix::new(&right, side);
            let stride = matrix.stride();
            let left: Vec<f32> = (0..side * stride).map(|index| value(3, index)).collect();
            let mut product = vec![0.0; side * stride];
            matrix.multiply(&left, &mut product);
            for (row, column) in (0..side).flat_map(|row| (0..side).map(move |c| (row, c))) {
                let terms = (0..side).map(|i| left[row * stride + i] * right[i * side + column]);
                // Sums of small whole numbers are exact in any order.
                assert_eq!(product[row * stride + column], terms.sum::<f32>());
            }
        }
    }
}
