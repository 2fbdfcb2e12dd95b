//! `model show`, `model list` and `model lineage`: print the models in the registry.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_base::ConfigurationName;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::models::ModelState;

use super::model_path;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_list, ask_and_print, print_envelope};
use crate::output::{Table, joined, print_text, score_text, shown_or};

pub fn run(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(ask, &model_path(model), print_model)
}

fn print_model(model: &ModelAnswer) {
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
    say("holders", &joined(&entry.holders, ", "));
}

pub fn list(configuration: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut models = ask.client().get::<Vec<ModelAnswer>>("/v1/models")?;
    models
        .answer
        .retain(|model| configuration.is_none_or(|name| *name == model.configuration));
    print_envelope(ask, &models, |models| print_models(models))
}

pub fn print_models(models: &[ModelAnswer]) {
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

pub fn state(model: &ModelAnswer) -> (&'static str, &str) {
    match &model.entry.state {
        ModelState::Candidate => ("candidate", ""),
        ModelState::Promoted => ("champion", ""),
        ModelState::Rejected { reason } if model.skipped => ("skipped", reason),
        ModelState::Rejected { reason } => ("rejected", reason),
        ModelState::Superseded => ("superseded", ""),
        ModelState::RolledBack { reason } => ("rolled back", reason),
    }
}

pub fn lineage(model: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    let path = format!("{}/lineage", model_path(model));
    ask_and_list(ask, &path, print_models)
}
