//! `config list`: every setting with its value or default.

use riftmesh_api::answers::SettingAnswer;
use riftmesh_base::text::printable;

use super::describe::{COLUMNS, DescribedSetting, SettingCatalogue};
use crate::cli::Exit;
use crate::cli::common::order::report_failure;
use crate::cli::common::query::AskArgs;
use crate::output::{fit, json, print_freshness, print_line, table};

/// Longer values are cut; `config show` has them whole.
const VALUE_COLUMNS: usize = 20;

/// Runs `config list`.
pub fn run(ask: &AskArgs) -> anyhow::Result<Exit> {
    let envelope = match ask.asker().get::<Vec<SettingAnswer>>("/v1/settings") {
        Ok(envelope) => envelope,
        Err(error) => return Ok(report_failure(&error)),
    };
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
    let keys = settings.iter().map(|setting| setting.key.len());
    let used = keys.fold(title.len(), usize::max) + VALUE_COLUMNS + 4;
    let rows = settings.iter().map(|setting| {
        let source = match &setting.set {
            Some(set) if setting.problem.is_some() => format!("INVALID, set by {}", set.author),
            Some(set) => format!("set by {}", set.author),
            None if setting.default.is_some() => "default".to_owned(),
            None => "not set".to_owned(),
        };
        vec![
            setting.key.clone(),
            fit(&printable(setting.shown()), VALUE_COLUMNS),
            fit(&source, COLUMNS.saturating_sub(used).max("INVALID, ".len())),
        ]
    });
    table(&[title, "VALUE", "FROM"], rows);
}
