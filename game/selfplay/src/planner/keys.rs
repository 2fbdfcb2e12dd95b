//! The keys of the learning settings, and the values that they take.
//!
//! `learning.KEY` holds a value for all configurations and `learning.CONFIGURATION.KEY` a value for one.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use clap::ValueEnum;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_base::{ConfigurationName, EngineMix, Millis, Seed};
use riftmesh_rules::Configuration;
use riftmesh_statemachine::roster::abilities::NETWORK_VERSION_KEY;
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use super::list::LearningList;
use super::settings::{LoopSettings, Preset};
use super::start::{StartOptions, WeightedConfigurations};
use super::tuning::{rows, simulations};
use riftmesh_node::runtime::settings::{SettingRole, SettingSpec};

pub(super) const PREFIX: &str = "learning.";
/// The setting that holds the cluster's [`StartOptions`].
pub const START: &str = "learning.start";
/// The setting in which da96ae3 recorded the shares. A stored one stays valid, but nothing reads it.
pub const SHARES: &str = "learning.shares";
/// The key of a configuration's [`ListState`].
pub const STATE: &str = "state";

pub(super) const AUTO: &str = "auto";
const OFF: &str = "off";
pub(super) const GAMES_MAX: u32 = 100_000;
const ROWS_MAX: u64 = 1_000_000_000;
/// Twelve floors must fit into 100 percent.
const FLOOR_MAX: u32 = 8;

/// An operator's decision about a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ListState {
    /// The configuration gets jobs.
    Learning,
    /// Its running jobs finish, and it gets no more.
    Paused,
    /// All its jobs are cancelled.
    Removed,
}

pub struct LearningKey {
    /// The last part of the setting's key.
    pub name: &'static str,
    /// The allowed values.
    pub takes: &'static str,
    /// The meaning, as a sentence.
    pub help: &'static str,
    pub(super) read: fn(&LoopSettings) -> String,
    pub(super) write: fn(&mut LoopSettings, &str) -> Result<(), String>,
}

macro_rules! recipe_key {
    ($name:literal, $field:ident, $least:literal, $help:literal) => {
        LearningKey {
            name: $name,
            takes: concat!($least, " to 100"),
            help: $help,
            read: |of| of.recipe.$field.to_string(),
            write: |to, text| store(&mut to.recipe.$field, within(text, $least..=100)),
        }
    };
}

