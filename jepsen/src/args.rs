//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use riftmesh_jepsen::cluster::Binaries;
use riftmesh_jepsen::nemesis::Fault;
use riftmesh_jepsen::net::Isolation;
use riftmesh_jepsen::plan::{RunPlan, faults_of, read_schedule};
use riftmesh_jepsen::reaper;
use riftmesh_jepsen::run::binary;
use riftmesh_jepsen::site::SiteLayout;
use riftmesh_jepsen::workload::WorkloadKind;

/// Starts a cluster of the real binary, injects faults, and checks the responses that its clients received.
#[derive(Parser)]
#[command(
    after_help = "Exit codes: 0 valid, 1 invalid, 2 unknown (nothing proven), 3 the harness itself failed."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: HarnessCommand,
}

#[derive(Subcommand)]
pub enum HarnessCommand {
    /// Run a cluster under faults
    Run(RunPlanArgs),
    /// Check the history of a run, or any register history (EDN or a Jepsen text log)
    Check(CheckArgs),
    /// Repeat a finished run in a new folder next to it
    Replay {
        /// The run's folder
        folder: PathBuf,
        #[command(flatten)]
        binaries: BinaryArgs,
        #[arg(long, hide = true)]
        in_room: bool,
    },
    /// List workloads and faults
    List,
    /// Cycle through all workloads and faults for hours
    Campaign(CampaignArgs),
    /// Test membership under partitions, loss, address changes and crashes: eight namespaced nodes, one behind NAT
    Mesh {
        /// Folder for the nodes' files; must not exist yet
        #[arg(long)]
        folder: PathBuf,
        /// The binary under test [default: `riftmesh` beside this program]
        #[arg(long)]
        binary: Option<PathBuf>,
        #[arg(long, hide = true)]
        in_room: bool,
    },
    /// Find a shorter fault schedule on which an invalid run still fails; retries, because processes race
    Shrink {
        /// The run's folder
        folder: PathBuf,
        /// Maximum number of runs
        #[arg(long, default_value_t = 30)]
        tries: usize,
        #[command(flatten)]
        binaries: BinaryArgs,
    },
    /// Run a build with planted bugs until each is detected, and print a Markdown table
    Mutants(MutantsArgs),
    /// Kill leftover processes when the harness exits; started by the harness itself
    #[command(name = reaper::COMMAND, hide = true)]
    Reap,
}

#[derive(Args)]
pub struct BinaryArgs {
    /// The binary under test [default: `riftmesh` beside this program]
    #[arg(long)]
    pub binary: Option<PathBuf>,
    /// Another build of the same level, for the fault mix-versions
    #[arg(long)]
    pub binary_other: Option<PathBuf>,
    /// A build of a lower level, for the fault upgrade. Otherwise the last of several workers runs it
    #[arg(long)]
    pub binary_old: Option<PathBuf>,
}

impl BinaryArgs {
    pub fn find(self) -> anyhow::Result<Binaries> {
        Ok(Binaries {
            other: self.other()?,
            old: self.old()?,
            tested: binary(self.binary)?,
        })
    }

    fn other(&self) -> anyhow::Result<Option<PathBuf>> {
        let other = self.binary_other.as_ref().map(std::path::absolute);
        other.transpose().context("--binary-other")
    }

    fn old(&self) -> anyhow::Result<Option<PathBuf>> {
        let old = self.binary_old.as_ref().map(std::path::absolute);
        old.transpose().context("--binary-old")
    }
}

#[derive(Args)]
pub struct RunPlanArgs {
    /// Node isolation; disk faults need namespaces
    #[arg(long)]
    pub net: Isolation,
    /// Client workloads
    #[arg(long, value_delimiter = ',', default_value = "register")]
    pub workload: Vec<WorkloadKind>,
    /// Fault names and groups (see `list`); each is injected once per round
    #[arg(long, default_value = "kill-leader,kill-follower,pause")]
    pub nemesis: String,
    /// Number of voters
    #[arg(long, default_value_t = 3)]
    pub nodes: u16,
    /// Number of workers, for the queue workload
    #[arg(long, default_value_t = 0)]
    pub workers: u16,
    /// Client threads per workload
    #[arg(long, default_value_t = 6)]
    pub clients: usize,
    /// Seconds of faults
    #[arg(long, default_value_t = 60)]
    pub time: u64,
    /// Seed for the random choices of clients and nemesis
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// First loopback port; each node uses one
    #[arg(long, default_value_t = 17_700)]
    pub port: u16,
    /// Exact fault schedule, in the format of `shrink` and `plan.json`; replaces --nemesis
    #[arg(long, conflicts_with = "nemesis")]
    pub schedule: Option<String>,
    /// The configuration that the cluster trains on
    #[arg(long, default_value = "hex8_2p")]
    pub configuration: String,
    #[command(flatten)]
    pub binaries: BinaryArgs,
    /// Folder with one subfolder per run; `latest` links to the newest
    #[arg(long, default_value = "jepsen-store")]
    pub store: PathBuf,
    #[arg(long, hide = true)]
    pub in_room: bool,
}

impl RunPlanArgs {
    pub fn plan(&self) -> anyhow::Result<RunPlan> {
        let schedule = read_schedule(self.schedule.as_deref().unwrap_or_default())?;
        let faults = match schedule.as_slice() {
            [] => Fault::parse_list(&self.nemesis)?,
            given => faults_of(given),
        };
        Ok(RunPlan {
            layout: SiteLayout {
                voters: self.nodes,
                workers: self.workers,
                net: self.net,
                port: self.port,
            },
            time: Duration::from_secs(self.time),
            seed: self.seed,
            workloads: self.workload.clone(),
            clients: self.clients,
            faults,
            schedule,
            configuration: self.configuration.clone(),
            other: self.binaries.other()?,
            old: self.binaries.old()?,
        })
    }
}

#[derive(Args)]
pub struct CheckArgs {
    /// Run folders or history files
    #[arg(required = true)]
    pub histories: Vec<PathBuf>,
    /// Values of the histories are `[key value]`, one register for each key
    #[arg(long)]
    pub keyed: bool,
    /// Time limit for all registers of a history; undecided registers get the verdict unknown
    #[arg(long, default_value_t = 60)]
    pub seconds: u64,
}

#[derive(Args)]
pub struct CampaignArgs {
    /// Total duration; the last run is allowed to finish
    #[arg(long)]
    pub hours: f64,
    /// Node isolation
    #[arg(long)]
    pub net: Isolation,
    /// Seconds of faults per run
    #[arg(long, default_value_t = 60)]
    pub time: u64,
    /// Seed of the first run; it rises with each run and chooses its kind, so the next seed continues a campaign
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    #[command(flatten)]
    pub binaries: BinaryArgs,
    /// Folder that stores the runs
    #[arg(long, default_value = "jepsen-store")]
    pub store: PathBuf,
}

#[derive(Args)]
pub struct MutantsArgs {
    /// A build with the feature `mutants`
    #[arg(long)]
    pub binary: PathBuf,
    /// Time limit per mutant; the last run is allowed to finish
    #[arg(long, default_value_t = 600)]
    pub seconds: u64,
    /// Test only these mutants
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Seed of each mutant's first run
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Folder that stores the runs
    #[arg(long, default_value = "jepsen-store")]
    pub store: PathBuf,
}
