//! `key`: manages API keys.

use std::io::{IsTerminal, stderr, stdout};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use riftmesh_api::client::AskError;
use riftmesh_api::keys::ApiKey;
use riftmesh_api::orders::Order;
use riftmesh_api::owner_key::OwnerKey;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, Scope};
use riftmesh_httpd::keys::file as key_file;
use riftmesh_statemachine::trust::keys::{KeyRecord, KeyVerb};
use riftmesh_statemachine::trust::rate::RequestRate;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::access::AddressParser;
use crate::cli::common::entrance::login_line;
use crate::cli::common::order::send_order;
use crate::cli::common::query::{AskArgs, ask_and_list, print_done};
use crate::output::{
    Table, eprint_line, joined, json, non_empty, or_dash, prepare_for_secret, print_answer,
    print_line,
};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create an API key. It is printed only once
    #[command(after_help = "\
Examples:
  riftmesh key create --scope submit --name ana    prints her `riftmesh login`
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
        KeyCommand::Create(args) => create(args),
        KeyCommand::List(store) => list(&store),
        KeyCommand::Owner(args) => print_owner_key(&args),
        KeyCommand::Revoke { id, store } => {
            let mut key = store.find(&id)?;
            store.change(KeyVerb::Revoke(key.id))?;
            key.revoked = true;
            print_done(&store.ask, &key, &format!("key {} is revoked", key.id))
        }
        KeyCommand::Rotate(args) => rotate(&args),
    }
}

const DAY_MS: u64 = 24 * 3_600 * 1_000;

fn list(store: &KeyStore) -> anyhow::Result<Exit> {
    let Some(path) = &store.file else {
        return ask_and_list(&store.ask, "/v1/keys", print_keys);
    };
    let keys = key_file::read(path)?;
    print_answer(store.ask.json, &keys, || print_keys(&keys))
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

#[derive(Debug, Args)]
pub struct KeyStore {
    /// Manage the keys in this file, for `serve` without a cluster
    #[arg(long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    ask: AskArgs,
}

impl KeyStore {
    fn change(&self, verb: KeyVerb) -> anyhow::Result<()> {
        match &self.file {
            Some(path) => key_file::change(path, &verb),
            None => Ok(send_order(&self.ask, Order::Key(verb)).map(drop)?),
        }
    }

    /// Finds a key by its id, its name or its whole text.
    fn find(&self, wanted: &str) -> anyhow::Result<KeyRecord> {
        let mut keys: Vec<KeyRecord> = match &self.file {
            Some(path) => key_file::read(path)?,
            None => self.ask.client().get("/v1/keys")?.answer,
        };
        let whole = wanted.parse::<ApiKey>().ok();
        let id = whole.map(|key| key.id()).or_else(|| wanted.parse().ok());
        keys.retain(|key| Some(key.id) == id || (key.name == wanted && !wanted.is_empty()));
        // A rotation leaves the name on the old key too.
        let now = wall_clock();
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
    line: LoginLineArgs,
    #[command(flatten)]
    store: KeyStore,
}

#[derive(Debug, Args)]
struct LoginLineArgs {
    /// Print the `riftmesh login` line in place of the key; a terminal and --json get both anyway
    #[arg(long, conflicts_with = "file")]
    login: bool,
    /// The https:// addresses for that line [default: those of the voters' --api]
    #[arg(long, value_name = "ADDRESSES", conflicts_with = "file")]
    api: Option<String>,
}

#[derive(Serialize)]
struct Created<'a> {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    login: Option<String>,
    #[serde(flatten)]
    record: &'a KeyRecord,
}

fn create(args: NewKeyArgs) -> anyhow::Result<Exit> {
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
    store_and_print(
        &args.store,
        &args.line,
        KeyVerb::Create(record.clone()),
        &key,
        &record,
    )
}

/// Applies `verb`, which adds `key`, and prints the key. It is printed after an unknown outcome too, because it may
/// have replaced the caller's only key.
fn store_and_print(
    store: &KeyStore,
    line: &LoginLineArgs,
    verb: KeyVerb,
    key: &ApiKey,
    record: &KeyRecord,
) -> anyhow::Result<Exit> {
    prepare_for_secret()?;
    // Anything but a terminal may be a log.
    let is_private = stdout().is_terminal() && stderr().is_terminal();
    let is_demanded = line.login || line.api.is_some();
    let is_wanted = store.file.is_none() && (is_demanded || is_private || store.ask.json);
    let login = match is_wanted.then(|| login_line(&store.ask, line.api.as_deref(), key)) {
        Some(Err(error)) if is_demanded => {
            return Err(error.context("there is no line to log in with"));
        }
        login => login,
    };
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
        let login = login.and_then(Result::ok);
        json(&Created { key, login, record })?;
        return outcome.map(|()| Exit::Ok);
    }
    let instead = login.iter().flatten().find(|_| line.login);
    print_line(instead.unwrap_or(&key));
    outcome?;
    let expires = expiry(record, record.created);
    let tenant = (record.tenant.as_ref()).map_or_default(|name| format!(" of tenant {name}"));
    eprint_line(&format!(
        "{} key {}{tenant}, expires {expires}; it is shown only once",
        record.scope, record.id
    ));
    match login.filter(|_| is_private && !line.login) {
        Some(Ok(login)) => eprint_line(&format!(
            "on any machine, this line logs in with it:\n  {login}"
        )),
        Some(Err(error)) => eprint_line(&format!("there is no line to log in with: {error}")),
        None => {}
    }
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
    line: LoginLineArgs,
    #[command(flatten)]
    store: KeyStore,
}

fn rotate(args: &RotateKeyArgs) -> anyhow::Result<Exit> {
    let old = args.store.find(&args.id)?;
    let (key, created) = (ApiKey::generate(), wall_clock());
    let lifetime = old.expires.map(|expires| expires.since(old.created));
    let new = KeyRecord {
        id: key.id(),
        hash: key.hash(),
        created,
        expires: lifetime.map(|lifetime| created + lifetime),
        ..old
    };
    let verb = KeyVerb::Rotate {
        old: old.id,
        new: new.clone(),
        grace: args.grace.map(Into::into),
    };
    store_and_print(&args.store, &args.line, verb, &key, &new)
}

#[derive(Debug, Args)]
pub struct OwnerArgs {
    /// HTTP address of a node on this machine; of several, the first
    #[arg(long, env = "RIFTMESH_ADDR", hide_env_values = true)]
    #[arg(value_parser = AddressParser, default_value = "127.0.0.1:7700")]
    addr: String,
    /// Print the header for `curl -H @FILE`, which keeps the key out of the process list
    #[arg(long)]
    header: bool,
    /// Print a link that opens the dashboard
    #[arg(long, conflicts_with = "header")]
    link: bool,
}

fn print_owner_key(args: &OwnerArgs) -> anyhow::Result<Exit> {
    // The caller sends the key to the first address, where another account may listen if that node is down.
    let address = args.addr.split(',').next().unwrap_or_default();
    let owner = OwnerKey::find(address).with_context(|| {
        format!(
            "no node of this user runs at {address}; give its --addr. The service's key is for root and the group riftmesh"
        )
    })?;
    prepare_for_secret()?;
    print_line(&if args.link {
        owner.dashboard_link()
    } else if args.header {
        format!("Authorization: Bearer {}", owner.key.to_text())
    } else {
        owner.key.to_text()
    });
    Ok(Exit::Ok)
}
