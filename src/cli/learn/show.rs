//! `learn show`: the effective values and their sources.

use anyhow::ensure;
use riftmesh_api::answers::{LearningAnswer, LearningState, ProgressAnswer, ValueSource};
use riftmesh_base::ConfigurationName;

use super::list::{listed, print};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::status::percent;
use crate::output::{Table, wrapped};

pub fn run(only: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut envelope = listed(ask)?;
    if let Some(name) = only {
        envelope
            .answer
            .retain(|details| details.progress.configuration == *name);
        ensure!(
            !envelope.answer.is_empty(),
            "this cluster does not learn {name}; `riftmesh learn add {name}` starts it"
        );
    }
    print(ask, &envelope, |all| {
        let each = all
            .iter()
            .map(|(details, learning)| lines(&details.progress, learning));
        each.flatten().collect()
    })
}

fn lines(progress: &ProgressAnswer, learning: &LearningAnswer) -> Vec<String> {
    let values = Table::of(&learning.values)
        .whole("KEY", |it| &it.key)
        .cut("VALUE", |it| &it.value)
        .whole("FROM", |it| match it.source {
            ValueSource::Configuration => "set for it",
            ValueSource::All => "set for all",
            ValueSource::StartOption => "start option",
            ValueSource::Board => "board",
            ValueSource::Preset => "preset",
        })
        .cut("NOW", |it| it.chosen.as_deref().unwrap_or_default())
        .lines();
    [summary(progress, learning), values, vec![String::new()]].concat()
}

fn summary(progress: &ProgressAnswer, learning: &LearningAnswer) -> Vec<String> {
    let used = learning
        .used
        .map_or_else(String::new, |used| format!(" (used {})", percent(used)));
    let share = match learning.state == LearningState::Learning {
        true => format!(
            "{} of the time{used}: {}",
            percent(learning.share),
            learning.reason
        ),
        false => learning.reason.clone(),
    };
    let mut facts = vec![format!("{} games", grouped(progress.games))];
    facts.extend(
        progress
            .champion
            .iter()
            .map(|champion| format!("champion #{}", champion.number)),
    );
    facts.extend(learning.rows_to_training.map(|rows| match rows {
        0 => "a training is due or running".to_owned(),
        rows => format!("{} rows until the next training", grouped(rows)),
    }));
    let origin = learning
        .transferred_from
        .map(|model| format!("descends from the teacher's network {}", model.short()));
    let texts = [share, facts.join(", ")].into_iter().chain(origin);
    let lines = wrapped(texts.map(|text| vec![text]), 0, 66);
    let names = std::iter::once(progress.configuration.as_str()).chain(std::iter::repeat(""));
    names
        .zip(lines)
        .map(|(name, line)| format!("{name:<14}{line}"))
        .collect()
}

/// Formats a number with commas between thousands.
fn grouped(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1_000),
    }
}
