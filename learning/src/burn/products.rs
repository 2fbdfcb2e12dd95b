//! Matrix multiplications for self-testing a device and measuring its peak speed.

use burn::tensor::{Device, Tensor, TensorData};

use super::network::{float_type, to_f32, to_values};
use crate::device::Precision;

/// Returns a square matrix filled with `value`.
fn filled(device: &Device, precision: Precision, side: usize, value: f32) -> Tensor<2> {
    let values = TensorData::new(vec![value; side * side], [side, side]);
    Tensor::<2>::from_data(values, device).cast(float_type(precision))
}

/// Returns the elements of the product of two all-ones matrices. Small integers are exact in every precision.
pub fn product_of_ones(device: &Device, precision: Precision, side: usize) -> Vec<f32> {
    let ones = filled(device, precision, side, 1.0);
    to_values(to_f32(ones.clone().matmul(ones)))
}

/// Returns a closure that runs a chain of `length` matrix multiplications and waits for the result.
pub fn chain(
    device: &Device,
    precision: Precision,
    side: usize,
    length: usize,
) -> impl FnMut() + use<> {
    // Each row sums to one, so that the products stay matrices of ones.
    let mean = filled(device, precision, side, 1.0 / side as f32);
    let ones = filled(device, precision, side, 1.0);
    move || {
        let product = (0..length).fold(ones.clone(), |last, _| mean.clone().matmul(last));
        // Reading an element blocks until the device has finished.
        to_values(to_f32(product.narrow(0, 0, 1).narrow(1, 0, 1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::{Backend, CudaDevice, SELF_TEST_SIDE, check_self_test};

    /// The GPU self-test passes in every precision. burn's CPU device stands in for the GPU.
    #[test]
    fn working_device_passes_self_test() {
        for precision in [Precision::F32, Precision::Bf16] {
            let device = Backend::Cuda(CudaDevice {
                number: 0,
                precision,
            });
            let product = || product_of_ones(&Device::flex(), precision, SELF_TEST_SIDE);
            assert_eq!(check_self_test(device, product), Ok(device));
        }
    }
}
