//! `key revoke`: revokes an API key.

use riftmesh_statemachine::trust::keys::KeyVerb;

use super::store::KeyStore;
use crate::cli::Exit;
use crate::output::{json, print_line};

pub fn run(wanted: &str, store: &KeyStore) -> anyhow::Result<Exit> {
    let mut key = store.find(wanted)?;
    store.change(KeyVerb::Revoke(key.id))?;
    key.revoked = true;
    match store.ask.json {
        true => json(&key)?,
        false => print_line(&format!("key {} is revoked", key.id)),
    }
    Ok(Exit::Ok)
}
