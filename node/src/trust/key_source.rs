//! The places from which a server gets its keys: the replicated state, the voters, a cluster's HTTP API, or a file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::client::{Asker, CallFailure};
use riftmesh_api::keys::KeyList;
use riftmesh_base::NodeId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use tokio::task::spawn_blocking;

use super::rights::{keys_are_strict, needs_key};
use crate::client::NodeClient;
use crate::httpd::keys::file as key_file;
use crate::httpd::keys::ring::{Fetched, KeyRing};
use crate::protocol::{Request, Response};

/// The timeout for reading the keys linearizably.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

fn key_list(state: &State) -> KeyList {
    KeyList {
        keys: state.api_keys().clone().into(),
        strict: keys_are_strict(state),
    }
}

/// Answers [`Request::Keys`] from `node`. Returns `None` without a quorum, because old keys could undo a revocation.
pub async fn keys_response(raft: &RaftNode, node: NodeId) -> Option<Response> {
    raft.linearizable(READ_TIMEOUT).await.ok()?;
    Some(raft.read(|_, state| Response::Keys {
        list: key_list(state),
        needs_key: needs_key(node, state),
    }))
}

/// A node's access to the cluster's keys.
#[derive(Clone)]
pub struct KeySource {
    pub client: Arc<NodeClient>,
    /// The local Raft node, if this node is a voter.
    pub raft: Option<RaftNode>,
}

impl KeySource {
    /// Returns the current keys, and whether this node needs one to give orders.
    ///
    /// # Errors
    /// Fails if no quorum confirms the keys.
    pub async fn current(&self) -> Result<(KeyList, bool), CallFailure> {
        let response = self.client.ask_any(Request::Keys, READ_TIMEOUT).await;
        let explain = |error| match error {
            CallFailure::Unavailable(why) if why.contains("malformed request") => {
                CallFailure::Unavailable(
                    "a voter runs a release without keys; upgrade the voters".to_owned(),
                )
            }
            other => other,
        };
        match response.map_err(explain)? {
            Response::Keys { list, needs_key } => Ok((list, needs_key)),
            other => Err(CallFailure::Unavailable(format!(
                "unexpected answer {other:?}"
            ))),
        }
    }

    /// Starts a ring. Unless it `polls`, it fetches the keys only when a request shows one.
    pub fn ring(self, polls: bool) -> KeyRing {
        KeyRing::follow(polls, move || self.clone().fetch())
    }

    async fn fetch(self) -> Fetched {
        match self.current().await {
            Ok((list, _)) => Fetched::Current(list),
            Err(error) => Fetched::Failed {
                reason: error.to_string(),
                stored: self.raft.map(|raft| raft.read(|_, state| key_list(state))),
            },
        }
    }
}

impl KeyRing {
    /// Starts a ring that knows no key.
    pub fn empty() -> Self {
        Self::follow(false, || async { Fetched::Current(KeyList::default()) })
    }

    /// Starts a ring that follows a cluster's keys over HTTP. `asker` needs the scope `read`.
    pub fn of_cluster(asker: Asker) -> Self {
        // A rate limit must count as a failed fetch, which keeps the known keys.
        let asker = asker.with_patience(None);
        Self::follow_blocking(move || match asker.get("/v1/keys/hashes") {
            Ok(envelope) => Fetched::Current(envelope.answer),
            Err(CallFailure::Refused(reason)) => Fetched::Denied(reason),
            Err(error) => Fetched::Failed {
                reason: error.to_string(),
                stored: None,
            },
        })
    }

    /// Starts a ring that follows a [`key_file`]. No key is accepted while the file is unreadable.
    ///
    /// # Errors
    /// Fails if the file is unreadable now.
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
