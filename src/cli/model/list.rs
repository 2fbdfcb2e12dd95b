//! `model list`: lists the models in the registry.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_base::ConfigurationName;
use riftmesh_statemachine::models::ModelState;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::Table;

pub fn run(configuration: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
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

/// Returns a state's display name and reason.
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
