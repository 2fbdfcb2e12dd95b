//! Sends an operator's order and prints the outcome.

use anyhow::ensure;
use chrono::{SecondsFormat, Utc};
use clap::Args;
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_api::orders::{Order, OrderAnswer, OrderId};
use riftmesh_base::TraceId;
use serde_json::json;

use super::query::{AskArgs, print_done};
use crate::cli::Exit;
use crate::output::{eprint_line, json};

#[derive(Debug, Clone, Args)]
pub struct OrderArgs {
    /// Retry a command whose outcome was unknown, using the id it printed. The change is applied only once and its
    /// result is shown
    #[arg(long, value_name = "ID")]
    pub repeat: Option<OrderId>,
    #[command(flatten)]
    pub ask: AskArgs,
}

impl OrderArgs {
    /// Checks that `--repeat` is only used with a single order, because its id identifies one order.
    pub fn check_repeat(&self, orders: usize) -> anyhow::Result<()> {
        ensure!(
            self.repeat.is_none() || orders == 1,
            "--repeat goes with one order, and these are {orders}: repeat only the one that got no response"
        );
        Ok(())
    }
}

/// Sends `order` and prints the response as formatted by `words`.
///
/// A node that times out may still have applied the order, so the retry at the next node uses the same id and the
/// cluster deduplicates it. `--repeat` relies on the same mechanism.
pub fn order(
    args: &OrderArgs,
    order: Order,
    words: impl FnOnce(&OrderAnswer) -> String,
) -> anyhow::Result<Exit> {
    let client = args.ask.client();
    let id = args.repeat.unwrap_or_else(|| client.new_id(&order));
    ensure!(
        id.is_of(&order),
        "--repeat {id} belongs to another order; type the command as it was, or leave --repeat out for a new order"
    );
    log_order(client.trace());
    report_outcome(&args.ask, id, client.order(id, &order), words)
}

/// Prints the response to the order `id` as formatted by `words`, or its error, and returns the exit code.
pub fn report_outcome(
    ask: &AskArgs,
    id: OrderId,
    outcome: Result<Envelope<OrderAnswer>, AskError>,
    words: impl FnOnce(&OrderAnswer) -> String,
) -> anyhow::Result<Exit> {
    match outcome {
        Ok(envelope) => print_done(ask, &envelope, &words(&envelope.answer)),
        Err(CallFailure::Unknown(why)) => {
            if ask.json {
                json(&json!({"outcome": "unknown", "repeat": id.to_string(), "why": why}))?;
            }
            eprint_line(&format!(
                "error: it is not known whether this was done: {why}\n\
                 It may have been applied, or may still be. To find out, type the same command with\n  \
                 --repeat {id}\n\
                 appended: the change is applied only once, and its result is shown."
            ));
            Ok(Exit::NotKnown)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Sends `order` under a new id, for commands that detect their own progress when rerun and so need no `--repeat`.
pub fn send_order(ask: &AskArgs, order: Order) -> Result<Envelope<OrderAnswer>, AskError> {
    order_client(ask).new_order(&order)
}

/// Returns a client for orders that are about to be sent, and logs their trace.
pub fn order_client(ask: &AskArgs) -> ApiClient {
    let client = ask.client();
    log_order(client.trace());
    client
}

pub fn outcome_text(answer: &OrderAnswer) -> String {
    answer.said.clone()
}

/// Prints a failed request's error with advice, and returns the matching exit code.
pub fn report_failure(error: &AskError) -> Exit {
    eprint_line(&format!("error: {error}"));
    let (advice, exit) = match error {
        CallFailure::Refused(_) => return Exit::Failed,
        CallFailure::Unavailable(_) => ("`--addr host:port` asks another node", Exit::Unreachable),
        CallFailure::Unknown(_) => (
            "it may have been done, or may still be: check before you run the command again",
            Exit::NotKnown,
        ),
        CallFailure::Forgotten(_) => (
            "check whether it was done; if not, run the command again without --repeat",
            Exit::NotKnown,
        ),
    };
    eprint_line(advice);
    exit
}

/// Logs an order in the form of a node's JSON log, if that format is set. No logger is installed for this, because it
/// would also let the HTTP library log requests with their keys.
fn log_order(trace: TraceId) {
    if std::env::var_os("RIFTMESH_LOG_FORMAT").is_some_and(|format| format == "json") {
        let line = json!({
            "timestamp": Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true),
            "level": "INFO",
            "fields": {"message": "sending an order"},
            "target": module_path!(),
            "span": {"name": "request", "trace": trace},
        });
        eprint_line(&line.to_string());
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use riftmesh_base::JobId;

    use super::*;
    use crate::cli::common::fake_node::fake_node as node;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        order: OrderArgs,
    }

    fn give(options: &[&str], given: Order) -> anyhow::Result<Exit> {
        let words = ["cancel"].iter().chain(options);
        let line = Line::try_parse_from(words)?;
        order(&line.order, given, outcome_text)
    }

    /// An unknown outcome has its own exit code, so that a script does not mistake it for "unreachable" and submit a
    /// job twice.
    #[test]
    fn unknown_outcome_has_its_own_exit_code() {
        let cancel = Order::CancelJob(JobId::default());
        let silent = node(Some("504 Gateway Timeout"));
        let exit = give(&["--addr", &silent, "--json"], cancel.clone());
        assert_eq!(exit.unwrap(), Exit::NotKnown);
        let forgotten = node(Some("410 Gone"));
        let exit = give(&["--addr", &forgotten], cancel.clone());
        assert_eq!(exit.unwrap(), Exit::NotKnown);
        let away = node(Some("503 Service Unavailable"));
        let exit = give(&["--addr", &away], cancel.clone());
        assert_eq!(exit.unwrap(), Exit::Unreachable);
        let other = OrderId::new(1, &Order::RaiseLevel).to_string();
        let refused = give(&["--addr", &silent, "--repeat", &other], cancel).unwrap_err();
        assert!(refused.to_string().contains("another order"), "{refused}");
    }
}
