//! `node run`: runs one node in the foreground.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, value_parser};
use riftmesh_api::client::ApiClient;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_base::{HostAddress, Millis, Role, Seed};
use riftmesh_node::NodeEnd;
use riftmesh_node::cluster::restart::Handover;
use riftmesh_node::runtime::config::name::parse_cluster_name;
use riftmesh_node::runtime::config::{JOIN_VARIABLE, NodeConfig};
use riftmesh_node::trust::CREDENTIAL_FILES;
use riftmesh_selfplay::planner::settings::Preset;
use riftmesh_selfplay::planner::start::{StartOptions, WeightedConfigurations};
use riftmesh_selfplay::planner::tuning::Tuning;
use riftmesh_selfplay::workload::Selfplay;
use riftmesh_statemachine::bounds::{LABELS_MAX, SLOTS_MAX};
use riftmesh_statemachine::job::JobKind;
use riftmesh_storage::LogKind;
use riftmesh_tasks::settings::TaskOffers;
use riftmesh_transport::{ClusterAuthority, JoinToken};

use super::run_values::{
    AUTO, ApiArgs, FileArgs, LogEngineArg, NONE, choose_devices, parse_gpu, parse_label,
    parse_name, parse_silence, parse_tolerance, parse_zone, read_token,
};
use crate::cli::Exit;
use crate::cli::common::parsers::with_value_parsers;
use crate::cli::common::secret::{SecretOrFile, SecretParser};
use crate::cli::common::values::{RoleArg, check_job_folder, unless_empty};
use crate::cli::job::KindArg;
use crate::cli::token::{Invitation, invite};
use crate::interrupt::in_background;
use crate::output::shown_or;

pub const RUN_EXAMPLES: &str = "\
A cluster, with one line on each machine:
  riftmesh node run --found lab            the first; prints the others' lines
  RIFTMESH_JOIN=TOKEN riftmesh node run    a voter or worker, as the token says
The same line starts the node again. `riftmesh service install` takes it too.
Three voters at once, with copies of the file from `riftmesh cluster create`:
  riftmesh node run --credential cluster.credential --bootstrap-expect 3 \\
      --seeds node-a,node-b,node-c
Your own programs on one machine, from the [task.NAME] tables of a file:
  riftmesh node run --alone --config node.toml
With options from a file, and one overridden:
  riftmesh node run --config /etc/riftmesh/node.toml --slots 2
Environment variables control logging (to stderr):
  RIFTMESH_LOG=debug                     error, warn, info, debug or trace. Default: info
  RIFTMESH_LOG=info,riftmesh_raft=debug  more detail for one component
  RIFTMESH_LOG_FORMAT=json               one JSON object per line";

