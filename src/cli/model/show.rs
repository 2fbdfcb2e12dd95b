//! `model show`, `model list` and `model lineage`: print the models in the registry.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_base::ConfigurationName;
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::models::ModelState;

use super::model_path;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_print, print_envelope};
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
    let parent = shown_or(entry.record.parent, "none");
    print_text(
        format!(
            "#{} {} of {}: {word}{}{reason}",
            entry.number,
            entry.record.hash,
            model.configuration,
            if reason.is_empty() { "" } else { ", " }
        )
        .trim_end(),
    );
    print_text(&format!(
        "  shape     {}, {} bytes",
        entry.record.shape, entry.record.bytes
    ));
    print_text(&format!("  parent    {parent}"));
    let registered = format_date(model.registered_date.as_deref(), entry.registered);
    print_text(&format!("  entered   {registered}"));
    let changed = format_date(model.changed_date.as_deref(), entry.changed);
    print_text(&format!("  changed   {changed}"));
    print_text(&format!(
        "  trained   {} steps, {} training rows available",
        entry.record.steps, entry.record.rows
    ));
    let evidence = &entry.evidence;
    let score = MatchScore::new(evidence.wins, evidence.losses, &evidence.openings.0);
    if score.games() > 0 {
        let score = score_text(&score, 0.5);
        print_text(&format!("  evidence  against {opponent}: {score}"));
    }
    print_text(&format!("  manifest  {}", entry.record.manifest));
    print_text(&format!("  holders   {}", joined(&entry.holders, ", ")));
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
    ask_and_print(ask, &path, |models: &Vec<_>| print_models(models))
}
