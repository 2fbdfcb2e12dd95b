//! A node's source of API keys, and its routes about them. Keys are changed by orders.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State as Extract;
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::CallFailure;
use riftmesh_api::keys::KeyList;
use riftmesh_base::{NodeId, Scope};
use riftmesh_httpd::answer::{Answer, Responder};
use riftmesh_httpd::guard::whoami_route;
use riftmesh_httpd::keys::ring::Fetched;
use riftmesh_httpd::route::{Route, RouteMaker};
use riftmesh_statemachine::State;
use riftmesh_statemachine::trust::keys::KeyRecord;

use super::CertificateKeeper;
use crate::peers::client::{NodeClient, misread};
use crate::peers::protocol::{Request, Response};

const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers [`Request::Keys`] from `node`.
pub fn keys_response(state: &State, node: NodeId) -> Response {
    let keys = state.api_keys().clone().into();
    Response::Keys {
        list: KeyList { keys, strict: true },
        needs_key: state.joined_with_token(node),
    }
}

pub struct KeyHandler {
    pub responder: Responder,
    pub client: NodeClient,
    pub keeper: Arc<CertificateKeeper>,
}

impl KeyHandler {
    /// Returns the current keys, and whether this node needs one to give orders. Needs a quorum.
    async fn current(&self) -> Result<(KeyList, bool), CallFailure> {
        match self.client.ask_any(Request::Keys, READ_TIMEOUT).await? {
            Response::Keys { list, needs_key } => Ok((list, needs_key)),
            other => Err(misread(&other)),
        }
    }

    pub async fn needs_key(self: Arc<Self>) -> bool {
        matches!(self.current().await, Ok((_, true)))
    }

    pub async fn fetch(self: Arc<Self>) -> Fetched {
        match self.current().await {
            Ok((list, _)) => Fetched::Current(list),
            Err(error) => Fetched::Failed(error.to_string()),
        }
    }
}

type Handler = Extract<Arc<KeyHandler>>;

pub fn routes(handler: &Arc<KeyHandler>) -> Vec<Route> {
    let api = RouteMaker(Arc::clone(handler));
    vec![
        whoami_route(),
        api.get("/v1/keys", Scope::Admin, list)
            .summary("Lists the API keys.")
            .answers::<Envelope<Vec<KeyRecord>>>(),
        api.get("/v1/keys/hashes", Scope::Read, hashes)
            .summary("Lists the API keys without names, for servers that check them.")
            .answers::<Envelope<KeyList>>(),
        api.get("/v1/authority/certificates", Scope::Read, authorities)
            .summary("Returns the PEM certificates that HTTPS clients must trust.")
            .answers::<Envelope<String>>(),
    ]
}

async fn list(Extract(handler): Handler) -> Answer<Vec<KeyRecord>> {
    let (list, _) = handler.current().await?;
    Ok(handler.responder.linearizable(list.keys))
}

async fn hashes(Extract(handler): Handler) -> Answer<KeyList> {
    let (mut list, _) = handler.current().await?;
    list.keys.iter_mut().for_each(|key| key.name.clear());
    Ok(handler.responder.linearizable(list))
}

async fn authorities(Extract(handler): Handler) -> Json<Envelope<String>> {
    let pem = handler.keeper.credential.lock().await.authorities_pem();
    handler.responder.linearizable(pem)
}
