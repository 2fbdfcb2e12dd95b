//! The places from which a server without a node gets its keys: a cluster's HTTP API, or a file.

use std::path::Path;

use riftmesh_api::client::{ApiClient, CallFailure};
use riftmesh_api::keys::KeyList;
use tokio::task::spawn_blocking;

use super::file as key_file;
use super::ring::{Fetched, KeyRing};

impl KeyRing {
    pub fn empty() -> Self {
        Self::follow(false, || async { Fetched::Current(KeyList::default()) })
    }

    /// Starts a ring that follows a cluster's keys over HTTP. `client` needs the scope `read`.
    pub fn of_cluster(client: ApiClient) -> Self {
        // A rate limit must count as a failed fetch, which keeps the known keys.
        let client = client.with_patience(None);
        Self::follow_blocking(move || match client.get("/v1/keys/hashes") {
            Ok(envelope) => Fetched::Current(envelope.answer),
            Err(CallFailure::Refused(reason)) => Fetched::Denied(reason),
            Err(error) => Fetched::Failed(error.to_string()),
        })
    }

    /// Starts a ring that follows a [`key_file`]. The file must be readable at the start, and no key is accepted while
    /// it is unreadable later.
    pub fn of_file(path: &Path) -> anyhow::Result<Self> {
        key_file::read(path)?;
        let path = path.to_owned();
        Ok(Self::follow_blocking(move || match key_file::read(&path) {
            Ok(keys) => Fetched::Current(KeyList { keys, strict: true }),
            Err(error) => Fetched::Denied(format!("{error:#}")),
        }))
    }

    fn follow_blocking(fetch: impl Fn() -> Fetched + Clone + Send + 'static) -> Self {
        Self::follow(true, move || {
            let task = spawn_blocking(fetch.clone());
            async {
                task.await
                    .unwrap_or_else(|error| Fetched::Denied(error.to_string()))
            }
        })
    }
}
