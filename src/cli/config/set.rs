//! `config set`, `unset` and `test-webhook`. A voter encrypts the address of the webhook before it is stored.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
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

pub const SET_EXAMPLES: &str = "\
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

pub fn run(key: String, value: Option<OsString>, write: &WriteArgs) -> anyhow::Result<Exit> {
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

fn seal(address: String, ask: &AskArgs) -> Result<String, AskError> {
    let request = SealRequest { address };
    let answer: SealAnswer = ask.client().post("/v1/webhook/seal", &request)?.answer;
    Ok(answer.sealed)
}

pub fn test_webhook(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = ask
        .client()
        .post_within::<String>("/v1/webhook/test", &(), TEST_DEADLINE)?;
    print_done(ask, &envelope, &envelope.answer)
}
