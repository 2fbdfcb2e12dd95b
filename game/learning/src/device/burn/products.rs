//! Matrix multiplications for self-testing a device and measuring its peak speed.

use burn::tensor::{Device, Tensor};

use super::network::{float_type, to_f32};
use super::transfer::{fault, floats, guarded, read};
use crate::device::choice::Precision;
use crate::device::{DeviceFault, Products};

const SELF_TEST_SIDE: usize = 16;

fn filled(device: &Device, precision: Precision, side: usize, value: f32) -> Tensor<2> {
    floats(vec![value; side * side], [side, side], device).cast(float_type(precision))
}

/// Checks the product of two all-ones matrices. Small integers are exact in every precision.
pub fn self_test(device: &Device, precision: Precision) -> Result<(), DeviceFault> {
    let product = guarded(|| {
        let ones = filled(device, precision, SELF_TEST_SIDE, 1.0);
        read(to_f32(ones.clone().matmul(ones)))
    })?;
    match product == [SELF_TEST_SIDE as f32; SELF_TEST_SIDE * SELF_TEST_SIDE] {
        true => Ok(()),
        false => Err(fault("a matrix product had a wrong result")),
    }
}

/// Returns a closure that runs a chain of `length` matrix multiplications and waits for the result.
pub fn chain(
    device: &Device,
    precision: Precision,
    side: usize,
    length: usize,
) -> Result<Products, DeviceFault> {
    // Each row sums to one, so that the products stay matrices of ones.
    let mean = guarded(|| Ok(filled(device, precision, side, 1.0 / side as f32)))?;
    let ones = guarded(|| Ok(filled(device, precision, side, 1.0)))?;
    Ok(Box::new(move || {
        guarded(|| {
            let product = (0..length).fold(ones.clone(), |last, _| mean.clone().matmul(last));
            // Reading an element blocks until the device has finished.
            read(to_f32(product.narrow(0, 0, 1).narrow(1, 0, 1))).map(drop)
        })
    }))
}

#[cfg(test)]
#[cfg(feature = "burn-cpu")]
mod tests {
    use super::*;

    /// burn's CPU device stands in for the GPU.
    #[test]
    fn working_device_passes_self_test() {
        for precision in [Precision::F32, Precision::Bf16] {
            assert_eq!(self_test(&Device::flex(), precision), Ok(()));
        }
    }
}
