//! `key`: manages API keys.

mod create;
mod owner;
mod store;

use clap::Subcommand;
use riftmesh_base::Millis;
use riftmesh_base::time::wall_clock;
use riftmesh_httpd::keys::file as key_file;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};

use self::create::{NewKeyArgs, RotateKeyArgs};
use self::owner::OwnerArgs;
use self::store::KeyStore;
use crate::cli::Exit;
use crate::cli::common::query::{ask_and_list, print_done};
use crate::output::{Table, non_empty, or_dash, print_answer, print_line};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create an API key. It is printed only once
    #[command(after_help = "\
Examples:
  riftmesh key create --scope read --name grafana > grafana.key
  riftmesh key create --scope submit --tenant lab --rate 120/m --expires 90d
  riftmesh key create --scope play --simulations 200 --file keys.json
Then, from any machine:
  riftmesh status --addr https://node-a:7443 --ca ca.pem --key @grafana.key
Exit codes: 0 created, 1 refused, 3 no node answered, 4 outcome unknown")]
    Create(NewKeyArgs),
    /// List API keys; secrets are never shown
    #[command(after_help = "\
Example:
  riftmesh key list --json
Exit codes: 0 shown, 1 refused, 3 no node answered")]
    List(KeyStore),
    /// Print the owner's key of a node on this machine, or a link to its dashboard
    #[command(after_help = "\
Examples:
  riftmesh key owner --link
  curl -H @<(riftmesh key owner --header) 127.0.0.1:7700/v1/jobs
Commands and Python find this key by themselves. It works until its node stops.
Exit codes: 0 printed, 1 no such node runs, or this user may not read its key")]
    Owner(OwnerArgs),
    /// Revoke an API key and end its open streams
    #[command(after_help = "\
Example:
  riftmesh key revoke grafana
Exit codes: 0 revoked, 1 refused, 3 no node answered, 4 outcome unknown")]
    Revoke {
        /// Id or name, as shown by `key list`
        id: String,
        #[command(flatten)]
        store: KeyStore,
    },
    /// Replace an API key by a new one with the same rights and lifetime
    #[command(after_help = "\
Example:
  riftmesh key rotate grafana --grace 1h > new.key
Exit codes: 0 replaced, 1 refused, 3 no node answered, 4 outcome unknown")]
    Rotate(RotateKeyArgs),
}

pub fn run(command: KeyCommand) -> anyhow::Result<Exit> {
    match command {
        KeyCommand::Create(args) => create::run(args),
        KeyCommand::List(store) => list(&store),
        KeyCommand::Owner(args) => owner::run(&args),
        KeyCommand::Revoke { id, store } => revoke(&id, &store),
        KeyCommand::Rotate(args) => create::rotate(&args),
    }
}

fn revoke(wanted: &str, store: &KeyStore) -> anyhow::Result<Exit> {
    let mut key = store.find(wanted)?;
    store.change(KeyVerb::Revoke(key.id))?;
    key.revoked = true;
    print_done(&store.ask, &key, &format!("key {} is revoked", key.id))
}

const DAY_MS: u64 = 24 * 3_600 * 1_000;

fn list(store: &KeyStore) -> anyhow::Result<Exit> {
    let Some(path) = &store.file else {
        return ask_and_list(&store.ask, "/v1/keys", print_keys);
    };
    let keys = key_file::read(path)?;
    print_answer(store.ask.json, &keys, || print_keys(&keys))?;
    Ok(Exit::Ok)
}

fn print_keys(keys: &[KeyRecord]) {
    if keys.is_empty() {
        return print_line("no keys; `riftmesh key create --scope read` makes one");
    }
    let now = wall_clock();
    Table::of(keys)
        .whole("ID", |key| key.id)
        .cut("NAME", |key| or_dash(non_empty(&key.name)))
        .whole("SCOPE", |key| key.scope)
        .spare("TENANT", 1, |key| or_dash(key.tenant.as_ref()))
        .spare("RATE", 2, |key| or_dash(key.rate))
        .spare("SIMULATIONS", 3, |key| or_dash(key.simulations))
        .whole("EXPIRES", |key| expiry(key, now))
        .print();
}

/// Says when a key expires, or that it has ended.
fn expiry(key: &KeyRecord, now: Millis) -> String {
    match key.expires.map(|expires| expires.since(now)) {
        _ if key.revoked => "revoked".to_owned(),
        None => "never".to_owned(),
        Some(Millis(0)) => "expired".to_owned(),
        Some(left) if left.0 >= 2 * DAY_MS => format!("in {}d", left.0.div_ceil(DAY_MS)),
        Some(left) => format!("in {left}"),
    }
}
