//! Moves numbers to and from a device, and turns the device's failures into [`DeviceFault`]s.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use burn::tensor::{DType, Device, Int, Tensor, TensorData};

use crate::device::DeviceFault;
use crate::device::choice::panic_text;

/// The length at which a fault's message is cut. The compiler's messages end with the whole source of the kernel.
const REASON_BYTES_MAX: usize = 600;

pub fn floats<const D: usize>(values: Vec<f32>, shape: [usize; D], device: &Device) -> Tensor<D> {
    Tensor::from_data(TensorData::new(values, shape), (device, DType::F32))
}

pub fn integers<const D: usize>(
    values: Vec<i32>,
    shape: [usize; D],
    device: &Device,
) -> Tensor<D, Int> {
    Tensor::from_data(TensorData::new(values, shape), (device, DType::I32))
}

/// With `autodiff`, lets a constant take part in a computation that is differentiated.
pub fn constant<const D: usize>(tensor: Tensor<D>, autodiff: bool) -> Tensor<D> {
    if autodiff { tensor.autodiff() } else { tensor }
}

/// Waits for `tensor`, which must be `f32`, and returns its elements in row-major order.
pub fn read<const D: usize>(tensor: Tensor<D>) -> Result<Vec<f32>, DeviceFault> {
    let data = tensor.try_into_data().map_err(fault)?;
    data.try_into_vec().map_err(fault)
}

/// Checks that `uploaded` has arrived. A device reports a lack of memory only with a read, and would try every kernel
/// it has before the first result.
pub fn confirm(uploaded: &Tensor<1>) -> Result<(), DeviceFault> {
    read(uploaded.clone().slice(0..1)).map(drop)
}

/// Runs `work`, and catches the panics with which burn reports most failures of a device.
pub fn guarded<T>(work: impl FnOnce() -> Result<T, DeviceFault>) -> Result<T, DeviceFault> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(fault(panic_text(&*panic))))
}

/// Returns a fault with the innermost cause in `message`, on one line.
pub fn fault(message: impl Display) -> DeviceFault {
    let message = message.to_string();
    // cubecl puts many layers before the cause, and backtraces after it.
    let first = message.split("Asked at:").next().unwrap_or_default();
    let cause = first.rsplit("Caused by:").next().unwrap_or_default();
    let cause = cause.split("Backtrace").next().unwrap_or_default();
    let mut reason = cause.split_whitespace().collect::<Vec<_>>().join(" ");
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    DeviceFault { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_a_fault_with_its_message() {
        let lost = guarded::<()>(|| panic!("the driver\n    is gone")).unwrap_err();
        assert_eq!(lost.reason, "the driver is gone");
        let layers = "An error\nCaused by:\n  skipped\nCaused by:\n  no memory\nBacktrace\nAsked at:\nCaused by: more";
        assert_eq!(fault(layers).reason, "no memory");
        assert_eq!(fault("é".repeat(999)).reason.len(), REASON_BYTES_MAX);
    }
}
