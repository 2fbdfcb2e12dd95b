//! The options of `up`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use riftmesh_base::duration::parse_duration;
use riftmesh_learning::device::choice::DeviceChoice;
use riftmesh_selfplay::planner::settings::Preset;
use riftmesh_selfplay::planner::start::WeightedConfigurations;
use riftmesh_selfplay::planner::tuning::Tuning;

/// Options of `up`. An omitted option keeps the value saved in the directory, if any, or else its default.
#[derive(Debug, Default, Args)]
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
    pub(super) voters: Option<u16>,
    /// Number of workers, the nodes that run jobs [default: 1]
    #[arg(long)]
    pub(super) workers: Option<u16>,
    /// Jobs each worker runs at once [default: the machine's cores, shared between the workers; at least 6 for a single
    /// worker with a GPU]
    #[arg(long)]
    pub(super) slots: Option<u16>,
    /// Boards and numbers of players to train, with optional weights, or `all` [default: hex8_2p]
    #[arg(long)]
    pub(super) configuration: Option<WeightedConfigurations>,
    /// Start from `builtin` or a model's folder, adapted to each configuration that has no network yet [default: learn
    /// from nothing]
    #[arg(long, value_name = "MODEL", conflicts_with = "once")]
    pub(super) from: Option<PathBuf>,
    /// Preset for the training settings [default: tiny]
    #[arg(long, value_enum)]
    pub(super) preset: Option<Preset>,
    #[command(flatten)]
    pub(super) tuning: Tuning,
    /// Device for the jobs: cpu, cuda:0, wgpu:0, or auto to use a GPU if there is one. The first worker owns a GPU, and
    /// any others use the CPU [default: cpu]
    #[arg(long)]
    pub(super) device: Option<DeviceChoice>,
    /// Directory for all cluster data; created if missing, resumed otherwise
    #[arg(long, default_value = "./riftmesh-data")]
    pub(super) dir: PathBuf,
    /// First of the loopback ports [default: 7700]
    #[arg(long)]
    pub(super) port: Option<u16>,
    /// Random seed of the training run [default: 1]
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Exit once the first trained network of any configuration has been promoted or rejected
    #[arg(long, conflicts_with = "duration")]
    pub(super) once: bool,
    /// Print a report and exit after this time, such as `90s`, `15m`, `2h`
    #[arg(long = "for", id = "duration", value_parser = parse_duration)]
    pub(super) duration: Option<Duration>,
}