/// All parameters, in the order in which they are shown.
pub const KEYS: &[LearningKey] = &[
    LearningKey {
        name: "weight",
        takes: "1 to 1000",
        help: "The relative share of time.",
        read: |of| of.effort.weight.to_string(),
        write: |to, text| store(&mut to.effort.weight, parse_weight(text)),
    },
    LearningKey {
        name: "shape",
        takes: "tiny, small, parity, medium or large",
        help: "The size of the network. Unless it is set, it follows a larger champion.",
        read: |of| of.shape.to_string(),
        write: |to, text| store(&mut to.shape, parsed(text)),
    },
    LearningKey {
        name: "budget",
        takes: "a number from 2, throughput, standard, quality or ultimate",
        help: "The simulations per decision. Unless it is set, it may be lower in matches, \
               and may rise with the number of games and when training cannot keep up.",
        read: |of| of.selfplay_simulations.to_string(),
        write: |to, text| {
            let budget = simulations(text)?;
            (to.selfplay_simulations, to.match_simulations) = (budget, budget);
            to.raises_budget = false;
            Ok(())
        },
    },
    LearningKey {
        name: "batch",
        takes: "16 to 8192",
        help: "The rows per training step. Unless it is set, it may rise with the games.",
        read: |of| of.batch.to_string(),
        write: |to, text| store(&mut to.batch, rows(text)),
    },
    LearningKey {
        name: "rate",
        takes: "0.000001 to 1, or auto",
        help: "The peak learning rate.",
        read: |of| or_word(of.rate, AUTO),
        write: |to, text| store(&mut to.rate, within_or(AUTO, text, 1e-6..=1.0)),
    },
    LearningKey {
        name: "window",
        takes: "100 to 1000000000",
        help: "The rows above which the window grows more slowly than the data. \
               In the preset gpu, the default depends on the board.",
        read: |of| of.window_floor.to_string(),
        write: |to, text| store(&mut to.window_floor, within(text, 100..=ROWS_MAX)),
    },
    LearningKey {
        name: "row-percent",
        takes: "1 to 100",
        help: "The share of decisions that get the whole budget and become rows.",
        read: |of| of.full_percent.to_string(),
        write: |to, text| store(&mut to.full_percent, within(text, 1..=100)),
    },
    LearningKey {
        name: "draws",
        takes: "1 to 100",
        help: "The rows that training draws for each new one.",
        read: |of| (of.reuse_percent / 100).to_string(),
        write: |to, text| {
            to.reuse_percent = 100 * within::<u64>(text, 1..=100)?;
            Ok(())
        },
    },
    recipe_key!(
        "opening",
        opening,
        0,
        "The first decisions of a game, which are random or sampled."
    ),
    recipe_key!(
        "root-visits",
        root_visits,
        1,
        "The simulations for each root move that a search considers."
    ),
    recipe_key!(
        "value-weight",
        value_weight,
        1,
        "The weight of values against the policy in a search."
    ),
    LearningKey {
        name: "tactics",
        takes: "off, quick or thorough",
        help: "The care with which self-play takes wins in one turn and avoids allowing them. Unless it is off, a search of two players also counts material.",
        read: |of| of.recipe.tactics.to_string(),
        write: |to, text| store(&mut to.recipe.tactics, variant(text)),
    },
    recipe_key!(
        "quick-percent",
        quick_percent,
        0,
        "The share of the budget for a decision that becomes no row."
    ),
    LearningKey {
        name: "material-percent",
        takes: "0 to 100, or auto",
        help: "The share of a value that comes from counting material. With auto, which is the default on the large boards, it falls with the games.",
        read: |of| {
            let percent = of.recipe.material_percent;
            or_word((!of.outgrows_material).then_some(percent), AUTO)
        },
        write: |to, text| {
            let percent = within_or(AUTO, text, 0..=100)?;
            (to.outgrows_material, to.recipe.material_percent) =
                (percent.is_none(), percent.unwrap_or(0));
            Ok(())
        },
    },
    recipe_key!(
        "search-target-percent",
        search_target_percent,
        0,
        "The share of the value target that comes from the next searches."
    ),
    recipe_key!(
        "side-heads-percent",
        side_heads_percent,
        0,
        "The weight of the heads for owners, ranks and scores."
    ),
    LearningKey {
        name: "optimizer",
        takes: "soap or adamw",
        help: "The optimiser.",
        read: |of| of.recipe.optimizer.to_string(),
        write: |to, text| store(&mut to.recipe.optimizer, variant(text)),
    },
    LearningKey {
        name: "games",
        takes: "1 to 100000, or auto",
        help: "The games per self-play job.",
        read: |of| or_word(of.games_per_job, AUTO),
        write: |to, text| store(&mut to.games_per_job, within_or(AUTO, text, 1..=GAMES_MAX)),
    },
    LearningKey {
        name: "job-time",
        takes: "1s to 1h, or auto",
        help: "The intended length of a job.",
        read: |of| or_word(of.job_time, AUTO),
        write: |to, text| store(&mut to.job_time, unless(AUTO, text, job_time)),
    },
    LearningKey {
        name: "temperature",
        takes: "a schedule such as step:1:15, or auto",
        help: "The temperature in self-play; auto is 1 during the opening.",
        read: |of| or_word(of.temperature, AUTO),
        write: |to, text| store(&mut to.temperature, unless(AUTO, text, parsed)),
    },
    LearningKey {
        name: "engines",
        takes: "a mix such as gumbel=9,random=1",
        help: "The engines in self-play.",
        read: |of| of.engines.to_string(),
        write: |to, text| store(&mut to.engines, engines(text)),
    },
    LearningKey {
        name: "pie-rule",
        takes: "on or off",
        help: "Offers the swap in two-player self-play.",
        read: |of| on_or_off(of.pie_rule),
        write: |to, text| store(&mut to.pie_rule, switch(text)),
    },
    LearningKey {
        name: "training-rows",
        takes: "1 to 1000000000",
        help: "The new rows between trainings. Unless it is set, it may rise with the games.",
        read: |of| of.rows_step.to_string(),
        write: |to, text| {
            let rows = within(text, 1..=ROWS_MAX)?;
            (to.rows_first, to.rows_step) = (rows, rows);
            Ok(())
        },
    },
    LearningKey {
        name: "verdict-rows",
        takes: "1 to 1000000000, or auto",
        help: "The new rows between verdicts.",
        read: |of| or_word((!of.spaces_verdicts).then_some(of.rows_judged), AUTO),
        write: |to, text| {
            let rows = within_or(AUTO, text, 1..=ROWS_MAX)?;
            to.spaces_verdicts = rows.is_none();
            to.rows_judged = rows.unwrap_or(to.rows_judged);
            Ok(())
        },
    },
    LearningKey {
        name: "selfplay-device",
        takes: "auto, any or cuda",
        help: "The devices that play self-play games.",
        read: |of| word(&of.selfplay_device),
        write: |to, text| store(&mut to.selfplay_device, choice(text)),
    },
    LearningKey {
        name: "train-device",
        takes: "auto, any or cuda",
        help: "The devices that train.",
        read: |of| word(&of.train_device),
        write: |to, text| store(&mut to.train_device, choice(text)),
    },
    LearningKey {
        name: "match-device",
        takes: "auto, any or cuda",
        help: "The devices that play matches.",
        read: |of| word(&of.match_device),
        write: |to, text| store(&mut to.match_device, choice(text)),
    },
    LearningKey {
        name: "transfer",
        takes: "on or off",
        help: "Tries the champion of two players, or of the small board.",
        read: |of| on_or_off(of.transfer),
        write: |to, text| store(&mut to.transfer, switch(text)),
    },
    LearningKey {
        name: "target",
        takes: "1 to 100, or off",
        help: "The percent of wins against the heuristic that is enough.",
        read: |of| or_word(of.effort.target, OFF),
        write: |to, text| store(&mut to.effort.target, within_or(OFF, text, 1..=100)),
    },
    LearningKey {
        name: "at-target",
        takes: "slow or stop",
        help: "What happens at the target; slow quarters the weight.",
        read: |of| word(&of.effort.at_target),
        write: |to, text| store(&mut to.effort.at_target, choice(text)),
    },
    LearningKey {
        name: "stall-after",
        takes: "1 to 100, or off",
        help: "The rejections in a row that halve the weight. Narrow leads do not count.",
        read: |of| or_word(of.effort.stall_after, OFF),
        write: |to, text| store(&mut to.effort.stall_after, within_or(OFF, text, 1..=100)),
    },
    LearningKey {
        name: "floor",
        takes: "1 to 8, or off",
        help: "The least percent of the time.",
        read: |of| or_word(of.effort.floor, OFF),
        write: |to, text| store(&mut to.effort.floor, within_or(OFF, text, 1..=FLOOR_MAX)),
    },
    LearningKey {
        name: "keep-games",
        takes: "a number of MiB, or a size",
        help: "The size of all games beyond which the oldest are deleted. The training window always stays.",
        read: |of| format!("{}MiB", of.keep_games_mib),
        write: |to, text| store(&mut to.keep_games_mib, parse_mebibytes(text)),
    },
    LearningKey {
        name: "keep-networks",
        takes: "a number of MiB, or a size",
        help: "The size of all networks beyond which the oldest are deleted. Candidates and two champions always stay.",
        read: |of| format!("{}MiB", of.keep_networks_mib),
        write: |to, text| store(&mut to.keep_networks_mib, parse_mebibytes(text)),
    },
];

