//! `key create` and `key rotate`. The secret is generated here; the cluster receives its hash.

use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;
use riftmesh_api::client::AskError;
use riftmesh_api::keys::ApiKey;
use riftmesh_base::Scope;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};
use riftmesh_statemachine::trust::rate::RequestRate;
use serde::Serialize;

use super::expiry;
use super::store::KeyStore;
use crate::cli::Exit;
use crate::output::{eprint_line, json, prepare_for_secret, print_line};

#[derive(Debug, Args)]
pub struct NewKeyArgs {
    /// The rights to grant: read (look), play (ask for moves), submit (both, and run its tenant's jobs), admin (all)
    #[arg(long)]
    scope: Scope,
    /// Tenant whose tasks the key sees; keys with the same one share their jobs [default: none; a submit key
    /// gets its name, which no tenant may have yet]
    #[arg(long)]
    tenant: Option<String>,
    /// Most requests at each server, such as 120/m or 10/s [default: no limit]
    #[arg(long)]
    rate: Option<RequestRate>,
    /// Most search simulations in one request for a move [default: the server's limit]
    #[arg(long)]
    simulations: Option<NonZeroU32>,
    /// Time until the key expires, such as 12h or 90d [default: never]
    #[arg(long, value_parser = parse_duration)]
    expires: Option<Duration>,
    /// Name by which to list, revoke and rotate the key
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    store: KeyStore,
}

#[derive(Serialize)]
struct Created<'a> {
    key: String,
    #[serde(flatten)]
    record: &'a KeyRecord,
}

pub fn run(args: NewKeyArgs) -> anyhow::Result<Exit> {
    let (key, created) = (ApiKey::generate(), wall_clock());
    let record = KeyRecord {
        id: key.id(),
        hash: key.hash(),
        name: args.name.unwrap_or_default(),
        scope: args.scope,
        tenant: args.tenant,
        rate: args.rate,
        simulations: args.simulations,
        created,
        expires: args.expires.map(|lifetime| created + lifetime.into()),
        revoked: false,
    };
    store_and_print(&args.store, KeyVerb::Create(record.clone()), &key, &record)
}

/// Applies `verb`, which adds `key`, and prints the key. It is printed after an unknown outcome too, because it may
/// have replaced the caller's only key.
pub fn store_and_print(
    store: &KeyStore,
    verb: KeyVerb,
    key: &ApiKey,
    record: &KeyRecord,
) -> anyhow::Result<Exit> {
    prepare_for_secret()?;
    let outcome = match store.change(verb) {
        Err(error) if !matches!(error.downcast_ref(), Some(AskError::Unknown(_))) => {
            return Err(error);
        }
        outcome => outcome,
    };
    // The leader chooses the tenant. The key must be printed even if that cannot be looked up.
    let is_chosen = record.lacks_tenant();
    let stored = is_chosen.then(|| store.find(&record.id.to_string()).ok());
    let record = stored.as_ref().and_then(Option::as_ref).unwrap_or(record);
    let key = key.to_text();
    if store.ask.json {
        json(&Created { key, record })?;
        return outcome.map(|()| Exit::Ok);
    }
    print_line(&key);
    outcome?;
    let expires = expiry(record, record.created);
    let tenant = (record.tenant.as_ref()).map_or_default(|name| format!(" of tenant {name}"));
    eprint_line(&format!(
        "{} key {}{tenant}, expires {expires}; it is shown only once",
        record.scope, record.id
    ));
    Ok(Exit::Ok)
}

#[derive(Debug, Args)]
pub struct RotateKeyArgs {
    /// Id or name, as shown by `key list`
    id: String,
    /// Time for which the old key keeps working, such as 1h [default: it is revoked at once]
    #[arg(long, value_parser = parse_duration)]
    grace: Option<Duration>,
    #[command(flatten)]
    store: KeyStore,
}

pub fn rotate(args: &RotateKeyArgs) -> anyhow::Result<Exit> {
    let old = args.store.find(&args.id)?;
    let (key, created) = (ApiKey::generate(), wall_clock());
    let new = KeyRecord {
        id: key.id(),
        hash: key.hash(),
        created,
        expires: old
            .expires
            .map(|expires| created + expires.since(old.created)),
        ..old
    };
    let verb = KeyVerb::Rotate {
        old: old.id,
        new: new.clone(),
        grace: args.grace.map(Into::into),
    };
    store_and_print(&args.store, verb, &key, &new)
}
