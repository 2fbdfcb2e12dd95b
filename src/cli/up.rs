//! `up`: runs a whole cluster on this machine.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use riftmesh_base::duration::parse_duration;
use riftmesh_learning::device::choice::DeviceChoice;
use riftmesh_selfplay::planner::settings::Preset;
use riftmesh_selfplay::planner::start::WeightedConfigurations;
use riftmesh_selfplay::planner::tuning::Tuning;

use crate::cli::Exit;
use crate::cli::common::values::check_job_folder;
use crate::up::{Until, UpOptions};

/// Options of `up`. An omitted option keeps the value saved in the directory, if any, or else its default.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  riftmesh up                                  until Ctrl-C; the same command resumes later
  riftmesh up --for 15m                        a quarter of an hour, then a report
  riftmesh up --once                           until the first verdict on a trained network
  riftmesh up --configuration square8_2p --dir ./square8 --port 7800
  riftmesh up --configuration hex8_2p,square8_2p=2
  riftmesh up --configuration square19_2p --from builtin
  riftmesh up --shape small --budget throughput
  riftmesh up --preset gpu --device cuda:0     with a build for CUDA
Ports --port, --port + 1, ... are used, one per node, both UDP (between nodes) and TCP (HTTP), on loopback.")]
pub struct UpArgs {
    /// Number of voters, the nodes that replicate the cluster's state: 1, 3 or 5 [default: 3]
    #[arg(long)]
    voters: Option<u16>,
    /// Number of workers, the nodes that run jobs [default: 1]
    #[arg(long)]
    workers: Option<u16>,
    /// Jobs each worker runs at once [default: the machine's cores, shared between the workers; at least 6 for a single
    /// worker with a GPU]
    #[arg(long)]
    slots: Option<u16>,
    /// Boards and numbers of players to train, with optional weights, or `all` [default: hex8_2p]
    #[arg(long)]
    configuration: Option<WeightedConfigurations>,
    /// Start from `builtin` or a model's folder, adapted to each configuration that has no network yet [default: learn
    /// from nothing]
    #[arg(long, value_name = "MODEL", conflicts_with = "once")]
    from: Option<PathBuf>,
    /// Preset for the training settings [default: tiny]
    #[arg(long, value_enum)]
    preset: Option<Preset>,
    #[command(flatten)]
    tuning: Tuning,
    /// Device for the jobs: cpu, cuda:0, wgpu:0, or auto to use a GPU if there is one. The first worker owns a GPU, and
    /// any others use the CPU [default: cpu]
    #[arg(long)]
    device: Option<DeviceChoice>,
    /// Directory for all cluster data; created if missing, resumed otherwise
    #[arg(long, default_value = "./riftmesh-data")]
    dir: PathBuf,
    /// First of the loopback ports [default: 7700]
    #[arg(long)]
    port: Option<u16>,
    /// Random seed of the training run [default: 1]
    #[arg(long)]
    seed: Option<u64>,
    /// Exit once the first trained network of any configuration has been promoted or rejected
    #[arg(long, conflicts_with = "duration")]
    once: bool,
    /// Print a report and exit after this time, such as `90s`, `15m`, `2h`
    #[arg(long = "for", id = "duration", value_parser = parse_duration)]
    duration: Option<Duration>,
}

pub fn run(args: UpArgs) -> anyhow::Result<Exit> {
    let until = match (args.once, args.duration) {
        (true, _) => Until::FirstVerdict,
        (false, Some(duration)) => Until::Elapsed(duration),
        (false, None) => Until::Interrupted,
    };
    check_job_folder(&args.dir)?;
    let options = UpOptions {
        dir: args.dir,
        voters: args.voters,
        workers: args.workers,
        slots: args.slots,
        configuration: args.configuration,
        from: args.from,
        preset: args.preset,
        tuning: args.tuning,
        device: args.device,
        port: args.port,
        seed: args.seed,
    };
    Ok(if crate::up::run(&options, until)? {
        Exit::Ok
    } else {
        Exit::Failed
    })
}
