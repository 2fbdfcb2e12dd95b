//! `model`: inspects and changes the model registry.

mod files;

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use riftmesh_api::answers::{ModelAnswer, ModelEnteredAnswer};
use riftmesh_api::model_bundle::pack;
use riftmesh_api::orders::Order;
use riftmesh_base::{BlobHash, ConfigurationName};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_learning::net::checkpoint::read_manifest_bytes;
use riftmesh_statemachine::models::ModelState;

use crate::cli::Exit;
use crate::cli::common::members::fetch_members;
use crate::cli::common::model_files::ModelFiles;
use crate::cli::common::order::{OrderArgs, order, outcome_text};
use crate::cli::common::query::{
    AskArgs, ask_and_list, ask_and_print, percent_encode, print_done, print_envelope,
};
use crate::cli::common::values::parse_configuration;
use crate::output::{Table, eprint_line, format_date, joined, print_text, score_text, shown_or};

#[derive(Debug, Subcommand)]
pub enum ModelCommand {
    /// List models, newest first
    #[command(after_help = "\
Examples:
  riftmesh model list
  riftmesh model list --configuration hex8_2p --json
Exit codes: 0 listed, 3 no node answered")]
    List {
        /// List only the models of this configuration, such as `hex8_2p`
        #[arg(long, value_parser = parse_configuration)]
        configuration: Option<ConfigurationName>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Show the details of one model
    #[command(after_help = "\
Examples:
  riftmesh model show 7
  riftmesh model show champion:hex8_2p --json
Exit codes: 0 shown, 1 there is no such model, 3 no node answered")]
    Show(NamedModel),
    /// List a model and the ancestors it was trained from
    #[command(after_help = "\
Example:
  riftmesh model lineage 7
Exit codes: 0 shown, 1 there is no such model, 3 no node answered")]
    Lineage(NamedModel),
    /// Upload a network trained outside the cluster; it becomes a candidate and is evaluated in matches
    #[command(after_help = "\
Examples:
  riftmesh model import runs/net
  riftmesh model import manifest.json --weights net.safetensors
The cluster must be training the network's configuration. If its shape fits, training continues from it.
If a training is under way, or the network names a parent that the cluster does not know, it must first win its match.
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
    /// Download a model in the format that `train` writes, or as ONNX
    #[command(after_help = "\
Examples:
  riftmesh model export champion --out runs/champion
  riftmesh match hex8_2p runs/champion@64 heuristic
  riftmesh model export champion --format onnx
  riftmesh model export ./runs/net --format onnx --out net.onnx
The optimiser state is not exported.
Exit codes: 0 written, 1 there is no such model, or the output exists, 3 no node answered")]
    Export(files::ExportArgs),
    /// Apply the promotion rule to a candidate now; it becomes champion only if it passes
    #[command(after_help = DECIDE_EXAMPLES)]
    Promote {
        /// Hash prefix, model number, `champion` or `latest`; `champion:hex8_2p` names the configuration
        model: String,
        #[command(flatten)]
        ask: OrderArgs,
    },
    /// Reject a candidate regardless of its match results
    #[command(after_help = DECIDE_EXAMPLES)]
    Reject {
        /// Hash prefix, model number, `champion` or `latest`; `champion:hex8_2p` names the configuration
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
        /// Hash prefix or number of the former champion; `5:hex8_2p` names the configuration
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
    Inspect(files::InspectArgs),
}

#[derive(Debug, Args)]
pub struct NamedModel {
    /// Hash prefix, model number, `champion` or `latest`; `champion:hex8_2p` names the configuration
    model: String,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(command: &ModelCommand) -> anyhow::Result<Exit> {
    match command {
        ModelCommand::List { configuration, ask } => list(configuration.as_ref(), ask),
        ModelCommand::Show(args) => ask_and_print(&args.ask, &model_path(&args.model), |model| {
            print_model(model, &args.ask)
        }),
        ModelCommand::Lineage(NamedModel { model, ask }) => {
            ask_and_list(ask, &(model_path(model) + "/lineage"), print_models)
        }
        ModelCommand::Import { path, weights, ask } => import(ask, path, weights.as_deref()),
        ModelCommand::Export(args) => files::export(args),
        ModelCommand::Promote { model, ask } => {
            decide(ask, model, |model, expected| Order::JudgeModel {
                configuration: model.configuration,
                model: model.entry.record.hash,
                expected,
            })
        }
        ModelCommand::Reject { model, reason, ask } => {
            decide(ask, model, |model, _| Order::RejectModel {
                configuration: model.configuration,
                model: model.entry.record.hash,
                reason: reason.clone(),
            })
        }
        ModelCommand::Inspect(args) => files::inspect(args),
        ModelCommand::Rollback { model, reason, ask } => {
            decide(ask, model, |model, expected| Order::RollBackModel {
                configuration: model.configuration,
                model: model.entry.record.hash,
                expected,
                reason: reason.clone(),
            })
        }
    }
}

/// Returns the route of the model that the command line names.
pub(super) fn model_path(wanted: &str) -> String {
    format!("/v1/models/{}", percent_encode(wanted))
}

/// Validates the model locally, so that errors are reported early, then uploads it.
fn import(ask: &AskArgs, path: &Path, weights: Option<&Path>) -> anyhow::Result<Exit> {
    let files = ModelFiles::find(path, weights)?;
    files.read()?;
    let weights = std::fs::read(&files.weights)
        .with_context(|| format!("cannot read {}", files.weights.display()))?;
    let parcel = pack(&read_manifest_bytes(&files.manifest)?, &weights);
    let envelope = ask.client().upload("/v1/models", &parcel)?;
    let entered: &ModelEnteredAnswer = &envelope.answer;
    let (model, configuration) = (entered.model.short(), &entered.configuration);
    let line = if entered.is_new {
        format!(
            "{model} is a candidate for {configuration}: matches decide. `riftmesh model show {model}` shows its results"
        )
    } else {
        format!("the cluster knows {model} already: `riftmesh model show {model}`")
    };
    print_done(ask, &envelope, &line)
}

const DECIDE_EXAMPLES: &str = "\
Examples:
  riftmesh model promote 7
  riftmesh model reject 1aaf6028 --reason 'trained on damaged games'
  riftmesh model rollback 5 --reason 'loses to the heuristic player'
Exit codes: 0 done, 1 refused: the match results are insufficient, or the champion has changed, 3 no node answered, 4 outcome unknown";

/// Looks up the model and its configuration's champion, then sends the order built by `make`. The order names both by
/// hash, so the cluster refuses it if the champion has changed meanwhile.
fn decide(
    ask: &OrderArgs,
    wanted: &str,
    make: impl FnOnce(ModelAnswer, Option<BlobHash>) -> Order,
) -> anyhow::Result<Exit> {
    let is_alias = matches!(wanted.split(':').next(), Some("champion" | "latest"));
    ensure!(
        ask.repeat.is_none() || !is_alias,
        "`{wanted}` may be another model by now: with --repeat, name it by its hash"
    );
    let client = ask.ask.client();
    let model: ModelAnswer = client.get(&model_path(wanted))?.answer;
    let models: Vec<ModelAnswer> = client.get("/v1/models")?.answer;
    let is_champion = |it: &&ModelAnswer| it.configuration == model.configuration && it.champion;
    let champion = models.iter().find(is_champion);
    let expected = champion.map(|champion| champion.entry.record.hash);
    let hash = model.entry.record.hash.short();
    let exit = order(ask, make(model, expected), outcome_text)?;
    if exit == Exit::NotKnown && is_alias {
        eprint_line(&format!(
            "`{wanted}` was {hash}: use that hash with --repeat"
        ));
    }
    Ok(exit)
}

fn print_model(model: &ModelAnswer, ask: &AskArgs) {
    let entry = &model.entry;
    let (word, reason) = state(model);
    let opponent = match (model.opponent_number, entry.evidence.opponent) {
        (Some(number), _) => format!("#{number}"),
        (None, Some(hash)) => hash.to_string(),
        (None, None) => "the untrained network".to_owned(),
    };
    let (record, evidence) = (&entry.record, &entry.evidence);
    let comma = if reason.is_empty() { "" } else { ", " };
    let (number, hash, configuration) = (entry.number, record.hash, &model.configuration);
    print_text(format!("#{number} {hash} of {configuration}: {word}{comma}{reason}").trim_end());
    let say = |name: &str, value: &str| print_text(&format!("  {name:<10}{value}"));
    let shape = format!("{}, {} bytes", record.shape, record.bytes);
    say("shape", &shape);
    say("parent", &shown_or(record.parent, "none"));
    let date = |date: &Option<String>, at| format_date(date.as_deref(), at);
    say("entered", &date(&model.registered_date, entry.registered));
    say("changed", &date(&model.changed_date, entry.changed));
    let (steps, rows) = (record.steps, record.rows);
    let trained = format!("{steps} steps, {rows} training rows available");
    say("trained", &trained);
    let score = MatchScore::new(evidence.wins, evidence.losses, &evidence.openings.0);
    if score.games() > 0 {
        let score = score_text(&score, 0.5);
        say("evidence", &format!("against {opponent}: {score}"));
    }
    say("manifest", &record.manifest.to_string());
    let members = fetch_members(ask).map_or_default(|members| members.answer);
    let holders = entry.holders.iter().map(|node| {
        let member = members.iter().find(|member| member.node == *node);
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    });
    say("holders", &joined(holders, ", "));
}

fn list(configuration: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut models = ask.client().get::<Vec<ModelAnswer>>("/v1/models")?;
    models
        .answer
        .retain(|model| configuration.is_none_or(|name| *name == model.configuration));
    print_envelope(ask, &models, |models| print_models(models))
}

fn print_models(models: &[ModelAnswer]) {
    let evidence =
        |it: &ModelAnswer| format!("{}-{}", it.entry.evidence.wins, it.entry.evidence.losses);
    Table::of(models)
        .whole("MODEL", |it| it.entry.record.hash.short())
        .whole("NUMBER", |it| format!("#{}", it.entry.number))
        .whole("CONFIGURATION", |it| &it.configuration)
        .whole("STATE", |it| state(it).0)
        .spare("ROWS", 3, |it| it.entry.record.rows)
        .wide("STEPS", |it| it.entry.record.steps)
        .spare("EVIDENCE", 1, evidence)
        .wide("HOLDERS", |it| it.entry.holders.len())
        .spare("REGISTERED", 2, |it| {
            format_date(it.registered_date.as_deref(), it.entry.registered)
        })
        .cut("REASON", |it| state(it).1)
        .print();
}

fn state(model: &ModelAnswer) -> (&'static str, &str) {
    match &model.entry.state {
        ModelState::Candidate => ("candidate", ""),
        ModelState::Promoted => ("champion", ""),
        ModelState::Rejected { reason } if model.skipped => ("skipped", reason),
        ModelState::Rejected { reason } => ("rejected", reason),
        ModelState::Superseded => ("superseded", ""),
        ModelState::RolledBack { reason } => ("rolled back", reason),
    }
}
