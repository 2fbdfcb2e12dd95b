//! Assembles the parts that run users' programs and answer about them.

use std::path::{PathBuf, absolute};
use std::sync::Arc;

use riftmesh_api::owner_key::key_folders;
use riftmesh_httpd::route::Route;
use tokio::sync::Semaphore;

use super::Parts;
use crate::http::tasks::{self, TaskHandler};
use crate::peers::client::factory::ClientFactory;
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
        let api_key = config
            .api
            .iter()
            .flat_map(|api| &api.files)
            .map(|(_, key)| key);
        let owner_keys = key_folders();
        let secrets = config
            .credential
            .iter()
            .chain(api_key)
            .chain(&config.join_file)
            .chain(&owner_keys);
        let secrets = secrets.map(PathBuf::as_path);
        let config = ProgramConfig {
            offers: config.tasks.clone(),
            dir: absolute(self.data.path())?,
            secrets: secrets.map(absolute).collect::<Result<_, _>>()?,
            policy: self.file_policy.subscribe(),
        };
        let (blobs, logs) = (Arc::clone(&self.blobs), self.inspector.task_logs.clone());
        Ok(Some(Arc::new(Programs::new(
            config,
            blobs,
            logs,
            clients.make(),
        ))))
    }

    pub(super) fn task_routes(&self, services: &NodeServices) -> Vec<Route> {
        let handler = TaskHandler {
            responder: self.responder.clone(),
            progress: self.progress.clone(),
            raft: services.voter.as_ref().map(|voter| voter.raft.clone()),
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
