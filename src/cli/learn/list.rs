//! `learn list`: the configurations and their shares.

use riftmesh_api::answers::{Envelope, LearningAnswer, LearningState, ProgressDetails};
use riftmesh_api::client::AskError;

use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::status::{champion_number, percent};
use crate::output::{Table, or_dash, print_line};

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
    print_envelope(ask, envelope, |all| {
        let all = all.iter();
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
    })
}

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = listed(ask)?;
    print(ask, &envelope, table)
}

fn table(all: &[(&ProgressDetails, &LearningAnswer)]) -> Vec<String> {
    let teacher = |it: &LearningAnswer| or_dash(it.transferred_from.map(|model| model.short()));
    Table::of(all)
        .whole("CONFIGURATION", |(it, _)| &it.progress.configuration)
        .whole("SHARE", |(_, learning)| percent(learning.share))
        .whole("USED", |(_, learning)| or_dash(learning.used.map(percent)))
        .wide("GAMES", |(it, _)| it.progress.games)
        .wide("CHAMPION", |(it, _)| champion_number(&it.progress))
        .wide("TRANSFERRED FROM", |(_, learning)| teacher(learning))
        .whole("ROWS DUE", |(_, learning)| {
            or_dash(learning.rows_to_training)
        })
        .whole("TRAINED", |(it, _)| or_dash(it.trained.map(percent)))
        .cut("REASON", |(_, learning)| &learning.reason)
        .lines()
}
