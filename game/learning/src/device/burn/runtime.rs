//! Runs networks on GPUs through burn. The kinds of GPU differ only in how their devices are opened.

use std::path::PathBuf;
use std::sync::Once;

use burn::tensor::Device;
use cubecl::config::cache::CacheConfig;
use cubecl::config::{CubeClRuntimeConfig, RuntimeConfig};
use cubecl::environment;

use super::transfer::guarded;
use super::{BurnNet, BurnTrainer, products};
use crate::device::choice::Gpu;
use crate::device::memory::rows_per_pass;
use crate::device::trainer::{Trainer, TrainerState};
use crate::device::{DeviceFault, GpuFacts, GpuNet, GpuRuntime, KERNEL_FOLDER, Products};
use crate::encode::frame::Frame;
use crate::net::weights::Weights;

pub(crate) struct BurnGpus {
    /// Counts the devices without opening them.
    pub(super) devices: fn() -> usize,
    pub(super) hardware_devices: fn() -> usize,
    pub(super) cards: fn() -> usize,
    /// Opens the device with a number below that count.
    pub(super) open: fn(usize) -> Result<cubecl::Device, DeviceFault>,
    /// Checks that this machine can compile all kernels for the device.
    pub(super) check_compiler: fn(&Device) -> Result<(), DeviceFault>,
}

impl BurnGpus {
    fn open(&self, gpu: Gpu) -> Result<Device, DeviceFault> {
        self.open_below_burn(gpu).map(Device::new)
    }

    fn open_below_burn(&self, gpu: Gpu) -> Result<cubecl::Device, DeviceFault> {
        configure(usize::from(gpu.number) < self.hardware_devices());
        guarded(|| (self.open)(gpu.number.into()).inspect(select_kernel_cache))
    }
}

/// Selects the cache for this model of GPU and the features of its driver. cubecl files its tuning under a device's
/// number, so another card or driver would inherit kernels that it cannot run.
fn select_kernel_cache(device: &cubecl::Device) {
    let client = device.client();
    let properties = client.properties();
    let target = &properties.identity.fingerprint;
    let name = format!("{target}-{:016x}", properties.checksum());
    // Activating drops the loaded kernels, even if the name stays the same.
    if *environment::active() != name {
        environment::activate(name);
    }
}

pub(super) fn kernel_folder() -> PathBuf {
    let default = || CacheConfig::Global.root().join("riftmesh");
    KERNEL_FOLDER.get_or_init(default).clone()
}

/// Switches the cache of compiled kernels on. cubecl would otherwise take its settings from files above the working
/// directory; its environment variables still apply.
fn configure(is_hardware: bool) {
    static CONFIGURED: Once = Once::new();
    CONFIGURED.call_once(|| {
        let mut config = CubeClRuntimeConfig::default();
        config.compilation.cache = true;
        config.environment.path = CacheConfig::Directory(kernel_folder());
        if !is_hardware {
            // A software device takes seconds for each sample, and nobody needs its best kernels.
            config.autotune.bench.min_samples = 1;
            config.autotune.bench.max_samples = 1;
        }
        CubeClRuntimeConfig::set(config.override_from_env());
    });
}

impl GpuRuntime for BurnGpus {
    fn devices(&self) -> usize {
        (self.devices)()
    }

    fn hardware_devices(&self) -> usize {
        (self.hardware_devices)()
    }

    fn cards(&self) -> usize {
        (self.cards)()
    }

    fn facts(&self, gpu: Gpu) -> Result<GpuFacts, DeviceFault> {
        let client = self.open_below_burn(gpu)?.client();
        let (identity, memory) = (&client.properties().identity, &client.properties().memory);
        let address = identity.physical.as_ref().and_then(|it| it.pci_address);
        Ok(GpuFacts {
            model: identity.name.clone(),
            pci_address: address.map(|address| address.to_string()),
            memory_bytes: memory.max_memory(),
            tensor_bytes_max: memory.max_page_size,
        })
    }

    fn self_test(&self, gpu: Gpu) -> Result<(), DeviceFault> {
        let device = self.open(gpu)?;
        guarded(|| (self.check_compiler)(&device))?;
        products::self_test(&device, gpu.precision)
    }

    fn products(&self, gpu: Gpu, side: usize, length: usize) -> Result<Products, DeviceFault> {
        products::chain(&self.open(gpu)?, gpu.precision, side, length)
    }

    fn network(
        &self,
        gpu: Gpu,
        weights: &Weights,
        frame: &Frame,
    ) -> Result<Box<dyn GpuNet>, DeviceFault> {
        let net = BurnNet::new(weights, frame, &self.open(gpu)?, gpu.precision)?;
        Ok(Box::new(net))
    }

    fn trainer(
        &self,
        gpu: Gpu,
        state: TrainerState,
        frame: &Frame,
        batch: usize,
    ) -> Result<Box<dyn Trainer>, DeviceFault> {
        let size = rows_per_pass(&self.facts(gpu)?, state.average.layout.dims, frame, batch);
        let trainer = BurnTrainer::new(&state, frame, size, &self.open(gpu)?, gpu.precision)?;
        Ok(Box::new(trainer))
    }
}
