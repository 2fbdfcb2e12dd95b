//! `silence`: keeps known problems from degrading the cluster and from being sent, for a while.

use std::time::Duration;

use clap::{Args, Subcommand};
use riftmesh_api::answers::StatusAnswer;
use riftmesh_api::orders::Order;
use riftmesh_api::problem::{ProblemKind, Silence};
use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;

use crate::cli::Exit;
use crate::cli::common::order::{OrderArgs, order};
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::Table;

const REASON_BYTES_MAX: usize = 500;

#[derive(Debug, Subcommand)]
pub enum SilenceCommand {
    /// Silence a problem, whether or not it has begun
    #[command(after_help = "\
Examples:
  riftmesh silence add voter-down v3 --for 2h --reason 'new disk' --by ana
  riftmesh silence add no-workers --for 48h --reason 'no rentals this weekend'
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown")]
    Add {
        /// Length of the silence, such as `2h`
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
        length: Duration,
        /// Reason, which `status` shows
        #[arg(long, value_parser = parse_reason)]
        reason: String,
        #[command(flatten)]
        target: SilenceTarget,
    },
    /// End a silence early
    #[command(after_help = "\
Examples:
  riftmesh silence remove voter-down v3
Exit codes: 0 done, 1 no such silence, 3 no node answered, 4 outcome unknown")]
    Remove(SilenceTarget),
    /// List the silences that have not ended
    #[command(after_help = "\
Examples:
  riftmesh silence list
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
}

#[derive(Debug, Args)]
pub struct SilenceTarget {
    /// Code of the problem as `status` shows it, such as `disk-full`
    code: ProblemKind,
    /// Subject that follows the code there, such as a node's name. Default: all
    subject: Option<String>,
    /// Author to record
    #[arg(long, default_value = "operator")]
    by: String,
    #[command(flatten)]
    order: OrderArgs,
}

impl SilenceTarget {
    fn write(&self, value: Option<String>, outcome: &str) -> anyhow::Result<Exit> {
        let key = Silence::key(self.code, self.subject.as_deref());
        let write = Order::write_setting(&key, value, &self.by);
        let of = (self.subject.as_ref()).map_or_default(|subject| format!(" of {subject}"));
        let done = format!("{}{of} is {outcome}", self.code);
        order(&self.order, write, |_| done)
    }
}

fn parse_reason(text: &str) -> Result<String, String> {
    match text.trim().len() {
        1..=REASON_BYTES_MAX => Ok(text.trim().to_owned()),
        _ => Err(format!("expected 1 to {REASON_BYTES_MAX} bytes of text")),
    }
}

pub fn run(command: SilenceCommand) -> anyhow::Result<Exit> {
    match command {
        SilenceCommand::Add {
            length,
            reason,
            target,
        } => {
            let length = Millis::from(length);
            let silence = Silence {
                code: target.code,
                subject: target.subject.clone(),
                reason,
                for_ms: length.0,
            };
            let value = serde_json::to_string(&silence)?;
            target.write(Some(value), &format!("silenced for {length}"))
        }
        SilenceCommand::Remove(target) => target.write(None, "no longer silenced"),
        SilenceCommand::List(ask) => list(&ask),
    }
}

fn list(ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut envelope = ask.client().get::<StatusAnswer>("/v1/status")?;
    let silences = std::mem::take(&mut envelope.answer.silences);
    print_envelope(ask, &envelope.with(silences), |silences| {
        Table::of(silences)
            .whole("CODE", |it| it.silence.code)
            .whole("SUBJECT", |it| {
                it.silence.subject.as_deref().unwrap_or("(all)")
            })
            .whole("ENDS IN", |it| Millis(it.left_ms))
            .spare("BY", 1, |it| &it.by)
            .cut("REASON", |it| &it.silence.reason)
            .print();
    })
}
