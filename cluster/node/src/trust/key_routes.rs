//! A node's routes about API keys. Keys are changed by orders.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use riftmesh_api::answers::Envelope;
use riftmesh_api::keys::KeyList;
use riftmesh_base::Scope;
use riftmesh_statemachine::trust::keys::KeyRecord;

use crate::trust::{CertificateKeeper, KeySource};
use riftmesh_httpd::answer::{Answer, Responder};
use riftmesh_httpd::guard::whoami_route;
use riftmesh_httpd::route::{Route, RouteMaker};

pub struct KeyHandler {
    pub responder: Responder,
    pub source: KeySource,
    pub keeper: Arc<CertificateKeeper>,
}

type Handler = State<Arc<KeyHandler>>;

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

async fn list(State(handler): Handler) -> Answer<Vec<KeyRecord>> {
    let (list, _) = handler.source.current().await?;
    Ok(handler.responder.linearizable(list.keys))
}

async fn hashes(State(handler): Handler) -> Answer<KeyList> {
    let (mut list, _) = handler.source.current().await?;
    list.keys.iter_mut().for_each(|key| key.name.clear());
    Ok(handler.responder.linearizable(list))
}

async fn authorities(State(handler): Handler) -> Json<Envelope<String>> {
    let pem = handler.keeper.authorities_pem().await;
    handler.responder.linearizable(pem)
}
