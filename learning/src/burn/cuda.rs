//! GPU support through burn's CUDA backend.

use burn::tensor::{Device, DeviceType};

use super::{BurnGradient, BurnNet, products};
use crate::device::{CudaDevice, GpuRuntime};
use crate::frame::Frame;
use crate::gradient::GradientEngine;
use crate::infer::Inference;
use crate::weights::Weights;

/// Runs networks on the CUDA devices visible to this process.
pub(crate) struct BurnCuda;

fn device(cuda: CudaDevice) -> Device {
    Device::cuda(usize::from(cuda.number))
}

impl GpuRuntime for BurnCuda {
    fn devices(&self) -> usize {
        Device::enumerate(DeviceType::Cuda).into_vec().len()
    }

    fn pci_address(&self, cuda: CudaDevice) -> Option<String> {
        let address = device(cuda).identity()?.physical?.pci_address?;
        Some(address.to_string())
    }

    fn product_of_ones(&self, cuda: CudaDevice, side: usize) -> Vec<f32> {
        products::product_of_ones(&device(cuda), cuda.precision, side)
    }

    fn products(&self, cuda: CudaDevice, side: usize, length: usize) -> Box<dyn FnMut()> {
        Box::new(products::chain(&device(cuda), cuda.precision, side, length))
    }

    fn inference(&self, cuda: CudaDevice, weights: &Weights, frame: &Frame) -> Box<dyn Inference> {
        let (device, precision) = (device(cuda), cuda.precision);
        Box::new(BurnNet::new(weights, frame, &device, precision))
    }

    fn gradient_engine(&self, cuda: CudaDevice, frame: &Frame) -> Box<dyn GradientEngine> {
        Box::new(BurnGradient::new(frame, &device(cuda), cuda.precision))
    }
}
