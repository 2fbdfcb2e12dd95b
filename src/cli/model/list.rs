//! `model list`: lists the models in the registry.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_statemachine::models::ModelState;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::table;

/// Runs `model list`.
pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    ask_and_print(
        ask,
        "/v1/models",
        |models: &Vec<ModelAnswer>| print_models(models),
        |_| Exit::Ok,
    )
}

pub fn print_models(models: &[ModelAnswer]) {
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

/// Returns a state's display name and reason.
pub fn state(state: &ModelState) -> (&'static str, &str) {
    match state {
        ModelState::Candidate => ("candidate", ""),
        ModelState::Promoted => ("champion", ""),
        ModelState::Rejected { reason } => ("rejected", reason),
        ModelState::Superseded => ("superseded", ""),
        ModelState::RolledBack { reason } => ("rolled back", reason),
    }
}
