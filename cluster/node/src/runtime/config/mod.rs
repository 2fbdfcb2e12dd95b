//! A node's startup settings, and the addresses that follow from them.

pub mod hosts;
pub mod name;
pub mod reach;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;

use riftmesh_base::{HostAddress, Millis, Role};
use riftmesh_statemachine::job::JobKind;
use riftmesh_storage::LogKind;
use riftmesh_tasks::settings::TaskOffers;
use riftmesh_transport::JoinToken;

use self::hosts::HostList;

/// The environment variable that a join token may come in. Job processes do not inherit it.
pub const JOIN_VARIABLE: &str = "RIFTMESH_JOIN";

/// These rules decide how a node goes on after the self-tests of its GPUs.
#[derive(Debug, Clone, Default)]
pub struct GpuRules {
    /// The node does not start if fewer GPUs pass.
    pub required: usize,
    /// The devices to try if none passes, such as the same cards through another driver.
    pub instead: Vec<String>,
    /// True if the node gets the slots that its working GPUs need.
    pub raises_slots: bool,
}

#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub dir: PathBuf,
    pub name: String,
    /// The QUIC listen address. Defaults to the local address that routes to a seed.
    pub listen: Option<HostAddress>,
    /// Additional addresses at which peers can reach the node.
    pub advertise: Vec<HostAddress>,
    /// True if the node cannot be dialled and must be reached through a relay.
    pub dial_out: bool,
    /// The time that a member may be unresponsive before it is declared down.
    pub pause_tolerance: Millis,
    pub http: SocketAddr,
    /// True if a proxy or firewall protects the HTTP API, so it may accept remote clients and any host name.
    pub http_open: bool,
    pub health: Option<SocketAddr>,
    /// The HTTPS listener that asks for keys, if the node has one.
    pub api: Option<ApiConfig>,
    pub role: Role,
    pub seeds: HostList,
    /// Form a cluster of exactly this many voters.
    pub bootstrap_expect: Option<u16>,
    /// The name of the cluster that this node founds by itself at its first start.
    pub found: Option<String>,
    /// The cluster's credential, on machines that are trusted with it.
    pub credential: Option<PathBuf>,
    /// A join token, for a first start without the credential.
    pub join: Option<JoinToken>,
    pub slots: u16,
    pub kinds: Vec<JobKind>,
    pub tasks: TaskOffers,
    /// The file that the join token came from, which tasks must not read.
    pub join_file: Option<PathBuf>,
    /// The GPUs for jobs, such as `cuda:0` or `wgpu:0`.
    pub gpus: Vec<String>,
    pub gpu_rules: GpuRules,
    /// The memory in MiB that jobs may reserve on each GPU. Zero asks the driver.
    pub gpu_memory_mib: u32,
    pub labels: BTreeSet<String>,
    /// The minimum time without progress before a job counts as hung.
    pub job_silence: Millis,
    /// The storage engine for a voter's log. `None` keeps the current engine.
    pub log_engine: Option<LogKind>,
    pub zone: Option<String>,
    pub files: FileConfig,
    /// The time that a stopping node has to save its jobs and hand over its files.
    pub stop_grace: Millis,
    /// The time without a job after which the node leaves.
    pub leave_when_idle: Option<Millis>,
    /// True if the node runs binaries that are sent to it, signed with the cluster's credential.
    pub accept_updates: bool,
    /// True if the node only shows that its build works: it runs no job, and stops once it is ready.
    pub is_trial: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct FileConfig {
    /// The bytes that its files may take. With this a worker stores copies, as every voter does.
    pub store: Option<u64>,
    /// The bytes of files that it sends per second.
    pub upload_limit: Option<NonZeroU64>,
    /// The bytes of files that it receives per second.
    pub download_limit: Option<NonZeroU64>,
}

#[derive(Debug, Clone)]
pub struct ApiConfig {
    pub address: SocketAddr,
    /// The PEM files of a certificate chain and its key. `None` uses the cluster's authority.
    pub files: Option<(PathBuf, PathBuf)>,
    /// Further host names and addresses for a certificate from the cluster's authority.
    pub names: Vec<String>,
}
