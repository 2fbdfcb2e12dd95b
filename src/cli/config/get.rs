//! `config get` and `config history`: the stored settings and their recent changes.

use riftmesh_api::answers::{Envelope, SettingAnswer, SettingChangeAnswer};
use riftmesh_node::runtime::logging::redact::redact;
use riftmesh_node::runtime::settings::SettingRegistry;
use riftmesh_selfplay::workload;
use riftmesh_statemachine::setting::is_leader_record;

use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, ask_and_list, missing, percent_encode, print_done};
use crate::output::Table;

pub const SECRET: &str = "(secret)";

/// Prints all settings, or the bare value of one. A setting that does not exist is a failure, not an empty value.
pub fn run(key: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let Some(key) = key else {
        return ask_and_list(ask, "/v1/settings", print_settings);
    };
    let envelope: Envelope<Vec<SettingAnswer>> = ask.client().get("/v1/settings")?;
    let mut settings = envelope.answer.iter();
    let found = settings.find(|setting| setting.record.key == key);
    let Some(setting) = found.cloned() else {
        let why = if is_leader_record(key) {
            format!("`{key}` is a record of the leader; `config history {key}` shows it")
        } else if workload::settings().get(key).is_some() {
            format!("`{key}` is not set; `config show {key}` gives its default")
        } else {
            format!("there is no setting `{key}`; `config list` lists them")
        };
        return Err(missing(&envelope, why).into());
    };
    print_done(ask, &envelope.with(&setting), &setting.record.value)
}

fn print_settings(settings: &[SettingAnswer]) {
    let registry = workload::settings();
    let rows = settings.iter().map(|it| (&it.record, &it.changed_date));
    Table::of(rows)
        .whole("KEY", |(it, _)| &it.key)
        .cut("VALUE", |(it, _)| shown(&registry, &it.key, &it.value))
        .spare("REVISION", 3, |(it, _)| it.revision)
        .spare("BY", 1, |(it, _)| &it.author)
        .spare("AT", 2, |(it, date)| {
            format_date(date.as_deref(), it.changed)
        })
        .print();
}

pub fn shown(registry: &SettingRegistry, key: &str, value: &str) -> String {
    if registry.get(key).is_some_and(|spec| spec.is_secret) {
        SECRET.to_owned()
    } else if registry.problem(key, value).is_some() {
        // An older build may have stored the webhook's address under a mistyped key.
        redact(value)
    } else {
        value.to_owned()
    }
}

pub fn history(key: Option<String>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let of = key.map_or_else(String::new, |key| format!("?key={}", percent_encode(&key)));
    let path = format!("/v1/settings/changes{of}");
    ask_and_list(ask, &path, print_changes)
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
