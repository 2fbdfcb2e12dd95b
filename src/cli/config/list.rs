//! `config list`: every setting with its value or default.

use riftmesh_api::answers::SettingAnswer;

use super::describe::{DescribedSetting, SettingCatalogue};
use crate::cli::Exit;
use crate::cli::common::query::AskArgs;
use crate::output::Column::{Cut, Whole};
use crate::output::{json, print_freshness, print_line, table};

pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = ask.client().get::<Vec<SettingAnswer>>("/v1/settings")?;
    let settings = SettingCatalogue::new(&envelope.answer).list();
    if ask.json {
        return json(&envelope.with(settings)).map(|()| Exit::Ok);
    }
    let (free, known): (Vec<_>, _) = settings.iter().partition(|setting| setting.free);
    print_table("KEY", &known);
    if !free.is_empty() {
        print_line("");
        print_table("YOUR OWN KEY", &free);
    }
    print_line("\n`riftmesh config show KEY` explains a setting.");
    print_freshness(&envelope);
    Ok(Exit::Ok)
}

fn print_table(title: &str, settings: &[&DescribedSetting]) {
    let rows = settings.iter().map(|setting| {
        let source = match &setting.set {
            Some(set) if setting.problem.is_some() => format!("INVALID, set by {}", set.author),
            Some(set) => format!("set by {}", set.author),
            None if setting.default.is_some() => "default".to_owned(),
            None => "not set".to_owned(),
        };
        vec![setting.key.clone(), setting.shown().to_owned(), source]
    });
    table(&[Whole(title), Cut("VALUE"), Cut("FROM")], rows);
}
