//! Finds GPUs through wgpu, which reaches them by Vulkan or Metal.

use burn::tensor::Device;
use cubecl::device::WgpuDeviceKind;

use super::runtime::BurnGpus;

/// The devices `wgpu:N`: graphics cards, then integrated GPUs, then drivers that compute on the CPU.
pub(crate) static WGPU: BurnGpus = BurnGpus {
    list: || ranked().into_iter().map(|(_, device)| device).collect(),
    has_hardware: || ranked().iter().any(|(rank, _)| *rank != Rank::Software),
    // The compiler is part of the driver.
    check_compiler: || Ok(()),
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Card,
    Integrated,
    Other,
    Software,
}

fn ranked() -> Vec<(Rank, Device)> {
    let rank = |device: cubecl::Device| {
        let cubecl::Device::Wgpu(adapter) = &device else {
            return None;
        };
        let rank = match adapter.kind {
            WgpuDeviceKind::DiscreteGpu(_) => Rank::Card,
            WgpuDeviceKind::IntegratedGpu(_) => Rank::Integrated,
            WgpuDeviceKind::Cpu => Rank::Software,
            _ => Rank::Other,
        };
        Some((rank, Device::new(device)))
    };
    let all = cubecl::Device::enumerate_all().into_iter();
    let mut ranked: Vec<_> = all.filter_map(rank).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
}
