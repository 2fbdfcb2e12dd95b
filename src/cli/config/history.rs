//! `config history`: lists recent changes of settings.

use riftmesh_api::answers::SettingChangeAnswer;
use riftmesh_selfplay::workload;

use super::get::shown;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_print, percent_encode};
use crate::output::Column::{Cut, Spare, Whole};
use crate::output::table;

pub fn run(key: Option<String>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let of = key.map_or_else(String::new, |key| format!("?key={}", percent_encode(&key)));
    ask_and_print(
        ask,
        &format!("/v1/settings/changes{of}"),
        |changes: &Vec<SettingChangeAnswer>| print_changes(changes),
    )
}

fn print_changes(changes: &[SettingChangeAnswer]) {
    let registry = workload::settings();
    table(
        &[
            Spare("REVISION", 3),
            Whole("KEY"),
            Cut("VALUE"),
            Spare("BY", 2),
            Spare("AT", 1),
        ],
        changes.iter().map(|reported| {
            let change = &reported.change;
            let value = change.value.as_deref().map_or_else(
                || "(deleted)".to_owned(),
                |value| shown(&registry, &change.key, value),
            );
            vec![
                change.revision.to_string(),
                change.key.clone(),
                value,
                change.author.clone(),
                format_date(reported.at_date.as_deref(), change.at),
            ]
        }),
    );
}
