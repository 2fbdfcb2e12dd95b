//! `model`: inspects and changes the model registry.

mod export;
mod import;
mod inspect;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::ensure;
use clap::Subcommand;
use riftmesh_api::answers::ModelAnswer;
use riftmesh_api::client::{AskError, Asker};
use riftmesh_api::orders::Order;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::models::ModelState;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::order::{OrderArgs, order, outcome_text, report_failure};
use crate::cli::common::query::{AskArgs, ask_and_print, percent_encode};
use crate::output::{eprint_line, print_line, table};

/// The `model` family.
#[derive(Debug, Subcommand)]
pub enum ModelCommand {
    /// List models, newest first
    #[command(after_help = "\
Examples:
  riftmesh model list
  riftmesh model list --json
Exit codes: 0 listed, 3 no node answered")]
    List {
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Show the details of one model
    #[command(after_help = "\
Examples:
  riftmesh model show 7
  riftmesh model show champion --json
Exit codes: 0 shown, 1 there is no such model, 3 no node answered")]
    Show {
        /// Hash prefix, model number, `champion` or `latest`
        model: String,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// List a model and the ancestors it was trained from
    #[command(after_help = "\
Example:
  riftmesh model lineage 7
Exit codes: 0 shown, 1 there is no such model, 3 no node answered")]
    Lineage {
        /// Hash prefix, model number, `champion` or `latest`
        model: String,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Upload a network trained outside the cluster; it becomes a candidate and is evaluated in matches
    #[command(after_help = "\
Examples:
  riftmesh model import runs/net
  riftmesh model import manifest.json --weights net.safetensors
The cluster must be training the network's configuration. Training continues from the network if its shape matches.
Exit codes: 0 imported or already present, 1 something is wrong with the files, 3 no node answered, 4 outcome unknown")]
    Import {
        /// The network's folder or manifest
        path: PathBuf,
        /// Weights file [default: next to the manifest]
        #[arg(long, value_name = "FILE")]
        weights: Option<PathBuf>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Download a model in the format that `train` writes
    #[command(after_help = "\
Examples:
  riftmesh model export champion --out runs/champion
  riftmesh match hex8_2p runs/champion@64 heuristic
The optimiser state is not exported.
Exit codes: 0 written, 1 there is no such model, or the folder has one, 3 no node answered")]
    Export {
        /// Hash prefix, model number, `champion` or `latest`
        model: String,
        /// Folder for `weights` and `manifest`; an existing network is not overwritten
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Apply the promotion rule to a candidate now; it becomes champion only if it passes
    #[command(after_help = DECIDE_EXAMPLES)]
    Promote {
        /// Hash prefix, model number, `champion` or `latest`
        model: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Reject a candidate regardless of its match results
    #[command(after_help = DECIDE_EXAMPLES)]
    Reject {
        /// Hash prefix, model number, `champion` or `latest`
        model: String,
        /// Reason to record
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Reinstate a former champion
    #[command(after_help = DECIDE_EXAMPLES)]
    Rollback {
        /// Hash prefix or number of the former champion
        model: String,
        /// Reason to record
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Describe a model's files, without a cluster
    #[command(after_help = "\
Examples:
  riftmesh model inspect runs/net
  riftmesh model inspect runs/net --json
Exit codes: 0 all is well, 1 something is wrong with the files")]
    Inspect {
        /// The model's folder or manifest
        path: PathBuf,
        /// Weights file [default: next to the manifest]
        #[arg(long, value_name = "FILE")]
        weights: Option<PathBuf>,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
}

const DECIDE_EXAMPLES: &str = "\
Examples:
  riftmesh model promote 7
  riftmesh model reject 1aaf6028 --reason 'trained on damaged games'
  riftmesh model rollback 5 --reason 'loses to the heuristic player'
Exit codes: 0 done, 1 refused: the match results are insufficient, or the champion has changed, 3 no node answered, 4 outcome unknown";

/// Runs a `model` command.
pub fn run(command: &ModelCommand) -> anyhow::Result<Exit> {
    match command {
        ModelCommand::List { ask } => run_list(ask),
        ModelCommand::Show { model, ask } => run_show(model, ask),
        ModelCommand::Lineage { model, ask } => run_lineage(model, ask),
        ModelCommand::Import { path, weights, ask } => import::run(ask, path, weights.as_deref()),
        ModelCommand::Export { model, out, ask } => export::run(ask, model, out),
        ModelCommand::Promote { model, ask } => run_promote(model, ask),
        ModelCommand::Reject { model, reason, ask } => run_reject(model, reason, ask),
        ModelCommand::Inspect {
            path,
            weights,
            json,
        } => inspect::run(path, weights.as_deref(), *json),
        ModelCommand::Rollback { model, reason, ask } => run_rollback(model, reason, ask),
    }
}

/// Runs `model list`.
fn run_list(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/models",
        |models: &Vec<ModelAnswer>| print_models(models),
        |_| Exit::Ok,
    )
}

/// Runs `model show`.
fn run_show(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    match model_path(&Asker::new(&ask.addr), model) {
        Ok(place) => ask_and_print(ask, &place, print_model, |_| Exit::Ok),
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Runs `model lineage`.
fn run_lineage(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    match model_path(&Asker::new(&ask.addr), model) {
        Ok(place) => ask_and_print(
            ask,
            &format!("{place}/lineage"),
            |models: &Vec<ModelAnswer>| print_models(models),
            |_| Exit::Ok,
        ),
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Runs `model promote`.
fn run_promote(model: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, expected| Order::JudgeModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        expected,
    })
}

/// Runs `model reject`.
fn run_reject(model: &str, reason: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, _| Order::RejectModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        reason: reason.to_owned(),
    })
}

/// Runs `model rollback`.
fn run_rollback(model: &str, reason: &str, ask: &OrderArgs) -> anyhow::Result<Exit> {
    decide(ask, model, |model, expected| Order::RollBackModel {
        configuration: model.configuration.clone(),
        model: model.entry.record.hash,
        expected,
        reason: reason.to_owned(),
    })
}

/// Returns the API path of the model `wanted`. Nodes accept numbers and hashes; the aliases `champion` and `latest` are
/// resolved here.
///
/// # Errors
/// Fails if the request fails, or an alias does not match exactly one model.
pub(super) fn model_path(asker: &Asker, wanted: &str) -> Result<String, AskError> {
    let known = match wanted {
        "champion" | "latest" => {
            let models = asker.get::<Vec<ModelAnswer>>("/v1/models")?.answer;
            resolve_alias(&models, wanted).map_err(AskError::Refused)?
        }
        _ => percent_encode(wanted),
    };
    Ok(format!("/v1/models/{known}"))
}

/// Resolves `champion` or `latest` to a hash. Each configuration has its own, so the alias may be ambiguous.
fn resolve_alias(models: &[ModelAnswer], wanted: &str) -> Result<String, String> {
    let mut found = BTreeMap::new();
    // Each configuration's models are listed newest first.
    for model in models {
        if wanted == "latest" || model.champion {
            let hash = model.entry.record.hash;
            found.entry(&model.configuration).or_insert(hash);
        }
    }
    let mut hashes = found.values();
    match (hashes.next(), hashes.next()) {
        (None, _) => Err(format!(
            "no model is the {wanted} yet; `model list` has all"
        )),
        (Some(hash), None) => Ok(hash.to_string()),
        (Some(_), Some(_)) => {
            let each = found
                .iter()
                .map(|(of, hash)| format!("{} of {of}", hash.short()));
            let each: Vec<_> = each.collect();
            Err(format!(
                "more than one model is the {wanted}, name it by its hash: {}",
                each.join(", ")
            ))
        }
    }
}

/// Looks up the model and its configuration's champion, then sends the order built by `make`. The order names both by
/// hash, so the cluster refuses it if the champion has changed meanwhile.
fn decide(
    ask: &OrderArgs,
    wanted: &str,
    make: impl FnOnce(&ModelAnswer, Option<BlobHash>) -> Order,
) -> anyhow::Result<Exit> {
    let is_alias = ["champion", "latest"].contains(&wanted);
    ensure!(
        ask.repeat.is_none() || !is_alias,
        "`{wanted}` may be another model by now: with --repeat, name it by its hash"
    );
    let asker = Asker::new(&ask.ask.addr);
    let found = model_path(&asker, wanted)
        .and_then(|place| asker.get::<ModelAnswer>(&place))
        .and_then(|model| Ok((model, asker.get::<Vec<ModelAnswer>>("/v1/models")?)));
    let (model, models) = match found {
        Ok((model, models)) => (model.answer, models.answer),
        Err(error) => return Ok(report_failure(&error)),
    };
    let mut champions = models
        .iter()
        .filter(|other| other.configuration == model.configuration && other.champion);
    let expected = champions.next().map(|champion| champion.entry.record.hash);
    let exit = order(ask, make(&model, expected), outcome_text)?;
    if exit == Exit::NotKnown && is_alias {
        eprint_line(&format!(
            "`{wanted}` was {}: use that hash with --repeat",
            model.entry.record.hash.short()
        ));
    }
    Ok(exit)
}

/// Returns a state's display name and reason.
fn state(state: &ModelState) -> (&'static str, &str) {
    match state {
        ModelState::Candidate => ("candidate", ""),
        ModelState::Promoted => ("champion", ""),
        ModelState::Rejected { reason } => ("rejected", reason),
        ModelState::Superseded => ("superseded", ""),
        ModelState::RolledBack { reason } => ("rolled back", reason),
    }
}

fn print_models(models: &[ModelAnswer]) {
    table(
        &[
            "MODEL",
            "NUMBER",
            "CONFIGURATION",
            "STATE",
            "ROWS",
            "STEPS",
            "EVIDENCE",
            "HOLDERS",
            "REGISTERED",
            "REASON",
        ],
        models.iter().map(|model| {
            let entry = &model.entry;
            let (word, reason) = state(&entry.state);
            vec![
                entry.record.hash.short(),
                format!("#{}", entry.number),
                model.configuration.to_string(),
                word.to_owned(),
                entry.record.rows.to_string(),
                entry.record.steps.to_string(),
                format!("{}-{}", entry.evidence.wins, entry.evidence.losses),
                entry.holders.len().to_string(),
                format_date(model.registered_date.as_deref(), entry.registered),
                reason.to_owned(),
            ]
        }),
    );
}

fn print_model(model: &ModelAnswer) {
    let entry = &model.entry;
    let (word, reason) = state(&entry.state);
    let opponent = entry.evidence.opponent.map_or_else(
        || "the untrained network".to_owned(),
        |hash| hash.to_string(),
    );
    let parent = entry
        .record
        .parent
        .map_or_else(|| "none".to_owned(), |hash| hash.to_string());
    print_line(
        format!(
            "#{} {} of {}: {word} {reason}",
            entry.number, entry.record.hash, model.configuration
        )
        .trim_end(),
    );
    print_line(&format!(
        "  shape     {}, {} bytes",
        entry.record.shape, entry.record.bytes
    ));
    print_line(&format!("  parent    {parent}"));
    let registered = format_date(model.registered_date.as_deref(), entry.registered);
    print_line(&format!("  entered   {registered}"));
    let changed = format_date(model.changed_date.as_deref(), entry.changed);
    print_line(&format!("  changed   {changed}"));
    print_line(&format!(
        "  trained   {} steps, {} rows in the ledger",
        entry.record.steps, entry.record.rows
    ));
    print_line(&format!(
        "  evidence  {} won, {} lost against {opponent}",
        entry.evidence.wins, entry.evidence.losses
    ));
    print_line(&format!("  manifest  {}", entry.record.manifest));
    print_line(&format!(
        "  holders   {}",
        entry
            .holders
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    ));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn model(configuration: &str, digit: &str, champion: bool) -> ModelAnswer {
        let hash = digit.repeat(64);
        let answer = json!({
            "configuration": configuration, "champion": champion, "rating_milli_elo": null,
            "entry": {
                "record": {
                    "hash": hash, "bytes": 1, "manifest": hash, "parent": null, "shape": "tiny", "rows": 1, "steps": 1,
                    "holder": "0000000000000001",
                },
                "number": 1, "state": "candidate", "verdict": "", "holders": [], "registered": 0, "changed": 0,
                "evidence": serde_json::to_value(riftmesh_statemachine::models::Evidence::default()).unwrap(),
            },
        });
        serde_json::from_value(answer).unwrap()
    }

    /// With two configurations, `champion` is ambiguous and is refused.
    #[test]
    fn alias_must_match_exactly_one_model() {
        let (newer, older) = (model("hex8_2p", "b", false), model("hex8_2p", "a", true));
        let mut models = vec![newer, older];
        assert_eq!(resolve_alias(&models, "latest"), Ok("b".repeat(64)));
        assert_eq!(resolve_alias(&models, "champion"), Ok("a".repeat(64)));
        models.push(model("square8_2p", "c", true));
        let several = resolve_alias(&models, "champion").unwrap_err();
        assert!(
            several.ends_with("aaaaaaaa of hex8_2p, cccccccc of square8_2p"),
            "{several}"
        );
        assert!(resolve_alias(&[], "latest").is_err());
    }
}
