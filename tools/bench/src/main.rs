//! Measures the queue beside NATS and RabbitMQ, and commits beside etcd, in turns. It prints a line of JSON for each
//! turn, and then the medians. `docs/reference/performance.md` has the commands and the figures.
//!
//! It is a program of its own, because cargo builds an example with the features that only tests need.

mod cluster;
mod consensus;
mod etcd;
mod evaluator;
mod flow;
mod nats;
mod queue;
mod rabbitmq;
mod servers;
mod voter;
mod writers;

use std::collections::BTreeMap;
use std::io::{Write, stdout};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand, ValueEnum};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};

type Figures = BTreeMap<&'static str, f64>;

/// Measure the queue beside NATS JetStream and RabbitMQ, and commits beside etcd
#[derive(Parser)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Example:\n  riftmesh-bench riftmesh nats --slots 16 --seconds 10"
)]
struct Plan {
    #[command(subcommand)]
    helper: Option<Helper>,
    /// The trials of each round
    #[arg(default_values = ["riftmesh", "nats", "rabbitmq"])]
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
    /// The callers of `commits` and `etcd`; each value gets its own turns
    #[arg(long, value_delimiter = ',', default_value = "1,64,512", value_parser = clap::value_parser!(u16).range(1..))]
    callers: Vec<u16>,
    /// The leaders that `failover` kills in a turn
    #[arg(long, default_value_t = 50)]
    kills: usize,
    /// The voters' log engine
    #[arg(long, default_value = "sled", value_parser = ["sled", "segments"])]
    engine: String,
    /// The voters' program in the trial `riftmesh` [default: `riftmesh` beside this one]
    #[arg(long)]
    program: Option<PathBuf>,
}

/// The processes that other benchmarks start.
#[derive(Subcommand)]
enum Helper {
    /// Run one bare voter, for `commits` and `failover`
    Voter {
        number: usize,
        engine: String,
        addresses: Vec<SocketAddr>,
    },
    /// Make or run a network, for inference.py
    #[command(subcommand)]
    Evaluator(evaluator::EvaluatorCommand),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Trial {
    /// Jobs a second, with their submission
    Riftmesh,
    /// The same with a work queue of JetStream; needs nats-server
    Nats,
    /// The same with a quorum queue; needs rabbitmq-server
    Rabbitmq,
    /// Commits a second of three bare voters
    Commits,
    /// The same with three members of etcd; needs etcd
    Etcd,
    /// The time from killing the leader of three bare voters to the next commit
    Failover,
}

impl Trial {
    fn is_of_a_queue(self) -> bool {
        matches!(self, Self::Riftmesh | Self::Nats | Self::Rabbitmq)
    }
}

impl Plan {
    fn length(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// Returns the turns of one round, each with its slots or callers. The systems that are compared come in a row.
    fn turns(&self) -> Vec<(u16, Trial)> {
        let mut turns = Vec::new();
        for &trial in &self.trials {
            let sizes = match trial {
                Trial::Riftmesh | Trial::Nats | Trial::Rabbitmq => &self.slots[..],
                Trial::Commits | Trial::Etcd => &self.callers,
                Trial::Failover => &[0],
            };
            turns.extend(sizes.iter().map(|size| (*size, trial)));
        }
        turns.sort_unstable();
        turns
    }

    async fn run(&self, trial: Trial, size: u16, folder: &Path) -> anyhow::Result<Figures> {
        match trial {
            Trial::Riftmesh => queue::rate(self, size, folder).await,
            Trial::Nats => nats::rate(self, size, folder).await,
            Trial::Rabbitmq => rabbitmq::rate(self, size, folder).await,
            Trial::Commits => consensus::commits(self, size, folder).await,
            Trial::Etcd => etcd::commits(self, size, folder).await,
            Trial::Failover => consensus::failover(self, folder).await,
        }
    }
}

fn main() -> anyhow::Result<()> {
    let plan = Plan::parse();
    match &plan.helper {
        Some(Helper::Voter {
            number,
            engine,
            addresses,
        }) => Runtime::new()?.block_on(voter::run(*number, addresses, engine)),
        Some(Helper::Evaluator(command)) => evaluator::run(command),
        None => take_rounds(&plan),
    }
}

fn take_rounds(plan: &Plan) -> anyhow::Result<()> {
    riftmesh_httpd::open_files::raise_limit();
    let mut seen = BTreeMap::<_, BTreeMap<_, Vec<f64>>>::new();
    for round in 1..=plan.rounds {
        for (size, trial) in plan.turns() {
            let figures = take_turn(plan, trial, size)?;
            print(plan, (size, trial), &round.to_string(), &figures)?;
            for (name, value) in figures {
                let turn = seen.entry((size, trial)).or_default();
                turn.entry(name).or_default().push(value);
            }
        }
    }
    for (turn, figures) in seen.into_iter().filter(|_| plan.rounds > 1) {
        let medians = figures
            .into_iter()
            .map(|(name, values)| (name, quantile(values, 0.5)));
        print(plan, turn, "median", &medians.collect())?;
    }
    Ok(())
}

/// Runs a trial with new servers, and on a runtime of its own, so that nothing of it outlives the turn.
fn take_turn(plan: &Plan, trial: Trial, size: u16) -> anyhow::Result<Figures> {
    // Beside the program, because the system's folder may be in memory, where a sync costs nothing.
    let folder = tempfile::tempdir_in(std::env::current_exe()?.with_file_name(""))?;
    // The load of a queue has one thread, which leaves the other cores to the servers.
    let runtime = if trial.is_of_a_queue() {
        Builder::new_current_thread().enable_all().build()?
    } else {
        Runtime::new()?
    };
    let figures = runtime.block_on(async {
        let mut terminated = signal(SignalKind::terminate())?;
        tokio::select! {
            figures = plan.run(trial, size, folder.path()) => figures,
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
    (size, trial): (u16, Trial),
    round: &str,
    figures: &Figures,
) -> std::io::Result<()> {
    let name = format!("{trial:?}").to_lowercase();
    let mut line = json!({"trial": name, "round": round, "seconds": plan.seconds});
    if trial.is_of_a_queue() {
        line["slots"] = json!(size);
    } else if trial != Trial::Failover {
        line["callers"] = json!(size);
    }
    if !matches!(trial, Trial::Nats | Trial::Rabbitmq | Trial::Etcd) {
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
