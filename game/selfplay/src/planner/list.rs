//! Resolves the replicated settings into the list of configurations and their parameters.

use std::collections::BTreeMap;

use riftmesh_api::answers::{LearningValue, ValueSource};
use riftmesh_base::ConfigurationName;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::State;
use riftmesh_statemachine::setting::SettingRecord;

use super::keys::{self, KEYS, ListState, PREFIX, START, STATE, setting_key};
use super::settings::{LoopSettings, Preset};
use super::start::StartOptions;

#[derive(Debug, Clone)]
pub struct LearningList(BTreeMap<String, String>);

/// A configuration that is or was on the list.
#[derive(Debug, Clone)]
pub struct ListEntry {
    /// The operator's decision.
    pub state: ListState,
    pub settings: LoopSettings,
    /// The error in one of the configuration's own values, which stops it.
    pub invalid: Option<String>,
    pub values: Vec<LearningValue>,
}

impl LearningList {
    pub fn of(state: &State) -> Self {
        Self::new(state.settings())
    }

    pub fn new<'a>(records: impl Iterator<Item = &'a SettingRecord>) -> Self {
        let own = records.filter(|record| record.key.starts_with(PREFIX));
        let values = own.map(|record| (record.key.clone(), record.value.clone()));
        Self(values.collect())
    }

    /// Uses `start` if the cluster has not recorded its start options yet.
    #[must_use]
    pub fn or_start(mut self, start: &StartOptions) -> Self {
        self.0
            .entry(START.to_owned())
            .or_insert_with(|| start.to_string());
        self
    }

    /// Returns the start options, unless they are missing or invalid.
    pub fn start(&self) -> Option<StartOptions> {
        self.0.get(START)?.parse().ok()
    }

    /// Returns all entries, including removed ones.
    pub fn entries(&self) -> Vec<ListEntry> {
        let Some(start) = self.start() else {
            return Vec::new();
        };
        let names = Configuration::ALL.map(ConfigurationName::from);
        Vec::from_iter(names.iter().filter_map(|name| self.resolve(name, &start)))
    }

    pub fn entry(&self, name: &ConfigurationName) -> Option<ListEntry> {
        self.resolve(name, &self.start()?)
    }

    /// Returns the entry of a cluster that has only these `values` set, each written as `KEY=VALUE`.
    pub fn entry_with(
        preset: Preset,
        name: &ConfigurationName,
        values: &[String],
    ) -> Result<ListEntry, String> {
        let mut list = Self(BTreeMap::new());
        for text in values {
            let (key, value) = text
                .split_once('=')
                .ok_or_else(|| format!("`{text}` is not of the form KEY=VALUE"))?;
            if KEYS.iter().all(|known| known.name != key) {
                let names: Vec<_> = KEYS.iter().map(|known| known.name).collect();
                return Err(format!("`{key}` is not one of {}", names.join(", ")));
            }
            list.0
                .insert(setting_key(Some(name), key), value.to_owned());
        }
        let start = StartOptions {
            preset,
            ..StartOptions::default()
        };
        let mut entry = list.entry_in(Ok(ListState::Learning), name, &start);
        entry.invalid.take().map_or(Ok(entry), Err)
    }

    fn resolve(&self, name: &ConfigurationName, start: &StartOptions) -> Option<ListEntry> {
        let state = match self.0.get(&setting_key(Some(name), STATE)) {
            Some(text) => keys::choice::<ListState>(text),
            None if start.configurations.names().any(|known| known == name) => {
                Ok(ListState::Learning)
            }
            None => return None,
        };
        Some(self.entry_in(state, name, start))
    }

    /// Returns the value that each of [`KEYS`] has while nothing is set.
    pub(super) fn defaults(name: &ConfigurationName, start: &StartOptions) -> Vec<LearningValue> {
        let list = Self(BTreeMap::new());
        list.entry_in(Ok(ListState::Learning), name, start).values
    }

    fn entry_in(
        &self,
        state: Result<ListState, String>,
        name: &ConfigurationName,
        start: &StartOptions,
    ) -> ListEntry {
        let wrong = |key: &str, reason: String| {
            format!("setting {}: {reason}", setting_key(Some(name), key))
        };
        let mut entry = ListEntry {
            invalid: state.clone().err().map(|reason| wrong(STATE, reason)),
            state: state.unwrap_or(ListState::Learning),
            settings: LoopSettings::preset(start.preset, name.clone(), start.seed),
            values: Vec::new(),
        };
        let usual = LoopSettings::for_any_board(start.preset, name.clone(), start.seed);
        let mut flags: BTreeMap<_, _> = start.tuning.options().into_iter().collect();
        let weight = start.configurations.weight(name);
        flags.extend(weight.map(|weight| ("weight", weight.to_string())));
        for key in KEYS {
            let mut source = match (key.read)(&entry.settings) == (key.read)(&usual) {
                true => ValueSource::Preset,
                false => ValueSource::Board,
            };
            let own = self.0.get(&setting_key(Some(name), key.name));
            for (layer, text) in [
                (ValueSource::Configuration, own),
                (ValueSource::All, self.0.get(&setting_key(None, key.name))),
                (ValueSource::StartOption, flags.get(key.name)),
            ] {
                match text.map(|text| (key.write)(&mut entry.settings, text)) {
                    Some(Ok(())) => {
                        source = layer;
                        break;
                    }
                    Some(Err(reason)) if layer == ValueSource::Configuration => {
                        entry.invalid = Some(wrong(key.name, reason))
                    }
                    // An invalid value for all must not stop the whole cluster. `status` reports it.
                    Some(Err(_)) | None => {}
                }
            }
            entry.values.push(LearningValue {
                key: key.name.to_owned(),
                value: (key.read)(&entry.settings),
                source,
                chosen: None,
            });
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(settings: &[(&str, &str)]) -> LearningList {
        let mut start = StartOptions {
            configurations: "hex8_2p,square19_2p=2".parse().unwrap(),
            preset: Preset::Gpu,
            ..StartOptions::default()
        };
        (start.tuning.batch, start.tuning.budget) = (Some(256), Some(8));
        let settings = settings
            .iter()
            .map(|(key, value)| (setting_key(None, key), (*value).to_owned()));
        LearningList(settings.collect()).or_start(&start)
    }

    #[test]
    fn the_most_specific_value_counts() {
        let list = list(&[
            ("shape", "small"),
            ("square19_2p.shape", "medium"),
            ("budget", "standard"),
        ]);
        let entry = list.entry(&"square19_2p".parse().unwrap()).unwrap();
        for (key, value, source) in [
            ("shape", "medium", ValueSource::Configuration),
            ("budget", "150", ValueSource::All),
            ("batch", "256", ValueSource::StartOption),
            ("weight", "2", ValueSource::StartOption),
            ("material-percent", "auto", ValueSource::Board),
            ("engines", "gumbel", ValueSource::Preset),
        ] {
            let found = entry.values.iter().find(|known| known.key == key).unwrap();
            assert_eq!((found.value.as_str(), found.source), (value, source));
        }
        assert_eq!(entry.settings.match_simulations, 150);
    }

    #[test]
    fn an_invalid_value_stops_at_most_its_own_configuration() {
        let list = list(&[("batch", "none"), ("hex8_2p.shape", "huge")]);
        let entry = |name: &str| list.entry(&name.parse().unwrap()).unwrap();
        let invalid = entry("hex8_2p").invalid.unwrap();
        assert!(invalid.contains("learning.hex8_2p.shape"));
        let other = entry("square19_2p");
        assert_eq!((other.invalid, other.settings.batch), (None, 256));
    }
}
