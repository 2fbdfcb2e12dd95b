//! `learn list` and `learn show`: the configurations, their shares, and their values with the source of each.

use anyhow::ensure;
use indicatif::HumanCount;
use riftmesh_api::answers::{Envelope, LearningAnswer, LearningState, ProgressAnswer, ValueSource};
use riftmesh_api::client::AskError;
use riftmesh_base::ConfigurationName;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::status::{champion_number, percent};
use crate::output::{Table, or_dash, print_line, wrapped};

pub fn listed(ask: &AskArgs) -> Result<Envelope<Vec<ProgressAnswer>>, AskError> {
    let mut envelope: Envelope<Vec<ProgressAnswer>> = ask.client().get("/v1/progress")?;
    let is_listed = |learning: &LearningAnswer| learning.state != LearningState::Removed;
    envelope
        .answer
        .retain(|progress| progress.learning.as_ref().is_some_and(is_listed));
    Ok(envelope)
}

/// Prints the answer as JSON, or as the lines that `lines` makes of the configurations.
fn print(
    ask: &AskArgs,
    envelope: &Envelope<Vec<ProgressAnswer>>,
    lines: fn(&[(&ProgressAnswer, &LearningAnswer)]) -> Vec<String>,
) -> anyhow::Result<Exit> {
    print_envelope(ask, envelope, |all| {
        let all = all.iter();
        let all: Vec<_> = all
            .filter_map(|progress| Some((progress, progress.learning.as_ref()?)))
            .collect();
        if all.is_empty() {
            print_line(
                "no configuration is on the list; add one with `riftmesh learn add hex8_2p`",
            );
        } else {
            lines(&all).iter().for_each(|line| print_line(line));
        }
    })
}

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    print(ask, &listed(ask)?, table)
}

fn table(all: &[(&ProgressAnswer, &LearningAnswer)]) -> Vec<String> {
    let teacher = |it: &LearningAnswer| or_dash(it.transferred_from.map(|model| model.short()));
    Table::of(all)
        .whole("CONFIGURATION", |(it, _)| &it.configuration)
        .whole("SHARE", |(_, learning)| percent(learning.share))
        .whole("USED", |(_, learning)| or_dash(learning.used.map(percent)))
        .wide("GAMES", |(it, _)| it.games)
        .wide("CHAMPION", |(it, _)| champion_number(it))
        .wide("TRANSFERRED FROM", |(_, learning)| teacher(learning))
        .whole("ROWS DUE", |(_, learning)| {
            or_dash(learning.rows_to_training)
        })
        .whole("TRAINED", |(it, _)| or_dash(it.trained.map(percent)))
        .cut("REASON", |(_, learning)| &learning.reason)
        .lines()
}

pub fn show(only: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut envelope = listed(ask)?;
    if let Some(name) = only {
        envelope
            .answer
            .retain(|progress| progress.configuration == *name);
        ensure!(
            !envelope.answer.is_empty(),
            "this cluster does not learn {name}; `riftmesh learn add {name}` starts it"
        );
    }
    print(ask, &envelope, |all| {
        let each = all
            .iter()
            .map(|(progress, learning)| lines(progress, learning));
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
    let used = (learning.used).map_or_default(|used| format!(" (used {})", percent(used)));
    let (share, reason) = (percent(learning.share), &learning.reason);
    let share = match learning.state {
        LearningState::Learning => format!("{share} of the time{used}: {reason}"),
        _ => reason.clone(),
    };
    let mut facts = vec![format!("{} games", HumanCount(progress.games))];
    let champion = progress.champion.as_ref();
    facts.extend(champion.map(|it| format!("champion #{}", it.number)));
    facts.extend(learning.rows_to_training.map(|rows| match rows {
        0 => "a training is due or running".to_owned(),
        rows => format!("{} rows until the next training", HumanCount(rows)),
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
