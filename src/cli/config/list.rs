//! `config list`: every setting with its value or default.

use riftmesh_api::answers::SettingAnswer;

use super::describe::{DescribedSetting, SettingCatalogue};
use crate::cli::Exit;
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::output::{Table, print_line};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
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
