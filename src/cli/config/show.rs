//! `config show`, `list`, `get` and `history`: the settings, their defaults and their recent changes.

use anyhow::ensure;
use riftmesh_api::answers::{Envelope, SettingAnswer, SettingChangeAnswer};
use riftmesh_base::text::printable;
use riftmesh_node::runtime::logging::redact::redact;
use riftmesh_node::runtime::settings::SettingRegistry;
use riftmesh_selfplay::workload;
use riftmesh_statemachine::setting::is_leader_record;
use riftmesh_userio::spelling::nearest;

use super::describe::{DescribedSetting, SettingCatalogue};
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{
    AskArgs, ask_and_list, missing, percent_encode, print_done, print_envelope,
};
use crate::output::{Colour, Table, paint, print_line, wrapped};

/// The output width, that of a standard terminal.
const COLUMNS: usize = 80;

pub fn run(key: &str, ask: &AskArgs) -> anyhow::Result<Exit> {
    ensure!(
        !is_leader_record(key),
        "{key} is a record of the leader; `riftmesh config history {key}` shows it"
    );
    let envelope = ask.client().get::<Vec<SettingAnswer>>("/v1/settings")?;
    let catalogue = SettingCatalogue::new(&envelope.answer);
    let Some(setting) = catalogue.describe(key) else {
        let hint =
            nearest(key, catalogue.keys()).map(|(near, _)| format!("; the nearest is {near}"));
        let why = format!("there is no setting {key}{}", hint.unwrap_or_default());
        return Err(missing(&envelope, why).into());
    };
    print_envelope(ask, &envelope.with(setting), print)
}

fn print(setting: &DescribedSetting) {
    let free = setting
        .free
        .then_some("Your own key, which riftmesh does not read.");
    let help = setting.help.or(free).map(|help| vec![help.to_owned()]);
    let value = match &setting.set {
        Some(_) => setting.shown(),
        None => "not set",
    };
    let set = setting.set.as_ref().map(|set| {
        let date = format_date(set.changed_date.as_deref(), set.changed);
        format!("by {} at {date}, revision {}", set.author, set.revision)
    });
    let facts = [
        ("value", Some(value)),
        ("invalid", setting.problem.as_deref()),
        ("default", setting.default.as_deref()),
        ("type", setting.takes),
        ("set", set.as_deref()),
    ];
    let facts = facts
        .into_iter()
        .filter_map(|(name, text)| Some(vec![name.to_owned(), printable(text?).to_string()]));

    print_line(&paint(Colour::Bold, &setting.key));
    let paragraphs = [wrapped(help, 2, COLUMNS), wrapped(facts, 2, COLUMNS)];
    for lines in paragraphs.iter().filter(|lines| !lines.is_empty()) {
        print_line(&format!("{}\n", lines.join("\n")));
    }
}

pub fn list(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = ask.client().get::<Vec<SettingAnswer>>("/v1/settings")?;
    let settings = SettingCatalogue::new(&envelope.answer).list();
    print_envelope(ask, &envelope.with(settings), |settings| {
        let (free, known): (Vec<_>, _) = settings.iter().partition(|setting| setting.free);
        print_table("KEY", known);
        if !free.is_empty() {
            print_line("");
            print_table("YOUR OWN KEY", free);
        }
        print_line("\n`riftmesh config show KEY` explains a setting.");
    })
}

fn print_table(title: &str, settings: Vec<&DescribedSetting>) {
    Table::of(settings)
        .whole(title, |it| &it.key)
        .cut("VALUE", |it| it.shown())
        .cut("FROM", |it| match &it.set {
            Some(set) if it.problem.is_some() => format!("INVALID, set by {}", set.author),
            Some(set) => format!("set by {}", set.author),
            None if it.default.is_some() => "default".to_owned(),
            None => "not set".to_owned(),
        })
        .print();
}

pub const SECRET: &str = "(secret)";

/// Prints all settings, or the bare value of one. A setting that does not exist is a failure, not an empty value.
pub fn get(key: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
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