#[derive(Debug, Args)]
pub struct RunArgs {
    /// TOML file of further options, with the option names as keys: `listen = "10.0.0.1:7700"`, `seeds =
    /// ["10.0.0.1:7700"]`, `dial-out = true`
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory, created if missing. It holds the node's identity
    #[arg(long, default_value = "riftmesh-node")]
    dir: PathBuf,
    /// Display name of the node. Default: the host name
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Address to listen on for other nodes (QUIC, UDP), also advertised to them; `0.0.0.0:7700` listens on all
    /// addresses. Default: port 7700 of the address from which this machine reaches the first seed
    #[arg(long)]
    listen: Option<HostAddress>,
    /// Up to three more addresses at which other nodes can reach this node, such as a public `203.0.113.7:7700`; they
    /// keep using the address that responds. Required if they cannot reach --listen
    #[arg(long, value_delimiter = ',')]
    advertise: Vec<HostAddress>,
    /// Make outgoing connections only, for a machine behind NAT or a firewall; other nodes reach it through a relay.
    /// Workers only. Default: if the voters cannot dial it at its start, and there is no --advertise
    #[arg(long, conflicts_with = "advertise")]
    dial_out: bool,
    /// Time a machine may be unresponsive before its node is declared down and its jobs are requeued, 6s to 30s. Use
    /// the same value on every node, because the shortest applies to all. See `riftmesh mesh timing`
    #[arg(long, value_parser = parse_tolerance, default_value = "16s")]
    pause_tolerance: Millis,
    /// Address of the HTTP API, which this command line and other programs use
    #[arg(long, default_value = "127.0.0.1:7700")]
    http: SocketAddr,
    /// Allow --http on an address that other machines can reach, and under any host name. They then get status,
    /// members, metrics and moves without a key, and keys travel unencrypted
    #[arg(long)]
    http_open: bool,
    /// Also answer health checks at this address, and nothing else: /readyz, and /healthz under any other path
    #[arg(long, value_name = "ADDRESS:PORT")]
    health: Option<SocketAddr>,
    #[command(flatten)]
    api: ApiArgs,
    /// Role of the node. Default: voter with --found or --credential, else what the token says
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// Nodes to contact at startup, by host name or address, the same list on every node: `node-a:7700,10.0.0.2`. The
    /// default port is 7700, and a name may resolve to several nodes. The voters that a token names are added
    #[arg(long, value_delimiter = ',', required_unless_present_any = ["config", "alone", "found", "join"])]
    seeds: Vec<HostAddress>,
    /// Found a cluster with this name, unless --dir has one. It grows to three voters when two more have joined
    #[arg(long, value_name = "NAME", value_parser = parse_cluster_name)]
    #[arg(conflicts_with_all = ["seeds", "bootstrap_expect", "credential", "join", "role", "alone"])]
    found: Option<String>,
    /// Be a whole cluster of one node, which runs tasks and learns nothing. It keeps its own credential in --dir
    #[arg(long, conflicts_with_all = ["seeds", "bootstrap_expect", "credential", "join", "role", "configuration"])]
    alone: bool,
    /// Form a new cluster once exactly this many new voters have found each other; use the same number on each voter
    #[arg(long)]
    bootstrap_expect: Option<u16>,
    /// Credential file from `riftmesh cluster create`; only for trusted machines, mainly voters
    #[arg(long, conflicts_with = "join")]
    credential: Option<PathBuf>,
    /// Join token from `riftmesh token create`, or @FILE to read it from a file; it is used only once
    #[arg(long, env = unless_empty(JOIN_VARIABLE), hide_env_values = true)]
    #[arg(value_parser = SecretParser("--join"))]
    join: Option<SecretOrFile>,
    /// Jobs this node runs at once (a slot is a core); 0 runs none. Default: its cores, and at least 6 per GPU; 0 on
    /// a voter without --gpu
    #[arg(long, value_parser = value_parser!(u16).range(..=i64::from(SLOTS_MAX)))]
    slots: Option<u16>,
    /// Kinds of jobs this node runs
    #[arg(long, value_delimiter = ',', default_value = "selfplay,train,evaluate")]
    kinds: Vec<KindArg>,
    /// Run code that comes with jobs: the commands of `riftmesh run`, and Python functions
    #[arg(long)]
    any_code: bool,
    /// Run --any-code and the [task.NAME] tables of --config even on a voter, whose keys control the cluster
    #[arg(long)]
    tasks_on_voter: bool,
    /// GPUs to spread jobs over: `all`, `cuda:0`, `cuda:0,cuda:1` or `wgpu:0`; append `:bf16` for mixed precision with
    /// CUDA. `simulated` is treated like a GPU but computes on the CPU. `auto` takes the graphics cards that pass
    /// their self-test, if any. Default: `auto` on a worker that joined with a token; else `none`
    #[arg(long, visible_alias = "cuda", value_delimiter = ',', value_parser = parse_gpu)]
    gpu: Vec<String>,
    /// Memory per GPU that a job may ask for, in MiB or such as `20GiB`; 0 asks the driver for that of the
    /// smallest GPU
    #[arg(long, default_value_t = 0, value_parser = parse_mebibytes::<u32>)]
    gpu_memory_mib: u32,
    /// Labels that jobs can ask for, such as `big-memory`
    #[arg(long = "label", value_delimiter = ',', value_parser = parse_label)]
    labels: Vec<String>,
    /// Give a job to another node after it has made no progress for this long, and for ten times its usual step
    #[arg(long, value_parser = parse_silence, default_value = "15m")]
    job_silence: Millis,
    /// Storage engine of a voter's Raft log; an existing log is migrated. Default: the current engine, or sled for a
    /// new log
    #[arg(long, value_enum)]
    log_engine: Option<LogEngineArg>,
    /// Where the machine is located, such as `rack-3` or `eu-west`; copies go to two zones, and `members`
    /// shows it
    #[arg(long, value_parser = parse_zone)]
    zone: Option<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Time that the node takes at most, once it is told to stop, to save its jobs and hand over its files. Keep it two
    /// seconds below the time after which it is killed
    #[arg(long, value_parser = parse_duration, default_value = "8s")]
    stop_grace: Duration,
    /// Leave with exit code 5 after this time without a job, such as `30m`, so that a script can end a rental. It
    /// first waits until other nodes have its files
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    leave_when_idle: Option<Duration>,
    /// Boards and player counts that a new cluster trains, such as `hex8_2p,square8_2p=2` or `all`. The first leader's
    /// learning options count; afterwards, use `riftmesh learn`
    #[arg(long, value_delimiter = ',', default_value = "hex8_2p")]
    configuration: Vec<WeightedConfigurations>,
    /// Preset for the training settings
    #[arg(long, value_enum, default_value_t = Preset::Tiny)]
    preset: Preset,
    #[command(flatten)]
    tuning: Tuning,
    /// Random seed of the training run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run the binaries that `riftmesh rollout --binary` sends. The holder of the cluster's credential can then run any
    /// code as this node's user
    #[arg(long)]
    accept_updates: bool,
    /// Check the options and their files, and start nothing
    #[arg(long)]
    check: bool,
    /// Run no job, and exit with code 6 on reaching a quorum, or else when stdin closes (used by `rollout`)
    #[arg(long, hide = true)]
    trial: bool,
    /// Exit when stdin closes (used by `up`)
    #[arg(long, hide = true)]
    lifeline: bool,
    /// Sync nothing, because the parent deletes --dir afterwards (used by `riftmesh.local`)
    #[arg(long, hide = true, requires_all = ["alone", "lifeline"])]
    throwaway: bool,
}

