//! `config`: reads and writes cluster-wide settings.

use clap::{Args, Subcommand};
use riftmesh_api::answers::{Envelope, SettingAnswer, SettingChangeAnswer};
use riftmesh_api::client::Asker;
use riftmesh_api::orders::Order;
use riftmesh_statemachine::lock::LockGuard;
use riftmesh_statemachine::setting::{Expected, SettingWrite};

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::order::{OrderArgs, order, outcome_text, report_failure};
use crate::cli::common::query::{AskArgs, ask_and_print, percent_encode};
use crate::output::{eprint_line, json, print_line, source, table};

/// The `config` family.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show one setting, or all settings
    #[command(after_help = "\
Examples:
  riftmesh config get
  riftmesh config get autopilot.voters               the bare value, for scripts
Exit codes: 0 shown, 1 there is no such setting, 3 no node answered")]
    Get {
        /// Show only this setting
        key: Option<String>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Write a setting
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// Name of the setting: printable ASCII without spaces
        key: String,
        /// New value: any text
        value: String,
        #[command(flatten)]
        write: WriteArgs,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Delete a setting
    #[command(after_help = SET_EXAMPLES)]
    Unset {
        /// Setting to delete
        key: String,
        #[command(flatten)]
        write: WriteArgs,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// List recent changes, newest first
    #[command(after_help = "\
Examples:
  riftmesh config history
  riftmesh config history autopilot.voters --json
Exit codes: 0 shown, 3 no node answered")]
    History {
        /// Show only changes of this setting
        key: Option<String>,
        #[command(flatten)]
        ask: AskArgs,
    },
}

const SET_EXAMPLES: &str = "\
Examples:
  riftmesh config set autopilot.replace-after 10m --by ana
  riftmesh config set window open --if-revision 4    only if nobody has changed it since
  riftmesh config unset window
Exit codes: 0 done, 1 refused: a condition does not hold, 3 no node answered, 4 outcome unknown";

/// Conditions of a write.
#[derive(Debug, Clone, Args)]
pub struct WriteArgs {
    /// Only if the setting has this revision
    #[arg(long, conflicts_with = "if_absent")]
    if_revision: Option<u64>,
    /// Only if the setting does not exist
    #[arg(long)]
    if_absent: bool,
    /// Only while this lock is held with the fencing token in --token
    #[arg(long, requires = "token")]
    lock: Option<String>,
    /// Fencing token of the lock, such as `t4521984`
    #[arg(long, requires = "lock")]
    token: Option<String>,
    /// Author to record in the history
    #[arg(long, default_value = "operator")]
    by: String,
}

/// Runs a `config` command.
pub fn run(command: ConfigCommand) -> anyhow::Result<Exit> {
    match command {
        ConfigCommand::Get { key: None, ask } => run_all(&ask),
        ConfigCommand::Get {
            key: Some(key),
            ask,
        } => get(&key, &ask),
        ConfigCommand::Set {
            key,
            value,
            write,
            ask,
        } => set(key, Some(value), &write, &ask),
        ConfigCommand::Unset { key, write, ask } => set(key, None, &write, &ask),
        ConfigCommand::History { key, ask } => run_history(key, &ask),
    }
}

/// Runs `config get` without a key.
fn run_all(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/settings",
        |settings: &Vec<SettingAnswer>| print_settings(settings),
        |_| Exit::Ok,
    )
}

/// Runs `config history`.
fn run_history(key: Option<String>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let of = key.map_or_else(String::new, |key| format!("?key={}", percent_encode(&key)));
    ask_and_print(
        ask,
        &format!("/v1/settings/changes{of}"),
        |changes: &Vec<SettingChangeAnswer>| print_changes(changes),
        |_| Exit::Ok,
    )
}

/// Prints the bare value, for scripts. A setting that does not exist is a failure, not an empty value.
fn get(key: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope: Envelope<Vec<SettingAnswer>> = match Asker::new(&ask.addr).get("/v1/settings") {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    let mut settings = envelope.answer.iter();
    let found = settings.find(|setting| setting.record.key == key);
    let Some(setting) = found.cloned() else {
        eprint_line(&format!(
            "error: there is no setting `{key}`; `config get` lists them"
        ));
        eprint_line(&source(&envelope));
        return Ok(Exit::Failed);
    };
    if ask.json {
        json(&envelope.with(setting))?;
    } else {
        print_line(&setting.record.value);
    }
    Ok(Exit::Ok)
}

fn set(
    key: String,
    value: Option<String>,
    write: &WriteArgs,
    ask: &OrderArgs,
) -> anyhow::Result<Exit> {
    let guard = match (&write.lock, &write.token) {
        (Some(name), Some(token)) => Some(LockGuard {
            name: name.clone(),
            token: token.parse()?,
        }),
        (_, _) => None,
    };
    let expected = match (write.if_revision, write.if_absent) {
        (Some(revision), _) => Expected::Revision(revision),
        (None, true) => Expected::Absent,
        (None, false) => Expected::Any,
    };
    let write = SettingWrite {
        key,
        value,
        expected,
        author: write.by.clone(),
        guard,
    };
    order(ask, Order::WriteSetting(write), outcome_text)
}

fn print_settings(settings: &[SettingAnswer]) {
    table(
        &["KEY", "VALUE", "REVISION", "BY", "AT"],
        settings.iter().map(|reported| {
            let setting = &reported.record;
            vec![
                setting.key.clone(),
                setting.value.clone(),
                setting.revision.to_string(),
                setting.author.clone(),
                format_date(reported.changed_date.as_deref(), setting.changed),
            ]
        }),
    );
}

fn print_changes(changes: &[SettingChangeAnswer]) {
    table(
        &["REVISION", "KEY", "VALUE", "BY", "AT"],
        changes.iter().map(|reported| {
            let change = &reported.change;
            let value = change.value.as_deref().unwrap_or("(deleted)");
            vec![
                change.revision.to_string(),
                change.key.clone(),
                value.to_owned(),
                change.author.clone(),
                format_date(reported.at_date.as_deref(), change.at),
            ]
        }),
    );
}
