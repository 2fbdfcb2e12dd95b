//! `learn`: shows and changes what the cluster learns.

use anyhow::ensure;
use clap::{Args, Subcommand};
use indicatif::HumanCount;
use riftmesh_api::answers::{Envelope, LearningAnswer, LearningState, ProgressAnswer, ValueSource};
use riftmesh_api::client::AskError;
use riftmesh_api::orders::Order;
use riftmesh_base::ConfigurationName;
use riftmesh_rules::{Configuration, UnknownConfiguration};
use riftmesh_selfplay::planner::keys::{KEYS, ListState, STATE, parse_weight, setting_key, word};
use riftmesh_selfplay::planner::start::WeightedConfigurations;
use riftmesh_selfplay::workload;

use crate::cli::Exit;
use crate::cli::common::order::send_order;
use crate::cli::common::query::{AskArgs, print_envelope};
use crate::cli::common::values::parse_configuration;
use crate::output::status::{champion_number, percent};
use crate::output::{Table, json, or_dash, print_line, wrapped};

#[derive(Debug, Subcommand)]
pub enum LearnCommand {
    /// List the configurations with their shares of time, and the reason for each
    #[command(after_help = "\
SHARE is the part of the time that a configuration should get, and USED what it
got. ROWS DUE are the rows that self-play has to add before the next training.
TRAINED estimates the share of recent rows that training reads.

Examples:
  riftmesh learn list
  riftmesh learn list --json
Exit codes: 0 shown, 3 no node answered")]
    List(AskArgs),
    /// Show each effective value and where it comes from
    #[command(after_help = "\
Examples:
  riftmesh learn show
  riftmesh learn show hex8_2p --json
Exit codes: 0 shown, 1 not on the list, 3 no node answered")]
    Show {
        /// Show only this configuration
        #[arg(value_parser = parse_configuration)]
        configuration: Option<ConfigurationName>,
        #[command(flatten)]
        ask: AskArgs,
    },
    /// Set a value for one configuration, or for all
    #[command(after_help = set_help())]
    Set(SetValueArgs),
    /// Take back a value that was set
    #[command(after_help = set_help())]
    Unset(UnsetValueArgs),
    /// Start learning configurations
    #[command( after_help = LIST_EXAMPLES)]
    Add(ListChangeArgs),
    /// Give configurations no new jobs; running jobs finish
    #[command(after_help = LIST_EXAMPLES)]
    Pause(ListChangeArgs),
    /// Give paused configurations jobs again
    #[command(after_help = LIST_EXAMPLES)]
    Resume(ListChangeArgs),
    /// End the jobs of configurations; their games and models stay
    #[command(after_help = LIST_EXAMPLES)]
    Remove(ListChangeArgs),
}

pub fn run(command: LearnCommand) -> anyhow::Result<Exit> {
    match command {
        LearnCommand::List(ask) => print(&ask, &listed(&ask)?, table),
        LearnCommand::Show { configuration, ask } => show(configuration.as_ref(), &ask),
        LearnCommand::Set(args) => set(args),
        LearnCommand::Unset(args) => {
            let key = setting_key(args.configuration.0.as_ref(), &args.key);
            args.writer.write(vec![(key, None)])
        }
        LearnCommand::Add(args) => write_states(&args, ListState::Learning, None),
        LearnCommand::Resume(args) => set_state(&args, ListState::Learning),
        LearnCommand::Pause(args) => set_state(&args, ListState::Paused),
        LearnCommand::Remove(args) => set_state(&args, ListState::Removed),
    }
}

fn listed(ask: &AskArgs) -> Result<Envelope<Vec<ProgressAnswer>>, AskError> {
    let mut envelope: Envelope<Vec<ProgressAnswer>> = ask.client().get("/v1/progress")?;
    let is_listed = |it: &LearningAnswer| it.state != LearningState::Removed;
    let all = &mut envelope.answer;
    all.retain(|it| it.learning.as_ref().is_some_and(is_listed));
    Ok(envelope)
}

/// Prints the answer as JSON, or as the lines that `lines` makes of the configurations.
fn print(
    ask: &AskArgs,
    envelope: &Envelope<Vec<ProgressAnswer>>,
    lines: fn(&[(&ProgressAnswer, &LearningAnswer)]) -> Vec<String>,
) -> anyhow::Result<Exit> {
    print_envelope(ask, envelope, |all| {
        let all = all.iter();
        let all = Vec::from_iter(all.filter_map(|it| Some((it, it.learning.as_ref()?))));
        if all.is_empty() {
            print_line(
                "no configuration is on the list; add one with `riftmesh learn add hex8_2p`",
            );
        } else {
            lines(&all).iter().for_each(|line| print_line(line));
        }
    })
}

