//! Reports on the node's GPUs: their state and rate from the worker, and their memory and load from NVIDIA's driver.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device, Nvml};
use riftmesh_api::answers::{DEVICES_MAX, DeviceReport, GpuState};

use crate::worker::WorkerDevices;
use crate::worker::wire::{DeviceTotals, GpuIdentity};

/// The versioned library name, which ships with the driver. The unversioned name needs the development package.
const NVML: &str = "libnvidia-ml.so.1";
/// A rate is the mean over this time, because jobs come and go, and each change of it goes to every node.
const RATE_TIME: Duration = Duration::from_secs(30);

/// A GPU that the node has tested.
#[derive(Debug, Clone)]
pub struct TestedGpu {
    /// Its name, such as `cuda:0`.
    pub name: String,
    /// `None` if it failed the test, and so gets no jobs.
    pub identity: Option<GpuIdentity>,
}

pub struct GpuGauges {
    gpus: Vec<TestedGpu>,
    devices: Arc<WorkerDevices>,
    nvml: Option<Nvml>,
    /// The totals of the GPUs that work, by name, at recent readings. The oldest comes first.
    readings: VecDeque<(Instant, Vec<(String, DeviceTotals)>)>,
}

impl GpuGauges {
    pub fn new(gpus: Vec<TestedGpu>, devices: Arc<WorkerDevices>) -> Self {
        Self {
            gpus,
            devices,
            nvml: None,
            readings: VecDeque::new(),
        }
    }

    /// Takes a measurement. Blocks for a few milliseconds.
    pub fn read(&mut self, now: Instant) -> Vec<DeviceReport> {
        if self.readings.is_empty() && !self.gpus.is_empty() {
            self.nvml = open_nvml();
        }
        self.readings.push_back((now, self.devices.totals()));
        while (self.readings.get(1)).is_some_and(|(at, _)| now - *at >= RATE_TIME) {
            self.readings.pop_front();
        }
        let gpus = self.gpus.iter().zip(0..).take(DEVICES_MAX);
        let reports = gpus.map(|(gpu, index)| self.report(gpu, index, now));
        reports.collect()
    }

    fn report(&self, gpu: &TestedGpu, index: u32, now: Instant) -> DeviceReport {
        let identity = gpu.identity.clone().unwrap_or_default();
        let known = self.nvml.as_ref().zip(identity.pci_address.as_deref());
        let hardware = known.and_then(|(nvml, address)| ask_driver(nvml, address));
        DeviceReport {
            name: truncate(gpu.name.clone(), DeviceReport::NAME_BYTES_MAX),
            state: (self.devices.state_of(&gpu.name, now)).or(Some(GpuState::Failed)),
            positions_per_second: self.rate(&gpu.name, |totals| totals.positions),
            rows_per_second: self.rate(&gpu.name, |totals| totals.trained_rows),
            ..hardware.unwrap_or_else(|| DeviceReport {
                index,
                model: truncate(identity.model, DeviceReport::TEXT_BYTES_MAX),
                memory_mib: identity.memory_mib,
                ..DeviceReport::default()
            })
        }
    }

    fn rate(&self, gpu: &str, count: fn(&DeviceTotals) -> u64) -> u32 {
        let ends = [self.readings.front(), self.readings.back()].map(|reading| {
            let (at, all) = reading?;
            Some((*at, count(&all.iter().find(|(name, _)| name == gpu)?.1)))
        });
        match ends {
            [Some((begin, before)), Some((end, after))] if end > begin => {
                (after.saturating_sub(before) as f64 / (end - begin).as_secs_f64()).round() as u32
            }
            _ => 0,
        }
    }
}

fn open_nvml() -> Option<Nvml> {
    let opened = Nvml::builder().lib_path(OsStr::new(NVML)).init();
    let log = |error| tracing::debug!(%error, "NVIDIA's driver reports on no GPU");
    opened.map_err(log).ok()
}

/// Returns the newest version of CUDA that NVIDIA's driver runs, such as `(12, 8)`.
pub fn cuda_version() -> Option<(u32, u32)> {
    let version = u32::try_from(open_nvml()?.sys_cuda_driver_version().ok()?).ok()?;
    Some((version / 1_000, version % 1_000 / 10))
}

/// Returns the report of NVIDIA's driver on the GPU at a PCI address such as `0000:07:00.0`.
pub fn device_at(pci_address: &str) -> Option<DeviceReport> {
    ask_driver(&open_nvml()?, pci_address)
}

fn ask_driver(nvml: &Nvml, address: &str) -> Option<DeviceReport> {
    let driver = nvml.sys_driver_version().unwrap_or_default();
    let found = nvml.device_by_pci_bus_id(address);
    let log = |error| tracing::debug!(address, %error, "a GPU does not answer");
    found.and_then(|it| device(&it, driver)).map_err(log).ok()
}

fn device(device: &Device<'_>, driver: String) -> Result<DeviceReport, NvmlError> {
    // A GPU partitioned with MIG reports memory use only to administrators, and no utilization at all.
    let memory = device.memory_info().ok();
    let busy = device.utilization_rates().map(|busy| busy.gpu).ok();
    Ok(DeviceReport {
        index: device.index()?,
        model: truncate(device.name()?, DeviceReport::TEXT_BYTES_MAX),
        driver: truncate(driver, DeviceReport::NAME_BYTES_MAX),
        memory_mib: memory.as_ref().map_or(0, |memory| mib(memory.total)),
        memory_used_mib: memory.as_ref().map_or(0, |memory| mib(memory.used)),
        busy_percent: busy.map(|busy| busy.min(100) as u8),
        ..DeviceReport::default()
    })
}

fn truncate(mut text: String, bytes: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes));
    text
}

pub fn mib(bytes: u64) -> u32 {
    u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::{JobProgram, WarmRunner};

    #[test]
    fn every_gpu_is_reported_without_nvidias_driver() {
        let runner = WarmRunner::new(&JobProgram::own(), "wgpu:0", "kernels".as_ref());
        let identity = GpuIdentity {
            model: format!("x{}", "é".repeat(64)),
            ..GpuIdentity::default()
        };
        let gpus = [("wgpu:0", Some(identity)), ("wgpu:1", None)].map(|(name, identity)| {
            let name = name.to_owned();
            TestedGpu { name, identity }
        });
        let mut gauges = GpuGauges::new(gpus.into(), Arc::new(WorkerDevices::new(&[runner])));
        let reports = gauges.read(Instant::now());
        let seen = reports.iter().map(|it| (it.state, it.model.len()));
        let expected = [(Some(GpuState::Idle), 63), (Some(GpuState::Failed), 0)];
        assert_eq!(Vec::from_iter(seen), expected);
    }

    #[test]
    fn a_rate_forgets_the_work_before_its_time() {
        let mut gauges = GpuGauges::new(Vec::new(), Arc::new(WorkerDevices::new(&[])));
        let begin = Instant::now();
        for (seconds, positions) in [(0, 0), (10, 9_000), (40, 12_000)] {
            gauges.read(begin + Duration::from_secs(seconds));
            let totals = DeviceTotals {
                positions,
                ..DeviceTotals::default()
            };
            let (_, newest) = gauges.readings.back_mut().unwrap();
            newest.push(("cuda:0".to_owned(), totals));
        }
        assert_eq!(gauges.rate("cuda:0", |totals| totals.positions), 100);
    }
}
