//! `learn set`, `unset`, `add`, `pause`, `resume` and `remove`, which all write settings.

use anyhow::ensure;
use clap::Args;
use riftmesh_api::orders::Order;
use riftmesh_base::ConfigurationName;
use riftmesh_rules::{Configuration, UnknownConfiguration};
use riftmesh_selfplay::planner::keys::{KEYS, ListState, STATE, parse_weight, setting_key, word};
use riftmesh_selfplay::planner::start::WeightedConfigurations;
use riftmesh_selfplay::workload;

use super::list::listed;
use crate::cli::Exit;
use crate::cli::common::order::send_order;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;
use crate::output::{json, print_line, wrapped};

pub const LIST_EXAMPLES: &str = "\
Examples:
  riftmesh learn add hex8_3p,square8_2p=2
  riftmesh learn pause all
  riftmesh learn resume hex8_3p
  riftmesh learn remove hexagonal_4p
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown";

pub fn set_help() -> String {
    let rows = KEYS.iter().map(|key| {
        let text = format!("{} Takes {}.", key.help, key.takes);
        vec![key.name.to_owned(), text]
    });
    let keys = wrapped(rows, 2, 80);
    format!(
        "\
Keys:
{}

Examples:
  riftmesh learn set hex8_2p --weight 3
  riftmesh learn set square19_2p shape small
  riftmesh learn set all target 90
  riftmesh learn unset square19_2p shape
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown",
        keys.join("\n")
    )
}

/// One configuration, or `None` for all.
#[derive(Debug, Clone)]
struct OneOrAll(Option<ConfigurationName>);

fn one_or_all(text: &str) -> Result<OneOrAll, UnknownConfiguration> {
    (text != "all")
        .then(|| parse_configuration(text))
        .transpose()
        .map(OneOrAll)
}

#[derive(Debug, Args)]
struct Writer {
    /// Author to record in `config history`
    #[arg(long, default_value = "operator")]
    by: String,
    #[command(flatten)]
    ask: AskArgs,
}

#[derive(Debug, Args)]
pub struct SetValueArgs {
    /// A configuration such as hex8_2p, or `all` for those without a value of their own
    #[arg(value_parser = one_or_all)]
    configuration: OneOrAll,
    /// One of the keys below
    #[arg(requires = "value", required_unless_present = "weight")]
    key: Option<String>,
    /// The new value
    #[arg(allow_negative_numbers = true)]
    value: Option<String>,
    /// Share of time relative to the other configurations, 1 to 1000
    #[arg(long, value_parser = parse_weight)]
    weight: Option<u32>,
    #[command(flatten)]
    writer: Writer,
}

#[derive(Debug, Args)]
pub struct UnsetValueArgs {
    /// A configuration such as hex8_2p, or `all`
    #[arg(value_parser = one_or_all)]
    configuration: OneOrAll,
    /// One of the keys below
    key: String,
    #[command(flatten)]
    writer: Writer,
}

#[derive(Debug, Args)]
pub struct ListChangeArgs {
    /// Configurations with optional weights, such as `hex8_2p,square8_2p=2`, or `all`
    #[arg(required = true)]
    configurations: Vec<WeightedConfigurations>,
    #[command(flatten)]
    writer: Writer,
}

pub fn set(args: SetValueArgs) -> anyhow::Result<Exit> {
    let name = args.configuration.0.as_ref();
    let weight = args.weight.map(|it| ("weight".to_owned(), it.to_string()));
    let values = args.key.zip(args.value).into_iter().chain(weight);
    let settings = values.map(|(key, value)| (setting_key(name, &key), Some(value)));
    args.writer.write(settings.collect())
}

pub fn unset(args: &UnsetValueArgs) -> anyhow::Result<Exit> {
    let key = setting_key(args.configuration.0.as_ref(), &args.key);
    args.writer.write(vec![(key, None)])
}

pub fn add(args: &ListChangeArgs) -> anyhow::Result<Exit> {
    let named: WeightedConfigurations = args.configurations.iter().cloned().collect();
    let settings = named
        .names()
        .flat_map(|name| state_settings(name, named.weight(name), ListState::Learning));
    args.writer.write(settings.collect())
}

fn state_settings(
    name: &ConfigurationName,
    weight: Option<u32>,
    state: ListState,
) -> Vec<(String, Option<String>)> {
    let weight = weight.map(|weight| ("weight", weight.to_string()));
    let values = weight.into_iter().chain([(STATE, word(&state))]);
    values
        .map(|(key, value)| (setting_key(Some(name), key), Some(value)))
        .collect()
}

/// Runs `learn pause`, `resume` or `remove`, for which `all` means all that are on the list.
pub fn set_state(args: &ListChangeArgs, state: ListState) -> anyhow::Result<Exit> {
    let named: WeightedConfigurations = args.configurations.iter().cloned().collect();
    let known = listed(&args.writer.ask)?.answer;
    let is_all = named.names().count() == Configuration::ALL.len();
    let mut settings = Vec::new();
    for name in named.names() {
        if known.iter().all(|known| known.configuration != *name) {
            ensure!(
                is_all,
                "this cluster does not learn {name}; see `riftmesh learn list`"
            );
            continue;
        }
        settings.extend(state_settings(name, named.weight(name), state));
    }
    args.writer.write(settings)
}

impl Writer {
    /// Checks all settings, then writes them in order. A value of `None` deletes.
    fn write(&self, settings: Vec<(String, Option<String>)>) -> anyhow::Result<Exit> {
        for (key, value) in &settings {
            if let Some(value) = value {
                let checked = workload::settings().check(key, value);
                checked.map_err(anyhow::Error::msg)?;
            }
        }
        let mut written = Vec::new();
        for (key, value) in settings {
            let order = Order::write_setting(&key, value.clone(), &self.by);
            send_order(&self.ask, order)?;
            match value {
                _ if self.ask.json => written.push(serde_json::json!({"key": key, "value": value})),
                Some(value) => print_line(&format!("{key} = {value}")),
                None => print_line(&format!("{key} is unset")),
            }
        }
        if self.ask.json {
            json(&written)?;
        }
        Ok(Exit::Ok)
    }
}