/// Returns the setting that holds `key` for one configuration, or for all.
pub fn setting_key(configuration: Option<&ConfigurationName>, key: &str) -> String {
    match configuration {
        Some(name) => format!("{PREFIX}{name}.{key}"),
        None => format!("{PREFIX}{key}"),
    }
}

/// Describes the settings under `learning.`, with the defaults that follow from `start`.
pub(crate) fn specs(start: &StartOptions) -> Vec<SettingSpec> {
    let without_weights = StartOptions {
        configurations: WeightedConfigurations::default(),
        ..start.clone()
    };
    let mut specs = parameter_specs(None, &without_weights);
    for name in Configuration::ALL.map(ConfigurationName::from) {
        specs.extend(parameter_specs(Some(&name), start));
        let is_learned = start.configurations.names().any(|known| *known == name);
        let state = SettingSpec::new(
            setting_key(Some(&name), STATE),
            "learning, paused or removed",
            "Says whether the configuration gets jobs. Unless it is set, those of the start options do.",
            |_, text| choice::<ListState>(text).map(drop),
        );
        let default = is_learned.then(|| word(&ListState::Learning));
        specs.push(state.with(SettingRole::Specific { general: None }, default));
    }
    let recorded = [
        SettingSpec::new(
            START,
            "JSON",
            "The start options of the first leader, from which the defaults of the other learning settings follow.",
            |_, text| text.parse::<StartOptions>().map(drop),
        ),
        SettingSpec::new(
            SHARES,
            "text",
            "The shares of time that version 0.1.0 worked out. Nothing reads them.",
            |_, _| Ok(()),
        ),
        SettingSpec::new(
            NETWORK_VERSION_KEY,
            "text",
            "The version of the networks that workers of 47a9616 train. Newer workers always train version 2.",
            |_, _| Ok(()),
        ),
    ];
    specs.extend(recorded.map(|spec| spec.with(SettingRole::Recorded, None)));
    specs
}

