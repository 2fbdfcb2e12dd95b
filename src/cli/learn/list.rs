//! `learn list`: the configurations and their shares.

use riftmesh_api::answers::{Envelope, LearningAnswer, LearningState, ProgressDetails};
use riftmesh_api::client::AskError;

use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Cut, Whole, Wide};
use crate::output::status::percent;
use crate::output::{or_dash, print_answer, print_freshness, print_line, table_lines};

pub fn listed(ask: &AskArgs) -> Result<Envelope<Vec<ProgressDetails>>, AskError> {
    let mut envelope: Envelope<Vec<ProgressDetails>> = ask.client().get("/v1/progress")?;
    let is_listed = |learning: &LearningAnswer| learning.state != LearningState::Removed;
    envelope
        .answer
        .retain(|details| details.progress.learning.as_ref().is_some_and(is_listed));
    Ok(envelope)
}

/// Prints the answer as JSON, or as the lines that `lines` makes of the configurations.
pub fn print(
    ask: &AskArgs,
    envelope: &Envelope<Vec<ProgressDetails>>,
    lines: fn(&[(&ProgressDetails, &LearningAnswer)]) -> Vec<String>,
) -> anyhow::Result<Exit> {
    print_answer(ask.json, envelope, || {
        let all = envelope.answer.iter();
        let all: Vec<_> = all
            .filter_map(|details| Some((details, details.progress.learning.as_ref()?)))
            .collect();
        if all.is_empty() {
            print_line(
                "no configuration is on the list; add one with `riftmesh learn add hex8_2p`",
            );
        } else {
            lines(&all).iter().for_each(|line| print_line(line));
        }
        print_freshness(envelope);
    })?;
    Ok(Exit::Ok)
}

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = listed(ask)?;
    print(ask, &envelope, table)
}

fn table(all: &[(&ProgressDetails, &LearningAnswer)]) -> Vec<String> {
    let header = [
        Whole("CONFIGURATION"),
        Whole("SHARE"),
        Whole("USED"),
        Wide("GAMES"),
        Wide("CHAMPION"),
        Wide("TRANSFERRED FROM"),
        Whole("ROWS DUE"),
        Whole("TRAINED"),
        Cut("REASON"),
    ];
    let rows = all.iter().map(|(details, learning)| {
        let progress = &details.progress;
        let champion = progress.champion.as_ref();
        vec![
            progress.configuration.to_string(),
            percent(learning.share),
            or_dash(learning.used.map(percent)),
            progress.games.to_string(),
            or_dash(champion.map(|champion| format!("#{}", champion.number))),
            or_dash(learning.transferred_from.map(|model| model.short())),
            or_dash(learning.rows_to_training),
            or_dash(details.trained.map(percent)),
            learning.reason.clone(),
        ]
    });
    table_lines(&header, rows)
}
