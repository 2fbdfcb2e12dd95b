//! A node's source of API keys: its replicated state, or the voters.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_api::keys::KeyList;
use riftmesh_base::NodeId;
use riftmesh_statemachine::State;

use crate::peers::client::{NodeClient, misread};
use crate::peers::protocol::{Request, Response};
use riftmesh_httpd::keys::ring::{Fetched, KeyRing};

const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers [`Request::Keys`] from `node`.
pub fn keys_response(state: &State, node: NodeId) -> Response {
    let keys = state.api_keys().clone().into();
    Response::Keys {
        list: KeyList { keys, strict: true },
        needs_key: state.joined_with_token(node),
    }
}

#[derive(Clone)]
pub struct KeySource(pub Arc<NodeClient>);

impl KeySource {
    /// Returns the current keys, and whether this node needs one to give orders. Needs a quorum.
    pub async fn current(&self) -> Result<(KeyList, bool), CallFailure> {
        match self.0.ask_any(Request::Keys, READ_TIMEOUT).await? {
            Response::Keys { list, needs_key } => Ok((list, needs_key)),
            other => Err(misread(&other)),
        }
    }

    /// Starts a ring. Unless it `polls`, it fetches the keys only when a request shows one.
    pub fn ring(self, polls: bool) -> KeyRing {
        KeyRing::follow(polls, move || self.clone().fetch())
    }

    async fn fetch(self) -> Fetched {
        match self.current().await {
            Ok((list, _)) => Fetched::Current(list),
            Err(error) => Fetched::Failed(error.to_string()),
        }
    }
}
