//! `key rotate`: replaces an API key.

use std::time::Duration;

use clap::Args;
use riftmesh_api::keys::ApiKey;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};

use super::create::store_and_print;
use super::store::KeyStore;
use crate::cli::Exit;

/// Options of `key rotate`.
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

pub fn run(args: &RotateKeyArgs) -> anyhow::Result<Exit> {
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
