//! Test fixture: a source of API keys that a test changes.

use riftmesh_api::keys::{ApiKey, KeyList};
use riftmesh_base::{Millis, Scope};
use riftmesh_statemachine::trust::keys::KeyRecord;
use tokio::sync::watch;

use super::ring::{Fetched, KeyRing};

pub fn key(scope: Scope) -> (ApiKey, KeyRecord) {
    let key = ApiKey::generate();
    let record = KeyRecord {
        id: key.id(),
        hash: key.hash(),
        name: String::new(),
        scope,
        tenant: None,
        rate: None,
        simulations: None,
        created: Millis(1),
        expires: None,
        revoked: false,
    };
    (key, record)
}

/// Returns a ring and its source. The source is away once it is dropped.
pub fn ring(polls: bool, keys: Vec<KeyRecord>) -> (KeyRing, watch::Sender<KeyList>) {
    let (source, list) = watch::channel(KeyList { keys, strict: true });
    let fetch = move || {
        std::future::ready(match list.has_changed() {
            Ok(_) => Fetched::Current(list.borrow().clone()),
            Err(error) => Fetched::Failed(error.to_string()),
        })
    };
    (KeyRing::follow(polls, fetch), source)
}
