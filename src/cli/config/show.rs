//! `config show`, `list`, `get` and `history`: the stored settings, joined with their declarations, and their changes.

use std::collections::BTreeSet;

use anyhow::ensure;
use riftmesh_api::answers::{Envelope, SettingAnswer, SettingChangeAnswer};
use riftmesh_base::Millis;
use riftmesh_base::text::printable;
use riftmesh_node::runtime::logging::redact::redact;
use riftmesh_node::runtime::settings::{SettingRegistry, SettingRole};
use riftmesh_node::workload::Workload;
use riftmesh_selfplay::planner::list::LearningList;
use riftmesh_selfplay::workload::{self, Selfplay};
use riftmesh_statemachine::setting::is_leader_record;
use riftmesh_userio::spelling::nearest;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::query::{
    AskArgs, ask_and_list, missing, percent_encode, print_done, print_envelope,
};
use crate::output::{Colour, Table, format_date, paint, print_line, wrapped};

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
    let own = "Your own key, which riftmesh does not read.";
    let help = setting.help.or(setting.free.then_some(own));
    let help = help.map(|help| vec![help.to_owned()]);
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

const SECRET: &str = "(secret)";

/// Prints all settings, or the bare value of one. A setting that does not exist is a failure, not an empty value.
pub fn get(key: Option<&str>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let Some(key) = key else {
        return ask_and_list(ask, "/v1/settings", print_settings);
    };
    let envelope: Envelope<Vec<SettingAnswer>> = ask.client().get("/v1/settings")?;
    let Some(setting) = envelope.answer.iter().find(|it| it.record.key == key) else {
        let why = if is_leader_record(key) {
            format!("`{key}` is a record of the leader; `config history {key}` shows it")
        } else if workload::settings().get(key).is_some() {
            format!("`{key}` is not set; `config show {key}` gives its default")
        } else {
            format!("there is no setting `{key}`; `config list` lists them")
        };
        return Err(missing(&envelope, why).into());
    };
    let setting = setting.clone();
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

fn shown(registry: &SettingRegistry, key: &str, value: &str) -> String {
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

/// A setting as the commands show it. It holds no secret.
#[derive(Debug, Serialize)]
struct DescribedSetting {
    key: String,
    /// The stored value, or else the default. A secret is `None`.
    value: Option<String>,
    default: Option<String>,
    #[serde(rename = "type")]
    takes: Option<&'static str>,
    help: Option<&'static str>,
    secret: bool,
    /// True for an operator's own key, which riftmesh does not read.
    free: bool,
    /// The reason why the stored value cannot be used.
    problem: Option<String>,
    /// The last write, unless the setting is not set.
    set: Option<LastWrite>,
}

#[derive(Debug, Serialize)]
struct LastWrite {
    author: String,
    revision: u64,
    changed: Millis,
    changed_date: Option<String>,
}

impl DescribedSetting {
    fn shown(&self) -> &str {
        match &self.value {
            Some(value) => value,
            None if self.set.is_some() => SECRET,
            None => "-",
        }
    }
}

/// A cluster's stored settings, and those that this build knows.
struct SettingCatalogue<'a> {
    registry: SettingRegistry,
    stored: &'a [SettingAnswer],
}

impl<'a> SettingCatalogue<'a> {
    /// The defaults of learning follow from the start options among `stored`.
    fn new(stored: &'a [SettingAnswer]) -> Self {
        let start = LearningList::new(stored.iter().map(|setting| &setting.record)).start();
        let workload = Selfplay {
            start: start.unwrap_or_default(),
        };
        Self {
            registry: SettingRegistry::new(workload.settings()),
            stored,
        }
    }

    fn stored(&self, key: &str) -> Option<&SettingAnswer> {
        self.stored.iter().find(|setting| setting.record.key == key)
    }

    /// Lists the keys that can be described, some of them twice.
    fn keys(&self) -> impl Iterator<Item = &str> {
        let stored = self.stored.iter().map(|it| it.record.key.as_str());
        // Below level 9 the leader's records are stored among the settings.
        let keys = self.registry.keys().chain(stored);
        keys.filter(|key| !is_leader_record(key))
    }

    /// Describes the general settings and all that are set, in the order of their keys.
    fn list(&self) -> Vec<DescribedSetting> {
        let is_general =
            |key| (self.registry.get(key)).is_some_and(|spec| spec.role == SettingRole::General);
        let mut keys = BTreeSet::from_iter(self.keys());
        keys.retain(|key| self.stored(key).is_some() || is_general(key));
        keys.iter().filter_map(|key| self.describe(key)).collect()
    }

    /// Describes a key, unless it is neither known nor set.
    fn describe(&self, key: &str) -> Option<DescribedSetting> {
        let (spec, stored) = (self.registry.get(key), self.stored(key));
        if spec.is_none() && stored.is_none() {
            return None;
        }
        let default =
            spec.and_then(|spec| self.inherited(&spec.role).or_else(|| spec.default.clone()));
        let secret = spec.is_some_and(|spec| spec.is_secret);
        let problem = stored.and_then(|setting| self.registry.problem(key, &setting.record.value));
        let value = match stored.map(|setting| &setting.record.value) {
            None => default.clone(),
            Some(_) if secret => None,
            Some(value) => Some(shown(&self.registry, key, value)),
        };
        Some(DescribedSetting {
            key: key.to_owned(),
            value,
            default,
            takes: spec.map(|spec| spec.takes),
            help: spec.map(|spec| spec.help),
            secret,
            free: self.registry.is_free(key),
            problem: problem.as_deref().map(redact),
            set: stored.map(|setting| LastWrite {
                author: setting.record.author.clone(),
                revision: setting.record.revision,
                changed: setting.record.changed,
                changed_date: setting.changed_date.clone(),
            }),
        })
    }

    /// Returns the value for all configurations, if it is set and valid.
    fn inherited(&self, role: &SettingRole) -> Option<String> {
        let SettingRole::Specific { general } = role else {
            return None;
        };
        let general = &self.stored(general.as_ref()?)?.record;
        let problem = self.registry.problem(&general.key, &general.value);
        problem.is_none().then(|| general.value.clone())
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::setting::SettingRecord;

    use super::*;

    /// Only an older build stores such settings.
    #[test]
    fn addresses_in_clear_and_records_among_the_settings_are_not_listed() {
        let keys = [
            "notify.webhook",
            "notify.webhok",
            "learning.batch",
            "health.told.x",
        ];
        let stored = keys.map(|key| SettingAnswer {
            record: SettingRecord {
                key: key.to_owned(),
                value: "https://hooks.example/s3cret".to_owned(),
                revision: 1,
                author: "ana".to_owned(),
                changed: Millis(0),
            },
            changed_date: None,
        });
        let catalogue = SettingCatalogue::new(&stored);
        let list = catalogue.list();
        let invalid = list.iter().filter(|setting| setting.problem.is_some());
        assert!(invalid.map(|it| &it.key).eq([
            "learning.batch",
            "notify.webhok",
            "notify.webhook"
        ]));
        assert!(!serde_json::to_string(&list).unwrap().contains("s3cret"));
        let own = catalogue.describe("learning.hex8_2p.batch").unwrap();
        assert_eq!(own.shown(), "64");
    }
}
