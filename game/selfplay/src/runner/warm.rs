//! A warm runner tests its GPU, and watches the GPU's load and the kernel cache.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use riftmesh_learning::device::choice::{Backend, DeviceChoice, DeviceError, Gpu, panic_text};
use riftmesh_learning::device::{fault_of, load_of};

use riftmesh_node::monitoring::gpus::mib;
use riftmesh_node::worker::wire::{ChildLine, DeviceTotals, GpuIdentity};

use super::run::{JobError, gpu_failure, no_device};

const CACHE_INTERVAL: Duration = Duration::from_secs(2);

/// The rows of all trainings of this process, which has one GPU.
pub(super) static TRAINED_ROWS: AtomicU64 = AtomicU64::new(0);

/// The settings of a runner that stays alive between jobs.
#[derive(Debug, Clone)]
pub struct WarmSettings {
    pub gpu: Gpu,
    /// The folder for compiled and tuned kernels.
    pub kernels: PathBuf,
}

/// Opens and tests the GPU. Returns the line that tells the node the result.
pub(super) fn self_test(gpu: Gpu) -> ChildLine {
    let test = || -> Result<_, DeviceError> {
        let backend = Backend::resolve(DeviceChoice::Gpu(gpu))?.self_test()?;
        Ok(backend.facts().unwrap_or_default())
    };
    let tested = std::panic::catch_unwind(test).unwrap_or_else(|panic| {
        let (device, reason) = (gpu, panic_text(panic.as_ref()));
        Err(DeviceError::Broken { device, reason })
    });
    match tested {
        Ok(facts) => ChildLine::Ready(GpuIdentity {
            model: facts.model,
            pci_address: facts.pci_address,
            memory_mib: facts.memory_bytes.map_or(0, mib),
        }),
        Err(error) => no_device(anyhow::anyhow!("{error}")).line(),
    }
}

/// Notices what the node should hear about a GPU.
pub(super) struct GpuWatch<'a> {
    settings: &'a WarmSettings,
    totals: DeviceTotals,
    cache_seen: Instant,
    cache_written: Option<SystemTime>,
}

impl<'a> GpuWatch<'a> {
    pub(super) fn new(settings: &'a WarmSettings) -> Self {
        Self {
            settings,
            totals: DeviceTotals::default(),
            cache_seen: Instant::now(),
            cache_written: last_write(&settings.kernels),
        }
    }

    /// Returns the error if the GPU has failed in a batch.
    pub(super) fn failure(&self) -> Option<JobError> {
        let gpu = self.settings.gpu;
        fault_of(gpu).map(|fault| gpu_failure(gpu, &fault))
    }

    /// Returns a line for each thing that has changed since the last call.
    pub(super) fn news(&mut self) -> Vec<ChildLine> {
        let mut lines = Vec::new();
        let load = load_of(self.settings.gpu);
        let totals = DeviceTotals {
            busy_seconds: load.busy.as_secs_f64(),
            batches: load.batches,
            positions: load.positions,
            padded_positions: load.padded_positions,
            trained_rows: TRAINED_ROWS.load(Ordering::Relaxed),
        };
        if std::mem::replace(&mut self.totals, totals) != totals {
            lines.push(ChildLine::Load { totals });
        }
        // The compiler gives no sign of life, but each kernel that it finishes goes into the cache.
        if self.cache_seen.elapsed() >= CACHE_INTERVAL {
            self.cache_seen = Instant::now();
            let written = last_write(&self.settings.kernels);
            if std::mem::replace(&mut self.cache_written, written) != written {
                lines.push(ChildLine::Compiling);
            }
        }
        lines
    }
}

fn last_write(folder: &Path) -> Option<SystemTime> {
    let entries = std::fs::read_dir(folder).ok()?.flatten();
    let times = entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        match metadata.is_dir() {
            true => last_write(&entry.path()),
            false => metadata.modified().ok(),
        }
    });
    times.max()
}

#[cfg(test)]
mod tests {
    use riftmesh_learning::device::choice::GpuKind;

    use super::*;

    #[test]
    fn a_new_kernel_in_the_cache_is_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let settings = WarmSettings {
            gpu: Gpu {
                number: 901,
                ..Gpu::first(GpuKind::Simulated)
            },
            kernels: folder.path().join("kernels"),
        };
        let mut watch = GpuWatch::new(&settings);
        let mut news = || {
            watch.cache_seen -= CACHE_INTERVAL;
            watch.news()
        };
        assert_eq!(news(), []);
        std::fs::create_dir_all(settings.kernels.join("tuned")).unwrap();
        std::fs::write(settings.kernels.join("tuned/product"), "").unwrap();
        assert_eq!(news(), [ChildLine::Compiling]);
        assert_eq!(news(), []);
    }
}