/// Describes [`KEYS`] for one configuration, or for all. Those for all have the defaults of a small board.
fn parameter_specs(
    configuration: Option<&ConfigurationName>,
    start: &StartOptions,
) -> Vec<SettingSpec> {
    let name = configuration.map_or_else(|| Configuration::ALL[0].into(), Clone::clone);
    let defaults = LearningList::defaults(&name, start);
    let specs = KEYS.iter().zip(defaults).map(|(key, default)| {
        let name = name.clone();
        let check = move |_: &str, text: &str| {
            let mut settings = LoopSettings::preset(Preset::Tiny, name.clone(), Seed(0));
            (key.write)(&mut settings, text)
        };
        let role = configuration.map_or(SettingRole::General, |_| SettingRole::Specific {
            general: Some(setting_key(None, key.name)),
        });
        let setting = setting_key(configuration, key.name);
        SettingSpec::new(setting, key.takes, key.help, check).with(role, Some(default.value))
    });
    specs.collect()
}

pub fn parse_weight(text: &str) -> Result<u32, String> {
    within(text, 1..=1_000)
        .map_err(|_| format!("`{text}` is not a weight: expected a whole number from 1 to 1000"))
}

pub fn word(choice: &impl ValueEnum) -> String {
    let value = choice.to_possible_value();
    value.map_or_default(|value| value.get_name().to_owned())
}

pub(super) fn choice<T: ValueEnum>(text: &str) -> Result<T, String> {
    T::from_str(text, false).map_err(|_| {
        let words: Vec<_> = T::value_variants().iter().map(word).collect();
        format!("`{text}` is not one of {}", words.join(", "))
    })
}

fn store<T>(field: &mut T, value: Result<T, String>) -> Result<(), String> {
    *field = value?;
    Ok(())
}

fn parsed<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse::<T>().map_err(|error| error.to_string())
}

/// Parses the name that a variant has in JSON.
fn variant<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    T::deserialize(StrDeserializer::<Error>::new(text)).map_err(|error| error.to_string())
}

fn within<T: FromStr + PartialOrd + Display>(
    text: &str,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    let (least, most) = range.into_inner();
    number.ok_or_else(|| format!("`{text}` is not a number from {least} to {most}"))
}

fn within_or<T: FromStr + PartialOrd + Display>(
    none: &str,
    text: &str,
    range: RangeInclusive<T>,
) -> Result<Option<T>, String> {
    unless(none, text, |text| within(text, range))
}

/// Parses `text`, or returns `None` if it is the word `none`.
fn unless<T>(
    none: &str,
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let value = (text != none).then(|| parse(text)).transpose();
    value.map_err(|reason| format!("{reason} (`{none}` is allowed too)"))
}

fn or_word(value: Option<impl Display>, none: &str) -> String {
    value.map_or_else(|| none.to_owned(), |value| value.to_string())
}

fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        OFF => Ok(false),
        _ => Err(format!("`{text}` is neither on nor off")),
    }
}

fn on_or_off(is_on: bool) -> String {
    or_word(is_on.then_some("on"), OFF)
}

fn job_time(text: &str) -> Result<Millis, String> {
    let time = parse_duration(text)?;
    let is_allowed = (1_000..=3_600_000).contains(&time.as_millis());
    is_allowed.ok_or_else(|| format!("`{text}` is not a time from 1s to 1h"))?;
    Ok(time.into())
}

fn engines(text: &str) -> Result<EngineMix, String> {
    let engines: EngineMix = parsed(text)?;
    let searches = engines.shares().any(|(engine, _)| engine.searches());
    let advice = "add an engine that searches, such as gumbel";
    searches.ok_or_else(|| format!("`{text}` yields no training rows: {advice}"))?;
    Ok(engines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::settings;

    #[test]
    fn errors_name_the_key_and_the_allowed_values() {
        for (key, value, reason) in [
            ("learning.shape", "huge", "expected tiny, small"),
            ("learning.budget", "plenty", "throughput (64)"),
            ("learning.budget", "1", "2 simulations at least"),
            ("learning.batch", "9000", "16 to 8192"),
            ("learning.shapes", "tiny", "the nearest is learning.shape"),
            ("learning.hex9_2p.weight", "1", "hex8"),
            ("learning.hex8_2p.weight", "0", "1 to 1000"),
            ("learning.hex8_2p.rate", "NaN", "0.000001 to 1"),
            ("learning.hex8_2p.engines", "random", "no training rows"),
            ("learning.hex8_2p.state", "on", "learning, paused"),
            (START, "{}", "missing field"),
        ] {
            let error = settings().check(key, value).unwrap_err();
            assert!(error.contains(key) && error.contains(reason), "{error}");
        }
    }

    #[test]
    fn every_shown_value_can_be_set() {
        for preset in Preset::value_variants() {
            let mut settings = LoopSettings::preset(*preset, "hex8_2p".parse().unwrap(), Seed(1));
            for key in KEYS {
                let shown = (key.read)(&settings);
                (key.write)(&mut settings, &shown).unwrap();
                assert_eq!((key.read)(&settings), shown, "{}", key.name);
            }
        }
    }
}
