//! The learning options that a node is started with. The first leader records its own, and then these count for all.

use std::fmt;
use std::str::FromStr;

use riftmesh_base::{ConfigurationName, Seed};
use riftmesh_rules::Configuration;
use serde::{Deserialize, Serialize};

use super::keys::parse_weight;
use super::settings::Preset;
use super::tuning::Tuning;

/// The first values of the learning settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOptions {
    pub configurations: WeightedConfigurations,
    /// The source of all values that nobody has set.
    pub preset: Preset,
    #[serde(default)]
    pub tuning: Tuning,
    pub seed: Seed,
}

/// Learns nothing.
impl Default for StartOptions {
    fn default() -> Self {
        Self {
            configurations: WeightedConfigurations::default(),
            preset: Preset::Tiny,
            tuning: Tuning::default(),
            seed: Seed(1),
        }
    }
}

/// Writes the JSON that the setting holds.
impl fmt::Display for StartOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for StartOptions {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }
}

/// Configurations with optional weights, written as `hex8_2p,square8_2p=2` or `all,hex8_2p=3`. The last mention of a
/// configuration gives its weight.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WeightedConfigurations(Vec<(ConfigurationName, Option<u32>)>);

impl WeightedConfigurations {
    /// Returns the configurations in the order of their first mention.
    pub fn names(&self) -> impl Iterator<Item = &ConfigurationName> {
        self.0.iter().map(|(name, _)| name)
    }

    pub fn weight(&self, name: &ConfigurationName) -> Option<u32> {
        self.0.iter().find(|(known, _)| known == name)?.1
    }

    fn parse_item(item: &str) -> Result<Self, String> {
        let (name, weight) = match item.split_once('=') {
            Some((name, weight)) => (name, Some(parse_weight(weight.trim())?)),
            None => (item, None),
        };
        let named = match name.trim() {
            "all" => Configuration::ALL.to_vec(),
            name => vec![Configuration::from_str(name).map_err(|error| error.to_string())?],
        };
        let weighted = named.into_iter().map(|known| (known.into(), weight));
        Ok(Self(weighted.collect()))
    }
}

impl FromIterator<Self> for WeightedConfigurations {
    fn from_iter<I: IntoIterator<Item = Self>>(lists: I) -> Self {
        let mut all = Self::default();
        for (name, weight) in lists.into_iter().flat_map(|list| list.0) {
            match all.0.iter_mut().find(|(known, _)| *known == name) {
                Some((_, earlier)) => *earlier = weight.or(*earlier),
                None => all.0.push((name, weight)),
            }
        }
        all
    }
}

impl FromStr for WeightedConfigurations {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        text.split(',').map(Self::parse_item).collect()
    }
}

impl TryFrom<String> for WeightedConfigurations {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        text.parse()
    }
}

impl From<WeightedConfigurations> for String {
    fn from(list: WeightedConfigurations) -> Self {
        list.to_string()
    }
}

impl fmt::Display for WeightedConfigurations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = self.0.iter().map(|(name, weight)| match weight {
            Some(weight) => format!("{name}={weight}"),
            None => name.to_string(),
        });
        f.write_str(&items.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Leaders of other builds read this text.
    #[test]
    fn stored_form_is_pinned() {
        let text = r#"{"configurations":"hex8_2p,square8_2p=2","preset":"tiny","tuning":{"shape":"small","budget":null,"batch":null},"seed":1}"#;
        assert_eq!(text.parse::<StartOptions>().unwrap().to_string(), text);
    }

    #[test]
    fn all_keeps_the_weights_of_named_configurations() {
        for text in ["all, hex8_2p=3", "hex8_2p=3,all"] {
            let list: WeightedConfigurations = text.parse().unwrap();
            assert_eq!(list.names().count(), 12);
            assert_eq!(list.weight(&"hex8_2p".parse().unwrap()), Some(3));
        }
    }

    #[test]
    fn random_lists_are_refused_or_survive_a_round_trip() {
        let pieces = [
            "all",
            "hex8_2p",
            "square19_4p",
            ",",
            "=",
            "0",
            "7",
            " ",
            "é",
            "-",
        ];
        let mut accepted = 0;
        for case in 0..5_000 {
            let piece = |at| pieces[Seed(case).derive("piece", at).0 as usize % pieces.len()];
            let text: String = (0..case % 6).map(piece).collect();
            if let Ok(list) = text.parse::<WeightedConfigurations>() {
                assert_eq!(list.to_string().parse(), Ok(list), "{text}");
                accepted += 1;
            }
        }
        assert!((100..1_000).contains(&accepted), "{accepted}");
    }
}
