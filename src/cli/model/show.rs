//! `model show`: prints the details of one model.

use riftmesh_api::answers::ModelAnswer;
use riftmesh_learning::matches::stats::MatchScore;

use super::list::state;
use super::model_path;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_print};
use crate::output::{joined, print_text, score_text, shown_or};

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
