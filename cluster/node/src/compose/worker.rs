//! Assembles the parts that run users' programs and answer about them.

use std::path::absolute;
use std::sync::Arc;

use anyhow::Context;
use riftmesh_api::owner_key::key_folders;
use riftmesh_httpd::route::Route;
use tokio::sync::Semaphore;

use super::Parts;
use crate::http::tasks::{self, TaskHandler};
use crate::monitoring::hardware::memory;
use crate::peers::client::ClientFactory;
use crate::worker::programs::{ProgramConfig, Programs};
use crate::workload::NodeServices;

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
