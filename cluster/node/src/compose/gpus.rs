//! Starts the runners of a node's GPUs. The node's own process never computes on a GPU.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use futures::future::try_join_all;

use crate::monitoring::hardware::device_at;
use crate::runtime::config::NodeConfig;
use crate::worker::handler::JobHandler;
use crate::worker::{WarmRunner, WorkerDevices};

/// The folder in the data directory that holds compiled and tuned kernels.
const KERNELS: &str = "kernels";

pub(super) struct TestedDevices {
    pub devices: Arc<WorkerDevices>,
    /// The PCI addresses that the drivers report. CUDA and NVML number the same GPUs differently.
    pub pci_addresses: Vec<String>,
    /// The memory that jobs may reserve on each GPU, or zero if it is unknown.
    pub memory_mib: u32,
}

/// Starts a runner for each GPU and waits for the self-tests. A failed test is an error, because the node would
/// otherwise return every job that it claims.
///
/// Must run on the runtime of the worker agent, because a runner dies with the thread that started it.
pub(super) async fn start(
    config: NodeConfig,
    handler: Arc<dyn JobHandler>,
    dir: PathBuf,
) -> anyhow::Result<TestedDevices> {
    let (program, kernels) = (handler.program(), dir.join(KERNELS));
    let runner = |name: &String| WarmRunner::new(&program, name, &kernels);
    let runners: Vec<_> = config.gpus.iter().map(runner).collect();
    let silence = config.job_silence.duration();
    let tests: Vec<_> = runners.iter().map(|runner| runner.test(silence)).collect();
    let addresses = try_join_all(tests).await.context("--gpu")?;
    let pci_addresses = addresses.iter().flatten().cloned().collect();
    let memory_mib = match config.gpu_memory_mib {
        0 => {
            tokio::task::spawn_blocking(move || least_memory_mib(&config.gpus, &addresses)).await?
        }
        given => given,
    };
    Ok(TestedDevices {
        devices: Arc::new(WorkerDevices::new(&runners).shared_by(handler.gpu_sharing())),
        pci_addresses,
        memory_mib,
    })
}

/// Asks NVIDIA's driver for the memory of the smallest GPU. Returns 0 if that of any is unknown.
fn least_memory_mib(names: &[String], addresses: &[Option<String>]) -> u32 {
    let sizes = names.iter().zip(addresses).map(|(device, address)| {
        let report = address.as_deref().and_then(device_at);
        let mib = report.map_or(0, |report| report.memory_mib);
        if mib == 0 {
            tracing::info!(
                device,
                "the driver does not report this GPU's memory; give --gpu-memory-mib to run jobs that reserve some"
            );
        }
        mib
    });
    sizes.min().unwrap_or(0)
}
