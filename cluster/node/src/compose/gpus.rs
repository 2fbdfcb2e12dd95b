//! Starts and tests the runners of the GPUs. The node's own process never computes on a GPU.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use futures::future::join_all;
use riftmesh_base::limits::ASSUMED_GPU_MIB;
use riftmesh_statemachine::bounds::SLOTS_MAX;

use crate::monitoring::gpus::{TestedGpu, device_at};
use crate::runtime::config::NodeConfig;
use crate::worker::handler::JobHandler;
use crate::worker::wire::GpuIdentity;
use crate::worker::{WarmRunner, WorkerDevices};

/// The folder in the data directory that holds compiled and tuned kernels.
const KERNELS: &str = "kernels";

pub(super) struct TestedDevices {
    pub devices: Arc<WorkerDevices>,
    /// The GPUs that work, and those that have failed their test.
    pub gpus: Vec<TestedGpu>,
}

/// Starts a runner for each GPU and waits for the self-tests. A GPU that fails is left out, because it would return
/// every job. Returns `config` with the GPUs that work, and with their slots and memory.
///
/// Must run on the runtime of the worker agent, because a runner dies with the thread that started it.
pub(super) async fn start(
    mut config: NodeConfig,
    handler: Arc<dyn JobHandler>,
    dir: PathBuf,
) -> anyhow::Result<(NodeConfig, TestedDevices)> {
    let (program, kernels) = (handler.program(), dir.join(KERNELS));
    let silence = config.job_silence.duration();
    let test = async |name: &String| {
        let runner = WarmRunner::new(&program, name, &kernels);
        let identity = runner.test(silence).await;
        (name.clone(), identity.map(|identity| (runner, identity)))
    };
    let (mut runners, mut gpus, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    for names in [&config.gpus, &config.gpu_rules.instead] {
        if !runners.is_empty() {
            break;
        }
        let tests: Vec<_> = names.iter().map(test).collect();
        for (name, tested) in join_all(tests).await {
            let (runner, identity) = tested.map_err(|error| errors.push(error)).ok().unzip();
            runners.extend(runner);
            gpus.push(TestedGpu { name, identity });
        }
    }
    for error in errors {
        if runners.len() < config.gpu_rules.required {
            return Err(error).context("--gpu");
        }
        tracing::warn!("the node runs without a GPU that it has found: {error:#}");
    }
    let working = Vec::from_iter(gpus.iter().filter(|it| it.identity.is_some()).cloned());
    config.gpus = working.iter().map(|gpu| gpu.name.clone()).collect();
    let sharing = handler.gpu_sharing();
    if config.gpu_rules.raises_slots {
        let wanted = (runners.len() * usize::from(sharing.jobs)).min(SLOTS_MAX.into());
        config.slots = config.slots.max(wanted as u16);
    }
    if config.gpu_memory_mib == 0 {
        let least = move || working.iter().map(memory_mib).min().unwrap_or(0);
        config.gpu_memory_mib = tokio::task::spawn_blocking(least).await?;
    }
    let devices = Arc::new(WorkerDevices::new(&runners).shared_by(sharing));
    Ok((config, TestedDevices { devices, gpus }))
}

/// Returns the memory of a GPU as `nvidia-smi` shows it, or else as its runner has seen it. It is never zero,
/// because the loop reserves the same on all GPUs, and its jobs could then share none.
fn memory_mib(gpu: &TestedGpu) -> u32 {
    let GpuIdentity {
        pci_address,
        memory_mib,
        ..
    } = gpu.identity.clone().unwrap_or_default();
    let report = pci_address.as_deref().and_then(device_at);
    let mib = report.map_or(0, |it| it.memory_mib).max(memory_mib);
    if mib > 0 {
        return mib;
    }
    tracing::info!(
        device = gpu.name,
        "the driver does not report this GPU's memory, so jobs may reserve {ASSUMED_GPU_MIB} MiB; \
         --gpu-memory-mib changes that"
    );
    ASSUMED_GPU_MIB
}
