//! Joins the stored settings with their declarations, for `config list` and `config show`.

use std::collections::BTreeSet;

use riftmesh_api::answers::SettingAnswer;
use riftmesh_base::Millis;
use riftmesh_node::runtime::logging::redact::redact;
use riftmesh_node::runtime::settings::{SettingRegistry, SettingRole};
use riftmesh_node::workload::Workload;
use riftmesh_selfplay::planner::list::LearningList;
use riftmesh_selfplay::workload::Selfplay;
use riftmesh_statemachine::setting::is_leader_record;
use serde::Serialize;

use super::show::{SECRET, shown};

/// A setting as the commands show it. It holds no secret.
#[derive(Debug, Serialize)]
pub struct DescribedSetting {
    pub key: String,
    /// The stored value, or else the default. A secret is `None`.
    pub value: Option<String>,
    pub default: Option<String>,
    #[serde(rename = "type")]
    pub takes: Option<&'static str>,
    pub help: Option<&'static str>,
    pub secret: bool,
    /// True for an operator's own key, which riftmesh does not read.
    pub free: bool,
    /// The reason why the stored value cannot be used.
    pub problem: Option<String>,
    /// The last write, unless the setting is not set.
    pub set: Option<LastWrite>,
}

#[derive(Debug, Serialize)]
pub struct LastWrite {
    pub author: String,
    pub revision: u64,
    pub changed: Millis,
    pub changed_date: Option<String>,
}

impl DescribedSetting {
    pub fn shown(&self) -> &str {
        match &self.value {
            Some(value) => value,
            None if self.set.is_some() => SECRET,
            None => "-",
        }
    }
}

/// A cluster's stored settings, and those that this build knows.
pub struct SettingCatalogue<'a> {
    registry: SettingRegistry,
    stored: &'a [SettingAnswer],
}

impl<'a> SettingCatalogue<'a> {
    /// The defaults of learning follow from the start options among `stored`.
    pub fn new(stored: &'a [SettingAnswer]) -> Self {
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
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        let stored = self.stored.iter().map(|it| it.record.key.as_str());
        // Below level 9 the leader's records are stored among the settings.
        let keys = self.registry.keys().chain(stored);
        keys.filter(|key| !is_leader_record(key))
    }

    /// Describes the general settings and all that are set, in the order of their keys.
    pub fn list(&self) -> Vec<DescribedSetting> {
        let is_general =
            |key| (self.registry.get(key)).is_some_and(|spec| spec.role == SettingRole::General);
        let mut keys = BTreeSet::from_iter(self.keys());
        keys.retain(|key| self.stored(key).is_some() || is_general(key));
        keys.iter().filter_map(|key| self.describe(key)).collect()
    }

    /// Describes a key, unless it is neither known nor set.
    pub fn describe(&self, key: &str) -> Option<DescribedSetting> {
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
