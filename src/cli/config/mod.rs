//! `config`: reads and writes cluster-wide settings.

mod set;
mod show;

use std::ffi::OsString;

use clap::Subcommand;

use self::set::{SET_EXAMPLES, WriteArgs};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// List all settings with their values or defaults
    #[command(after_help = "\
Examples:
  riftmesh config list
  riftmesh config list --json        also with types and explanations
A value for one configuration is listed once it is set; see `learn show`.
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
    /// Explain a setting: its value, default and type, and who set it
    #[command(after_help = "\
Examples:
  riftmesh config show autopilot.replace-after
  riftmesh config show learning.hex8_2p.shape --json
Exit codes: 0 shown, 1 there is no such setting, 3 no node answered")]
    Show {
        /// Setting to explain
        key: String,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Print the stored value of one setting, or of all that are set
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
        /// New value: any text. For notify.webhook, @FILE with the address, or @- for stdin
        value: OsString,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Delete a setting
    #[command(after_help = SET_EXAMPLES)]
    Unset {
        /// Setting to delete
        key: String,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// List recent changes, newest first
    #[command(after_help = "\
Examples:
  riftmesh config history
  riftmesh config history autopilot.voters --json
Exit codes: 0 shown, 3 no node answered")]
    History {
        /// Show only changes of this setting, or of this record of the leader
        key: Option<String>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Have a voter send a test message to notify.webhook
    #[command(after_help = "\
Example:
  riftmesh config test-webhook --addr 127.0.0.1:7701
Any voter may have to send a message, so test each one.
Exit codes: 0 delivered, 1 not delivered, 3 no node answered, 4 outcome unknown")]
    TestWebhook(AskArgs),
}

pub fn run(command: ConfigCommand) -> anyhow::Result<Exit> {
    match command {
        ConfigCommand::List(ask) => show::list(&ask),
        ConfigCommand::Show { key, ask } => show::run(&key, &ask),
        ConfigCommand::Get { key, ask } => show::get(key.as_deref(), &ask),
        ConfigCommand::Set { key, value, write } => set::run(key, Some(value), &write),
        ConfigCommand::Unset { key, write } => set::run(key, None, &write),
        ConfigCommand::History { key, ask } => show::history(key, &ask),
        ConfigCommand::TestWebhook(ask) => set::test_webhook(&ask),
    }
}
