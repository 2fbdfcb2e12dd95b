//! `learn list`: the configurations and their shares.

use riftmesh_api::answers::{Envelope, LearningAnswer, LearningState, ProgressAnswer};
use riftmesh_api::client::AskError;

use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{json, print_freshness, print_line, wrapped};

/// Fetches the progress of the configurations on the list.
pub fn listed(ask: &AskArgs) -> Result<Envelope<Vec<ProgressAnswer>>, AskError> {
    let mut envelope: Envelope<Vec<ProgressAnswer>> = ask.asker().get("/v1/progress")?;
    let is_listed = |learning: &LearningAnswer| learning.state != LearningState::Removed;
    envelope
        .answer
        .retain(|progress| progress.learning.as_ref().is_some_and(is_listed));
    Ok(envelope)
}

/// Prints the answer as JSON, or as the lines that `lines` makes of each configuration.
pub fn print(
    ask: &AskArgs,
    envelope: &Envelope<Vec<ProgressAnswer>>,
    lines: fn(&ProgressAnswer, &LearningAnswer) -> Vec<String>,
) -> anyhow::Result<Exit> {
    if ask.json {
        return json(envelope).map(|()| Exit::Ok);
    }
    if envelope.answer.is_empty() {
        print_line("no configuration is on the list; add one with `riftmesh learn add hex8_2p`");
    }
    let all = envelope
        .answer
        .iter()
        .filter_map(|progress| Some(lines(progress, progress.learning.as_ref()?)));
    all.flatten().for_each(|line| print_line(&line));
    print_freshness(envelope);
    Ok(Exit::Ok)
}

/// Runs `learn list`.
pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    match listed(ask) {
        Ok(envelope) => print(ask, &envelope, summary),
        Err(error) => Ok(report_failure(&error)),
    }
}

/// Describes a configuration's share and progress.
pub fn summary(progress: &ProgressAnswer, learning: &LearningAnswer) -> Vec<String> {
    let percent = |share: f64| format!("{:.0} %", 100.0 * share);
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
        .map(|model| format!("descends from the two-player network {}", model.short()));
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
