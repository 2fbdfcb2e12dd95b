//! Single-threaded matrix multiplication with the CPU convolution kernel. Its speed on large matrices is the peak that
//! network throughput is compared with.

use aligned_vec::avec;

use crate::device::Products;
use crate::net::kernels::{Finish, PackedConv, Windows, convolve};

/// Multiplies two matrices of `rows.len()` rows. Those of `left` and `product` are padded to whole groups.
fn multiply(rows: &[usize], left: &[f32], right: &PackedConv, product: &mut [f32]) {
    // Treat each row as a cell of a 1x1 convolution.
    let windows = Windows {
        centres: rows,
        corner: 0,
        cells: rows.len(),
    };
    convolve(right, &windows, Finish::Plain, left, product);
}

pub(crate) fn products(side: usize, length: usize) -> Products {
    // Each column sums to one, so that the products stay matrices of ones.
    let mean = PackedConv::matrix(&vec![1.0 / side as f32; side * side], side);
    let rows = Vec::from_iter(0..side);
    let mut last = avec![1.0; side * mean.outputs()];
    let mut next = last.clone();
    Box::new(move || {
        for _ in 0..length {
            multiply(&rows, &last, &mean, &mut next);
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
            let matrix = PackedConv::matrix(&right, side);
            let stride = matrix.outputs();
            let left: Vec<f32> = (0..side * stride).map(|index| value(3, index)).collect();
            let mut product = vec![0.0; side * stride];
            multiply(&Vec::from_iter(0..side), &left, &matrix, &mut product);
            for (row, column) in (0..side).flat_map(|row| (0..side).map(move |c| (row, c))) {
                let terms = (0..side).map(|i| left[row * stride + i] * right[i * side + column]);
                // Sums of small whole numbers are exact in any order.
                assert_eq!(product[row * stride + column], terms.sum::<f32>());
            }
        }
    }
}