impl RunArgs {
    /// Returns a command that has only these options.
    pub fn command_named(name: &'static str) -> clap::Command {
        with_value_parsers(Self::augment_args(clap::Command::new(name)))
    }

    fn role(&self, token: Option<&JoinToken>) -> anyhow::Result<Role> {
        let role = match self.role {
            Some(role) => role.into(),
            None if self.found.is_some() || self.credential.is_some() => Role::Voter,
            None => token.map_or(Role::Worker, |token| token.role),
        };
        ensure!(
            role == Role::Voter || token.is_none_or(|token| token.role == Role::Worker),
            "--role worker: this token is for voters; `riftmesh token create` makes one for workers"
        );
        Ok(role)
    }

    pub fn check(mut self) -> anyhow::Result<(NodeConfig, Selfplay)> {
        if self.alone {
            let own = SocketAddr::from((Ipv4Addr::LOCALHOST, self.http.port()));
            self.listen.get_or_insert(HostAddress::Ip(own));
            self.found = Some(riftmesh_node::cluster::founding::ALONE.to_owned());
            self.slots.get_or_insert_with(cores);
            self.configuration.clear();
        }
        let join = self.join.as_ref().map(read_token).transpose()?;
        // The configured seeds may all be gone, or be only this node, as a founder's are.
        for seed in join.iter().flat_map(|token| &token.seeds) {
            if !self.seeds.contains(seed) {
                self.seeds.push(seed.clone());
            }
        }
        let file = self.config.as_deref().map(Path::display);
        ensure!(
            !self.seeds.is_empty() || self.found.is_some(),
            "no seed nodes: give --seeds, or `seeds = [\"10.0.0.1:7700\"]` in {}",
            shown_or(file, "a file that --config names")
        );
        let role = self.role(join.as_ref())?;
        let name = match self.name {
            Some(name) => name,
            None => {
                let name = sysinfo::System::host_name().ok();
                let name = name.context("this machine has no name: give --name")?;
                let named = parse_name(&name).map_err(anyhow::Error::msg);
                named.context("the name of this machine cannot be the node's: give --name")?
            }
        };
        ensure!(
            self.http_open || self.http.ip().to_canonical().is_loopback(),
            "--http {} can be reached by other machines, and has no encryption: use --api for them, or add \
             --http-open if a firewall or a proxy guards it",
            self.http
        );
        ensure!(
            (role == Role::Voter && join.is_none()) || self.bootstrap_expect.is_none(),
            "--bootstrap-expect is for voters: give --credential too; a worker joins the cluster that its seeds form"
        );
        ensure!(
            role == Role::Voter || self.log_engine.is_none(),
            "--log-engine is for voters: a worker keeps no log"
        );
        ensure!(
            role == Role::Worker || !self.dial_out,
            "--dial-out is for workers: the other voters must be able to dial a voter"
        );
        ensure!(
            self.leave_when_idle.is_none() || (role == Role::Worker && self.files.store.is_none()),
            "--leave-when-idle is for rentals: the cluster needs its voters and stores also when they have no job"
        );
        let runs_jobs = role == Role::Worker || self.gpu.iter().any(|name| name != NONE);
        let usual = if runs_jobs { cores() } else { 0 };
        let slots = self.slots.unwrap_or(usual);
        if slots > 0 {
            check_job_folder(&self.dir)?;
        }
        let labels: BTreeSet<_> = self.labels.into_iter().collect();
        // A worker adds one label of its own.
        let (given, most) = (labels.len(), LABELS_MAX - 1);
        ensure!(
            given <= most,
            "--label: {given} labels, and a node has at most {most}"
        );
        let learning = StartOptions {
            configurations: self.configuration.into_iter().collect(),
            preset: self.preset,
            tuning: self.tuning,
            seed: Seed(self.seed),
        };
        let config = NodeConfig {
            dir: self.dir,
            name,
            listen: self.listen,
            advertise: self.advertise,
            dial_out: self.dial_out,
            pause_tolerance: self.pause_tolerance,
            health: self.health,
            http: self.http,
            http_open: self.http_open,
            api: self.api.check()?,
            role,
            seeds: self.seeds.into_iter().collect(),
            bootstrap_expect: self.bootstrap_expect,
            found: self.found,
            credential: self.credential,
            join,
            slots,
            kinds: self.kinds.into_iter().map(JobKind::from).collect(),
            tasks: TaskOffers::default(),
            join_file: self.join.and_then(SecretOrFile::into_file),
            gpus: self.gpu,
            gpu_rules: Default::default(),
            gpu_memory_mib: self.gpu_memory_mib,
            labels,
            job_silence: self.job_silence,
            log_engine: self.log_engine.map(LogKind::from),
            zone: self.zone,
            files: self.files.check()?,
            stop_grace: self.stop_grace.into(),
            leave_when_idle: self.leave_when_idle.map(Millis::from),
            accept_updates: self.accept_updates,
            is_trial: self.trial,
        };
        Ok((config, Selfplay { start: learning }))
    }
}

