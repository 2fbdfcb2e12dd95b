//! `model list`: lists the models in the registry.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_base::ConfigurationName;
use riftmesh_statemachine::models::ModelState;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Cut, Spare, Whole, Wide};
use crate::output::{print_answer, print_freshness, table};

pub fn run(configuration: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut models = ask.client().get::<Vec<ModelAnswer>>("/v1/models")?;
    models
        .answer
        .retain(|model| configuration.is_none_or(|name| *name == model.configuration));
    print_answer(ask.json, &models, || {
        print_models(&models.answer);
        print_freshness(&models);
    })?;
    Ok(Exit::Ok)
}

pub fn print_models(models: &[ModelAnswer]) {
    table(
        &[
            Whole("MODEL"),
            Whole("NUMBER"),
            Whole("CONFIGURATION"),
            Whole("STATE"),
            Spare("ROWS", 3),
            Wide("STEPS"),
            Spare("EVIDENCE", 1),
            Wide("HOLDERS"),
            Spare("REGISTERED", 2),
            Cut("REASON"),
        ],
        models.iter().map(|model| {
            let entry = &model.entry;
            let (word, reason) = state(model);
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
