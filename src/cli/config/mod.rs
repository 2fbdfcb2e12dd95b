//! `config`: reads and writes cluster-wide settings.

mod show;

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use riftmesh_api::client::AskError;
use riftmesh_api::orders::Order;
use riftmesh_api::problem::{SealAnswer, SealRequest, WEBHOOK_SETTING};
use riftmesh_selfplay::workload::settings;
use riftmesh_statemachine::lock::LockGuard;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_userio::text::read_text;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order, outcome_text};
use crate::cli::common::query::{AskArgs, print_done};
use crate::cli::common::secret::SecretOrFile;
use crate::output::eprint_line;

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
        ConfigCommand::Set { key, value, write } => set(key, Some(value), &write),
        ConfigCommand::Unset { key, write } => set(key, None, &write),
        ConfigCommand::History { key, ask } => show::history(key, &ask),
        ConfigCommand::TestWebhook(ask) => test_webhook(&ask),
    }
}

const SET_EXAMPLES: &str = "\
Examples:
  riftmesh config set autopilot.replace-after 10m --by ana
  riftmesh config set window open --if-revision 4    only if nobody has changed it since
  riftmesh config set notify.webhook @webhook.txt    be notified of problems
  riftmesh config unset window
Exit codes: 0 done, 1 refused: a condition does not hold, 3 no node answered, 4 outcome unknown";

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
    #[command(flatten)]
    ask: OrderArgs,
}

fn set(key: String, value: Option<OsString>, write: &WriteArgs) -> anyhow::Result<Exit> {
    let ask = &write.ask;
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
    let value = match value {
        Some(source) if key == WEBHOOK_SETTING => {
            let source = SecretOrFile::new(&source).map_err(|error| anyhow!("{key}: {error}"))?;
            Some(seal(read_webhook(&source)?, &ask.ask)?)
        }
        plain => (plain.map(OsString::into_string).transpose().ok())
            .context("the value is not UTF-8 text")?,
    };
    if let Some(meant) = settings().probably_meant(&key).filter(|_| value.is_some()) {
        // Under any other key, the secret address would be stored in clear.
        ensure!(
            meant != WEBHOOK_SETTING,
            "there is no setting {key}; the nearest is {meant}"
        );
        eprint_line(&format!(
            "note: riftmesh does not read {key}; did you mean {meant}?"
        ));
    }
    let write = SettingWrite {
        key,
        value,
        expected,
        author: write.by.clone(),
        guard,
    };
    order(ask, Order::WriteSetting(write), outcome_text)
}

/// Far more than any address.
const FILE_BYTES_MAX: u64 = 16 << 10;
/// Longer than a voter waits for the webhook, so that its explanation arrives.
const TEST_DEADLINE: Duration = Duration::from_secs(30);

/// Reads the address from `@FILE` or `@-`. The address itself is refused, because other users can see command lines.
fn read_webhook(source: &SecretOrFile) -> anyhow::Result<String> {
    let path = match source {
        SecretOrFile::File(path) if !path.to_string_lossy().contains("://") => path,
        _ => bail!(
            "the address is a secret, and other users can see command lines: give it as @FILE, or as @- on stdin"
        ),
    };
    let address = read_text(path, FILE_BYTES_MAX)?;
    ensure!(
        !address.trim().is_empty(),
        "@{} is empty; it should hold the webhook's address",
        path.display()
    );
    Ok(address)
}

/// Has a voter encrypt the address of the webhook before it is stored.
fn seal(address: String, ask: &AskArgs) -> Result<String, AskError> {
    let request = SealRequest { address };
    let answer: SealAnswer = ask.client().post("/v1/webhook/seal", &request)?.answer;
    Ok(answer.sealed)
}

fn test_webhook(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = ask
        .client()
        .post_within::<String>("/v1/webhook/test", &(), TEST_DEADLINE)?;
    print_done(ask, &envelope, &envelope.answer)
}
