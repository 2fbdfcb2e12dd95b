//! The place whose keys a command manages: a cluster or a file.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use riftmesh_api::keys::ApiKey;
use riftmesh_api::orders::Order;
use riftmesh_httpd::keys::file as key_file;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};

use crate::cli::common::order::send_order;
use crate::cli::common::query::AskArgs;
use crate::output::joined;

#[derive(Debug, Args)]
pub struct KeyStore {
    /// Manage the keys in this file, for `serve` without a cluster
    #[arg(long)]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) ask: AskArgs,
}

impl KeyStore {
    pub(super) fn change(&self, verb: KeyVerb) -> anyhow::Result<()> {
        match &self.file {
            Some(path) => key_file::change(path, &verb),
            None => Ok(send_order(&self.ask, Order::Key(verb)).map(drop)?),
        }
    }

    /// Finds a key by its id, its name or its whole text.
    pub(super) fn find(&self, wanted: &str) -> anyhow::Result<KeyRecord> {
        let mut keys: Vec<KeyRecord> = match &self.file {
            Some(path) => key_file::read(path)?,
            None => self.ask.client().get("/v1/keys")?.answer,
        };
        let whole = wanted.parse::<ApiKey>().ok();
        let id = whole.map(|key| key.id()).or_else(|| wanted.parse().ok());
        keys.retain(|key| Some(key.id) == id || (key.name == wanted && !wanted.is_empty()));
        // A rotation leaves the name on the old key too.
        let now = riftmesh_base::time::wall_clock();
        if keys.iter().any(|key| key.check_active(now).is_ok()) {
            keys.retain(|key| key.check_active(now).is_ok());
        }
        ensure!(
            keys.len() <= 1,
            "several keys have this name; give one of the ids {}",
            joined(keys.iter().map(|key| key.id), ", ")
        );
        keys.pop()
            .context("no key has this id or name; `riftmesh key list` shows the keys")
    }
}
