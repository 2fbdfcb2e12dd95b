//! `key`: manages API keys.

mod create;
mod list;
mod owner;
mod rotate;
mod store;

use clap::Subcommand;
use riftmesh_statemachine::trust::keys::KeyVerb;

use self::create::NewKeyArgs;
use self::owner::OwnerArgs;
use self::rotate::RotateKeyArgs;
use self::store::KeyStore;
use crate::cli::Exit;
use crate::cli::common::query::print_done;

/// The `key` family.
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
        KeyCommand::List(store) => list::run(&store),
        KeyCommand::Owner(args) => owner::run(&args),
        KeyCommand::Revoke { id, store } => revoke(&id, &store),
        KeyCommand::Rotate(args) => rotate::run(&args),
    }
}

fn revoke(wanted: &str, store: &KeyStore) -> anyhow::Result<Exit> {
    let mut key = store.find(wanted)?;
    store.change(KeyVerb::Revoke(key.id))?;
    key.revoked = true;
    print_done(&store.ask, &key, &format!("key {} is revoked", key.id))
}