/// Returns the number of slots that this machine's cores allow.
pub fn cores() -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min(SLOTS_MAX.into()) as u16
}

pub fn run(args: RunArgs) -> anyhow::Result<Exit> {
    let (lifeline, only_checks, is_alone) = (args.lifeline || args.trial, args.check, args.alone);
    if args.throwaway {
        riftmesh_storage::disk::skip_syncs();
    }
    let has_default_slots = args.slots.is_none();
    let (file, tasks_on_voter) = (args.config.clone(), args.tasks_on_voter || args.alone);
    let runs_any_code = args.any_code;
    let (mut config, workload) = args.check()?;
    config.tasks = super::config_file::tasks(file.as_deref(), runs_any_code)?;
    // It then adds a second label of its own, for its memory.
    let most = LABELS_MAX - 2;
    ensure!(
        config.tasks.is_empty() || config.labels.len() <= most,
        "--label: a node that offers tasks has at most {most} labels"
    );
    ensure!(
        config.tasks.is_empty() || config.role == Role::Worker || tasks_on_voter,
        "a voter runs no tasks, because its keys control the cluster; offer them on a worker, or add --tasks-on-voter"
    );
    ensure!(
        config.tasks.is_empty() || config.slots > 0,
        "the node offers tasks, but has no slots; give --slots"
    );
    if only_checks {
        if let Some(file) = &config.credential {
            ClusterAuthority::read(file).context("--credential")?;
        }
        choose_devices(&config.gpus)?;
        let api_files = config.api.iter().flat_map(|api| &api.files);
        for file in api_files.flat_map(|(chain, key)| [chain, key]) {
            std::fs::File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
        }
        return Ok(Exit::Ok);
    }
    if !Handover::of_this_process()?.choose_build(&config)? {
        return Ok(Exit::Ok);
    }
    let is_rental = config.role == Role::Worker && config.credential.is_none();
    if is_rental && config.gpus.is_empty() && config.slots > 0 {
        config.gpus.push(AUTO.to_owned());
    }
    (config.gpus, config.gpu_rules) = choose_devices(&config.gpus)?;
    config.gpu_rules.raises_slots = has_default_slots && config.slots > 0;
    if config.found.is_some() && !is_alone && !is_founded(&config.dir) {
        let (http, dir) = (config.http.to_string(), config.dir.clone());
        in_background("invitation", move || {
            if let Err(error) = invite(&ApiClient::new(&[http]), &dir, Invitation::Run) {
                tracing::warn!(
                    "cannot make the first tokens; use `riftmesh token create`: {error:#}"
                );
            }
        })?;
    }
    match riftmesh_node::run(config, Arc::new(workload), lifeline)? {
        NodeEnd::Asked => Ok(Exit::Ok),
        NodeEnd::Idle => Ok(Exit::Idle),
        // After a failed write only a new process can know what the disk holds.
        NodeEnd::DiskFull(next) => Err(next.start_again().context("the disk is full")),
        NodeEnd::Restart(next) => Err(next.start_again()),
        NodeEnd::Proven => Ok(Exit::Proven),
    }
}

/// True if a data directory has a cluster's credential.
pub fn is_founded(dir: &Path) -> bool {
    CREDENTIAL_FILES.iter().any(|name| dir.join(name).exists())
}

#[cfg(test)]
#[path = "run_tests.rs"]
mod tests;