fn table(all: &[(&ProgressAnswer, &LearningAnswer)]) -> Vec<String> {
    let teacher = |it: &LearningAnswer| or_dash(it.transferred_from.map(|model| model.short()));
    Table::of(all)
        .whole("CONFIGURATION", |(it, _)| &it.configuration)
        .whole("SHARE", |(_, learning)| percent(learning.share))
        .whole("USED", |(_, learning)| or_dash(learning.used.map(percent)))
        .wide("GAMES", |(it, _)| it.games)
        .wide("CHAMPION", |(it, _)| champion_number(it))
        .wide("TRANSFERRED FROM", |(_, learning)| teacher(learning))
        .whole("ROWS DUE", |(_, learning)| {
            or_dash(learning.rows_to_training)
        })
        .whole("TRAINED", |(it, _)| or_dash(it.trained.map(percent)))
        .cut("REASON", |(_, learning)| &learning.reason)
        .lines()
}

fn show(only: Option<&ConfigurationName>, ask: &AskArgs) -> anyhow::Result<Exit> {
    let mut envelope = listed(ask)?;
    if let Some(name) = only {
        envelope.answer.retain(|it| it.configuration == *name);
        ensure!(
            !envelope.answer.is_empty(),
            "this cluster does not learn {name}; `riftmesh learn add {name}` starts it"
        );
    }
    print(ask, &envelope, |all| all.iter().flat_map(lines).collect())
}

fn lines((progress, learning): &(&ProgressAnswer, &LearningAnswer)) -> Vec<String> {
    let values = Table::of(&learning.values)
        .whole("KEY", |it| &it.key)
        .cut("VALUE", |it| &it.value)
        .whole("FROM", |it| match it.source {
            ValueSource::Configuration => "set for it",
            ValueSource::All => "set for all",
            ValueSource::StartOption => "start option",
            ValueSource::Board => "board",
            ValueSource::Preset => "preset",
        })
        .cut("NOW", |it| it.chosen.as_deref().unwrap_or_default())
        .lines();
    [summary(progress, learning), values, vec![String::new()]].concat()
}

fn summary(progress: &ProgressAnswer, learning: &LearningAnswer) -> Vec<String> {
    let used = (learning.used).map_or_default(|used| format!(" (used {})", percent(used)));
    let (share, reason) = (percent(learning.share), &learning.reason);
    let share = match learning.state {
        LearningState::Learning => format!("{share} of the time{used}: {reason}"),
        _ => reason.clone(),
    };
    let mut facts = vec![format!("{} games", HumanCount(progress.games))];
    let champion = progress.champion.as_ref();
    facts.extend(champion.map(|it| format!("champion #{}", it.number)));
    facts.extend(learning.rows_to_training.map(|rows| match rows {
        0 => "a training is due or running".to_owned(),
        rows => format!("{} rows until the next training", HumanCount(rows)),
    }));
    let origin = learning
        .transferred_from
        .map(|model| format!("descends from the teacher's network {}", model.short()));
    let texts = [share, facts.join(", ")].into_iter().chain(origin);
    let lines = wrapped(texts.map(|text| vec![text]), 0, 66);
    let names = std::iter::once(progress.configuration.as_str()).chain(std::iter::repeat(""));
    names
        .zip(lines)
        .map(|(name, line)| format!("{name:<14}{line}"))
        .collect()
}

const LIST_EXAMPLES: &str = "\
Examples:
  riftmesh learn add hex8_3p,square8_2p=2
  riftmesh learn pause all
  riftmesh learn resume hex8_3p
  riftmesh learn remove hexagonal_4p
Exit codes: 0 done, 1 refused, 3 no node answered, 4 outcome unknown";

fn set_help() -> String {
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
    let name = (text != "all").then(|| parse_configuration(text));
    name.transpose().map(OneOrAll)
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

fn set(args: SetValueArgs) -> anyhow::Result<Exit> {
    let name = args.configuration.0.as_ref();
    let weight = args.weight.map(|it| ("weight".to_owned(), it.to_string()));
    let values = args.key.zip(args.value).into_iter().chain(weight);
    let settings = values.map(|(key, value)| (setting_key(name, &key), Some(value)));
    args.writer.write(settings.collect())
}

/// Runs `learn pause`, `resume` or `remove`, for which `all` means all that are on the list.
fn set_state(args: &ListChangeArgs, state: ListState) -> anyhow::Result<Exit> {
    write_states(args, state, Some(listed(&args.writer.ask)?.answer))
}

/// Writes the weights and the state of the named configurations. With `known`, it writes only to those.
fn write_states(
    args: &ListChangeArgs,
    state: ListState,
    known: Option<Vec<ProgressAnswer>>,
) -> anyhow::Result<Exit> {
    let named: WeightedConfigurations = args.configurations.iter().cloned().collect();
    let is_all = named.names().count() == Configuration::ALL.len();
    let mut settings = Vec::new();
    for name in named.names() {
        if let Some(known) = &known
            && known.iter().all(|known| known.configuration != *name)
        {
            ensure!(
                is_all,
                "this cluster does not learn {name}; see `riftmesh learn list`"
            );
            continue;
        }
        let setting = |key, value| (setting_key(Some(name), key), Some(value));
        let weight = named.weight(name);
        settings.extend(weight.map(|weight| setting("weight", weight.to_string())));
        settings.push(setting(STATE, word(&state)));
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
