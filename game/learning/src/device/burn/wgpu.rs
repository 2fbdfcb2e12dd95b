//! Finds GPUs through wgpu, which reaches them by Vulkan or Metal.

use std::sync::LazyLock;

use cubecl::Device;
use cubecl::device::WgpuDeviceKind;
use cubecl::wgpu::{RuntimeOptions, WgpuSetup, try_init_device, wgpu};
use futures::executor::block_on;

use super::runtime::BurnGpus;
use super::transfer::fault;
use crate::device::DeviceFault;

/// The devices `wgpu:N`: graphics cards, then integrated GPUs, then a driver that computes on the CPU.
pub(crate) static WGPU: BurnGpus = BurnGpus {
    devices: || RANKED.len(),
    hardware_devices: || RANKED.partition_point(|(rank, _)| *rank != Rank::Software),
    cards,
    open: |number| match &RANKED[number] {
        (Rank::Software, _) => SOFTWARE.clone(),
        (_, device) => Ok(device.clone()),
    },
    // The compiler is part of the driver.
    check_compiler: |_| Ok(()),
};

static RANKED: LazyLock<Vec<(Rank, Device)>> = LazyLock::new(ranked);
static SOFTWARE: LazyLock<Result<Device, DeviceFault>> = LazyLock::new(open_software);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Card,
    Integrated,
    Other,
    Software,
}

fn cards() -> usize {
    // Every start asks this, and loading Vulkan's drivers is slow and noisy.
    let folders = ["/dev", "/dev/dri"].into_iter().flat_map(std::fs::read_dir);
    let mut names = folders.flatten().flatten().map(|file| file.file_name());
    let is_gpu = |name: &str| name == "nvidiactl" || name == "dxg" || name.starts_with("renderD");
    match cfg!(target_os = "linux") && !names.any(|name| name.to_str().is_some_and(is_gpu)) {
        true => 0,
        false => RANKED.partition_point(|(rank, _)| *rank == Rank::Card),
    }
}

fn ranked() -> Vec<(Rank, Device)> {
    let rank = |device: Device| {
        let Device::Wgpu(adapter) = &device else {
            return None;
        };
        let rank = match adapter.kind {
            WgpuDeviceKind::DiscreteGpu(_) => Rank::Card,
            WgpuDeviceKind::IntegratedGpu(_) => Rank::Integrated,
            WgpuDeviceKind::Cpu => Rank::Software,
            _ => Rank::Other,
        };
        Some((rank, device))
    };
    let all = Device::enumerate_all().into_iter();
    let mut ranked: Vec<_> = all.filter_map(rank).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
}

/// Opens the driver that computes on the CPU, with almost no shared memory. Tuning then skips the tiled kernels, which
/// gain nothing there and which lavapipe compiles very slowly.
fn open_software() -> Result<Device, DeviceFault> {
    let instance = wgpu::Instance::default();
    let software = wgpu::RequestAdapterOptions {
        force_fallback_adapter: true,
        ..Default::default()
    };
    let adapter = block_on(instance.request_adapter(&software)).map_err(fault)?;
    let unwanted =
        wgpu::Features::all_experimental_mask() | wgpu::Features::MAPPABLE_PRIMARY_BUFFERS;
    let descriptor = wgpu::DeviceDescriptor {
        required_features: adapter.features().difference(unwanted),
        required_limits: wgpu::Limits {
            max_compute_workgroup_storage_size: 16,
            ..adapter.limits()
        },
        ..Default::default()
    };
    let (device, queue) = block_on(adapter.request_device(&descriptor)).map_err(fault)?;
    let setup = WgpuSetup {
        backend: adapter.get_info().backend,
        instance,
        adapter,
        device,
        queue,
    };
    let device = try_init_device(setup, RuntimeOptions::default()).map_err(fault)?;
    Ok(device.into())
}
