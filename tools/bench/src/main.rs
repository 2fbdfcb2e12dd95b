//! Measures the queue of three real voters, in turns with three NATS servers and three RabbitMQ nodes. It prints a line
//! of JSON for each turn, and then the medians. `cargo xtask bench queue` builds and runs it.
//!
//! It is a program of its own, because cargo builds an example with the features that only tests need.

mod cluster;
mod flow;
mod nats;
mod rabbitmq;
mod servers;
mod trials;

use std::collections::BTreeMap;
use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, ValueEnum};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

type Figures = BTreeMap<&'static str, f64>;

/// Measure the queue of three real voters beside NATS JetStream and RabbitMQ
#[derive(Parser)]
#[command(
    after_help = "Example:\n  cargo xtask bench queue -- riftmesh nats --slots 16 --seconds 10"
)]
struct Plan {
    /// The trials of each round
    #[arg(default_values = ["riftmesh", "nats", "rabbitmq", "backlog", "latency", "idle"])]
    trials: Vec<Trial>,
    /// The length of a turn
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..86_400))]
    seconds: u64,
    /// The number of turns of each trial
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The number of busy workers
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    workers: u16,
    /// The slots of each worker, which are also a broker's prefetch; each value gets its own turns
    #[arg(long, value_delimiter = ',', default_value = "1,16", value_parser = clap::value_parser!(u16).range(1..=64))]
    slots: Vec<u16>,
    /// The number of workers in the trial `idle`
    #[arg(long, default_value_t = 1_000)]
    idle_workers: u16,
    /// The number of waiting jobs in the trial `backlog`
    #[arg(long, default_value_t = 200_000)]
    backlog: usize,
    /// The voters' log engine
    #[arg(long, default_value = "sled", value_parser = ["sled", "segments"])]
    engine: String,
    /// The voters' program [default: `riftmesh` beside this one]
    #[arg(long)]
    program: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Trial {
    /// Jobs a second, with their submission
    Riftmesh,
    /// The same with a work queue of JetStream; needs nats-server
    Nats,
    /// The same with a quorum queue; needs rabbitmq-server
    Rabbitmq,
    /// Our rate beside waiting jobs in 1,000 classes, which are then cancelled
    Backlog,
    /// The time from a submission to its start at an idle worker
    Latency,
    /// The leader's cost of many workers, first idle and then with long jobs
    Idle,
}

impl Plan {
    fn length(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// Returns the turns of one round, with the systems that are compared next to each other.
    fn turns(&self) -> Vec<(u16, Trial)> {
        let mut turns = Vec::new();
        for &trial in &self.trials {
            match trial {
                Trial::Latency => turns.push((1, trial)),
                Trial::Idle => turns.push((16, trial)),
                _ => turns.extend(self.slots.iter().map(|slots| (*slots, trial))),
            }
        }
        turns.sort_unstable();
        turns
    }

    async fn run(&self, trial: Trial, slots: u16, folder: &Path) -> anyhow::Result<Figures> {
        match trial {
            Trial::Riftmesh => trials::rate(self, slots, folder, 0).await,
            Trial::Nats => nats::rate(self, slots, folder).await,
            Trial::Rabbitmq => rabbitmq::rate(self, slots, folder).await,
            Trial::Backlog => trials::rate(self, slots, folder, self.backlog).await,
            Trial::Latency => trials::latency(self, folder).await,
            Trial::Idle => trials::idle(self, slots, folder).await,
        }
    }
}

fn main() -> anyhow::Result<()> {
    let plan = Plan::parse();
    riftmesh_httpd::open_files::raise_limit();
    let mut seen = BTreeMap::<_, BTreeMap<_, Vec<f64>>>::new();
    for round in 1..=plan.rounds {
        for (slots, trial) in plan.turns() {
            let figures = take_turn(&plan, trial, slots)?;
            print(&plan, (slots, trial), &round.to_string(), &figures)?;
            for (name, value) in figures {
                let turn = seen.entry((slots, trial)).or_default();
                turn.entry(name).or_default().push(value);
            }
        }
    }
    for (turn, figures) in seen.into_iter().filter(|_| plan.rounds > 1) {
        let medians = figures
            .into_iter()
            .map(|(name, values)| (name, quantile(values, 0.5)));
        print(&plan, turn, "median", &medians.collect())?;
    }
    Ok(())
}

/// Runs a trial with new servers, and on a runtime of its own, so that nothing of it outlives the turn.
fn take_turn(plan: &Plan, trial: Trial, slots: u16) -> anyhow::Result<Figures> {
    // Beside the program, because the system's folder may be in memory, where a sync costs nothing.
    let folder = tempfile::tempdir_in(std::env::current_exe()?.with_file_name(""))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let figures = runtime.block_on(async {
        let mut terminated = signal(SignalKind::terminate())?;
        tokio::select! {
            figures = plan.run(trial, slots, folder.path()) => figures,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("it was interrupted"),
            _ = terminated.recv() => anyhow::bail!("it was terminated"),
        }
    });
    figures.with_context(|| {
        format!(
            "{trial:?} has failed; its logs are in {}",
            folder.keep().display()
        )
    })
}

fn print(
    plan: &Plan,
    (slots, trial): (u16, Trial),
    round: &str,
    figures: &Figures,
) -> std::io::Result<()> {
    let name = format!("{trial:?}").to_lowercase();
    let mut line = json!({"trial": name, "slots": slots, "round": round, "seconds": plan.seconds});
    if !matches!(trial, Trial::Nats | Trial::Rabbitmq) {
        line["engine"] = json!(plan.engine);
    }
    for (name, value) in figures {
        line[name] = json!((value * 100.0).round() / 100.0);
    }
    writeln!(stdout(), "{line}")
}

fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let place = (values.len() as f64 * share) as usize;
    values.get(place).copied().unwrap_or(f64::NAN)
}
