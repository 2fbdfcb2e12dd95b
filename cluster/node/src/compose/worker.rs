//! Assembles the parts that run users' programs and answer about them, and starts the runners of the GPUs. The node's
//! own process never computes on a GPU.

use std::path::{PathBuf, absolute};
use std::sync::Arc;

use anyhow::Context;
use futures::future::try_join_all;
use riftmesh_api::owner_key::key_folders;
use riftmesh_httpd::route::Route;
use tokio::sync::Semaphore;

use super::Parts;
use crate::http::tasks::{self, TaskHandler};
use crate::monitoring::hardware::{device_at, memory};
use crate::peers::client::ClientFactory;
use crate::runtime::config::NodeConfig;
use crate::worker::handler::JobHandler;
use crate::worker::programs::{ProgramConfig, Programs};
use crate::worker::{WarmRunner, WorkerDevices};
use crate::workload::NodeServices;

/// The folder in the data directory that holds compiled and tuned kernels.
const KERNELS: &str = "kernels";

impl Parts {
    /// Returns the runner of the node's programs, if it offers any.
    pub(super) fn programs(
        &self,
        clients: &ClientFactory,
    ) -> anyhow::Result<Option<Arc<Programs>>> {
        let config = &self.config;
        if config.tasks.is_empty() {
            return Ok(None);
        }
        let mut secrets = Vec::from_iter(config.credential.clone());
        let api_files = config.api.iter().flat_map(|api| &api.files);
        secrets.extend(api_files.map(|(_, key)| key.clone()));
        secrets.extend(config.join_file.clone());
        secrets.extend(key_folders());
        let config = ProgramConfig {
            offers: config.tasks.clone(),
            dir: absolute(self.data.path())?,
            secrets: secrets.iter().map(absolute).collect::<Result<_, _>>()?,
            policy: self.file_policy.subscribe(),
        };
        let (blobs, logs) = (Arc::clone(&self.blobs), self.inspector.task_logs.clone());
        let programs = Programs::new(config, blobs, logs, clients.make());
        Ok(Some(Arc::new(programs)))
    }

    pub(super) fn task_routes(&self, services: &NodeServices) -> Vec<Route> {
        let handler = TaskHandler {
            responder: self.responder.clone(),
            progress: self.progress.clone(),
            raft: services.clients.raft(),
            client: services.clients.make(),
            blobs: Arc::clone(&self.blobs),
            commands: Arc::clone(&services.handlers.commands),
            inspector: Arc::clone(&self.inspector),
            uploads: Semaphore::new(tasks::UPLOADS_AT_ONCE),
            recent: tasks::RecentReads::default(),
        };
        tasks::routes(&Arc::new(handler), &services.handlers)
    }
}

/// Returns the MiB that tasks may reserve. A tenth of the memory, and at most 1 GiB, stays for the node and the system.
pub(super) fn memory_for_tasks() -> anyhow::Result<u32> {
    let mut system = sysinfo::System::new().context("cannot read the machine's memory")?;
    let mib = memory(&mut system).0 >> 20;
    Ok((mib - (mib / 10).min(1_024)).try_into()?)
}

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
pub(super) async fn start_gpus(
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
