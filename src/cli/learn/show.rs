//! `learn show`: the effective values and their sources.

use anyhow::ensure;
use riftmesh_api::answers::{LearningAnswer, ProgressAnswer, ValueSource};
use riftmesh_base::ConfigurationName;

use super::list::{listed, print, summary};
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::table_lines;

/// Runs `learn show`.
pub fn run(only: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut envelope = match listed(ask) {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
    if let Some(name) = only {
        envelope
            .answer
            .retain(|progress| progress.configuration == *name);
        ensure!(
            !envelope.answer.is_empty(),
            "this cluster does not learn {name}; `riftmesh learn add {name}` starts it"
        );
    }
    print(ask, &envelope, lines)
}

fn lines(progress: &ProgressAnswer, learning: &LearningAnswer) -> Vec<String> {
    let rows = learning.values.iter().map(|value| {
        let source = match value.source {
            ValueSource::Configuration => "set for it",
            ValueSource::All => "set for all",
            ValueSource::StartOption => "start option",
            ValueSource::Board => "board",
            ValueSource::Preset => "preset",
        };
        vec![
            value.key.clone(),
            value.value.clone(),
            source.to_owned(),
            value.chosen.clone().unwrap_or_default(),
        ]
    });
    let mut lines = summary(progress, learning);
    lines.extend(table_lines(&["KEY", "VALUE", "FROM", "NOW"], rows));
    lines.push(String::new());
    lines
}
