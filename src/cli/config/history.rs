//! `config history`: lists recent changes of settings.

use riftmesh_api::answers::SettingChangeAnswer;
use riftmesh_selfplay::workload;

use super::get::shown;
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_print, percent_encode};
use crate::output::Table;

pub fn run(key: Option<String>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let of = key.map_or_else(String::new, |key| format!("?key={}", percent_encode(&key)));
    let path = format!("/v1/settings/changes{of}");
    ask_and_print(ask, &path, |changes: &Vec<_>| print_changes(changes))
}

fn print_changes(changes: &[SettingChangeAnswer]) {
    let registry = workload::settings();
    Table::of(changes.iter().map(|it| (&it.change, it.at_date.as_deref())))
        .spare("REVISION", 3, |(it, _)| it.revision)
        .whole("KEY", |(it, _)| &it.key)
        .cut("VALUE", |(it, _)| match &it.value {
            Some(value) => shown(&registry, &it.key, value),
            None => "(deleted)".to_owned(),
        })
        .spare("BY", 2, |(it, _)| &it.author)
        .spare("AT", 1, |(it, date)| format_date(date, it.at))
        .print();
}
