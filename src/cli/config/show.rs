//! `config show` and `config list`: explain one setting, or list all with their values or defaults.

use anyhow::ensure;
use riftmesh_api::answers::SettingAnswer;
use riftmesh_base::text::printable;
use riftmesh_statemachine::setting::is_leader_record;
use riftmesh_userio::spelling::nearest;

use super::describe::{DescribedSetting, SettingCatalogue};
use crate::cli::Exit;
use crate::cli::common::dates::format_date;
use crate::cli::common::query::{AskArgs, missing, print_envelope};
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
