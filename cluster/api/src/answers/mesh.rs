//! Requests and responses about the mesh (SWIM membership), and the members' reports of their hardware and load.

use std::net::SocketAddr;

use riftmesh_base::traffic::PeerTraffic;
use riftmesh_base::{Millis, NodeId, SessionId};
use riftmesh_statemachine::roster::Role;
use riftmesh_statemachine::trust::rights::NodeRights;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::WorkAnswer;

/// One member of the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberAnswer {
    /// The member's node id.
    pub node: NodeId,
    /// The member's name.
    pub name: String,
    /// Its role, if known.
    pub role: Option<Role>,
    /// Its QUIC address.
    pub address: String,
    /// Other QUIC addresses at which it is reached.
    #[serde(default)]
    pub advertised: Vec<String>,
    /// The QUIC address of its relay, if it cannot be dialled directly.
    #[serde(default)]
    pub relay: Option<String>,
    /// Its HTTP address, if known.
    pub http: Option<String>,
    /// `up`, `suspect`, `down`, `left` or `unknown` (in the roster, but never seen by gossip).
    pub state: String,
    /// Its restart counter. `None` if gossip has not seen the member.
    pub generation: Option<u64>,
    /// The version of its binary, if known.
    pub version: Option<String>,
    /// The round-trip time from the responding node in microseconds, if the two are connected.
    pub rtt_us: Option<u64>,
    /// True if the member is being drained, and so gets no new jobs.
    pub draining: bool,
    /// The cluster time left until its remaining jobs are taken back, if the drain has a deadline.
    pub drained_in_ms: Option<u64>,
    /// Labels it offers to jobs.
    pub labels: Vec<String>,
    /// Its zone, if known.
    #[serde(default)]
    pub zone: Option<String>,
    /// The wire protocol versions that it supports, if known.
    #[serde(default)]
    pub protocols: Option<ProtocolRange>,
    /// Its latest hardware report. A member publishes a new report when the values change significantly.
    pub report: Option<ReportAnswer>,
    /// The time since the responding node received the member's report, zone, version and HTTP address.
    #[serde(default)]
    pub told_ms: Option<u64>,
    /// The time since `state` last changed.
    pub since_ms: Option<u64>,
    /// Its worker session.
    pub session: Option<SessionId>,
    /// The number of job slots that it offers.
    pub slots: u16,
    /// The number of jobs that it runs, according to the log.
    pub jobs: usize,
    /// Its attempts, counted by outcome.
    #[serde(default)]
    pub work: Option<WorkAnswer>,
    /// The reason that the member gives for not claiming jobs at the moment. `None` if it claims jobs.
    #[serde(default)]
    pub resting: Option<String>,
    /// What it may do beyond the learning loop. `None` if no token limits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<NodeRights>,
    /// What it offers although it may not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<NodeRights>,
}

/// Versions of the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProtocolRange {
    /// The oldest supported version.
    pub oldest: u16,
    /// The newest supported version.
    pub newest: u16,
}

/// Body of `POST /v1/mesh/ping`: measures one round trip from the responding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PingRequest {
    /// The node to ping.
    pub node: NodeId,
    /// The time to wait for the reply.
    pub timeout_ms: u64,
}

/// The answer to a [`PingRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PingAnswer {
    /// The node that was pinged.
    pub node: NodeId,
    /// The address that the ping was sent to.
    pub address: String,
    /// The round-trip time in microseconds. `None` if the ping failed.
    pub rtt_us: Option<u64>,
    /// The reason that the ping failed.
    pub lost: Option<String>,
    /// The traffic between the two nodes since the responding node started.
    #[serde(default)]
    pub traffic: Option<PeerTraffic>,
}

/// The response to `GET /v1/mesh/timing`: the timeouts of failure detection and their effect on jobs. All times are in
/// milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimingAnswer {
    /// The configured pause tolerance: the time for which any machine may freeze without being declared down.
    pub pause_tolerance_ms: u64,
    /// The time that a node has to refute after two other nodes found its port closed.
    pub closed_port_ms: u64,
    /// The time until all members have declared a silent node down.
    pub silent_down_ms: u64,
    /// The time until the jobs of a silent node are ready again.
    pub silent_jobs_ms: u64,
    /// The time until a worker loses its jobs if only the leader has lost contact with it.
    pub unheard_jobs_ms: u64,
}

/// A line of `GET /v1/mesh/events`: a membership change that the responding node observed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MeshLine {
    /// A member's state or address changed.
    Seen {
        /// The time of the observation, in milliseconds since the Unix epoch on the responding node's clock.
        at: Millis,
        /// The affected member.
        node: NodeId,
        /// The member's name as known at that time.
        name: String,
        /// The member's restart counter.
        generation: u64,
        /// The kind of change.
        what: MeshHappening,
    },
    /// Some lines are missing here, because the reader was slow or connected late.
    Gap,
}

/// A change of one member, as observed by another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MeshHappening {
    /// The member was seen for the first time.
    Joined {
        /// The member's address.
        address: SocketAddr,
    },
    /// The member is back after being gone, or has restarted.
    Returned {
        /// The member's address.
        address: SocketAddr,
    },
    /// The member failed to ack a probe.
    Suspected,
    /// The member was suspected and responds again.
    Recovered,
    /// The member was declared down, after a timeout or on evidence that its process exited.
    Died,
    /// The member left gracefully.
    Left,
    /// The member's address changed.
    Moved {
        /// The old address.
        from: SocketAddr,
        /// The new address.
        to: SocketAddr,
    },
    /// The member was gone long enough to be removed from the member list.
    Forgotten,
}

impl std::fmt::Display for MeshHappening {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Joined { address } => write!(f, "joined at {address}"),
            Self::Returned { address } => write!(f, "is back at {address}"),
            Self::Suspected => f.write_str("is suspected"),
            Self::Recovered => f.write_str("answers again"),
            Self::Died => f.write_str("is down"),
            Self::Left => f.write_str("left"),
            Self::Moved { from, to } => write!(f, "moved from {from} to {to}"),
            Self::Forgotten => f.write_str("is forgotten"),
        }
    }
}

/// The interval at which a node samples its hardware and load.
pub const REPORT_EVERY: Millis = Millis(5_000);
/// The maximum number of GPUs in a report.
pub const DEVICES_MAX: usize = 16;

/// The hardware and load of a node's machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeReport {
    /// The node's GPUs, at most [`DEVICES_MAX`].
    pub devices: Vec<DeviceReport>,
    /// The CPU and memory load.
    pub load: LoadReport,
}

/// The state of a GPU tells whether its node can run jobs on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GpuState {
    /// It has no job.
    Idle,
    /// It has at least one job.
    Working,
    /// It gets no jobs for a while, after a fault.
    Resting,
    /// It failed its self-test, and gets no jobs until the node starts again.
    Failed,
}

impl std::fmt::Display for GpuState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Idle => "idle",
            Self::Working => "working",
            Self::Resting => "resting",
            Self::Failed => "failed",
        })
    }
}

/// The model, load and work of one GPU.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceReport {
    /// The driver's index of the GPU. CUDA may number GPUs differently and may see only some of them.
    pub index: u32,
    /// The product name.
    pub model: String,
    /// The version of its driver, if that is NVIDIA's.
    pub driver: String,
    /// The total memory in MiB, or 0 if the driver does not report it.
    pub memory_mib: u32,
    /// The memory used by all processes together, in MiB, or 0 if the driver does not report it.
    pub memory_used_mib: u32,
    /// The recent utilization, if the driver reports it.
    pub busy_percent: Option<u8>,
    /// Its name on its node, such as `cuda:0`. Nodes of earlier releases report neither this nor what follows.
    #[serde(default)]
    pub name: String,
    /// The GPU's state, if the node reports one.
    #[serde(default)]
    pub state: Option<GpuState>,
    /// The positions that it has lately evaluated for self-play and matches.
    #[serde(default)]
    pub positions_per_second: u32,
    /// The rows that it has lately trained on.
    #[serde(default)]
    pub rows_per_second: u32,
}

/// The CPU and memory load of a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoadReport {
    /// The number of CPU cores.
    pub cores: u16,
    /// The utilization of all cores together since the previous sample.
    pub cpu_percent: u8,
    /// The total memory in MiB.
    pub memory_mib: u32,
    /// The memory in use, in MiB.
    pub memory_used_mib: u32,
}

/// A report and its age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportAnswer {
    /// The time since the responding node received the report. The values have not changed much since.
    pub age_ms: u64,
    /// The reported hardware and load.
    #[serde(flatten)]
    pub report: NodeReport,
}

impl DeviceReport {
    /// The maximum length of `model`, in bytes.
    pub const TEXT_BYTES_MAX: usize = 64;
    /// The maximum length of `name` and `driver`, in bytes.
    pub const NAME_BYTES_MAX: usize = 24;
}

impl NodeReport {
    /// Checks the report's size limits.
    ///
    /// # Errors
    /// Describes the first limit that is exceeded.
    pub fn check(&self) -> Result<(), String> {
        if self.devices.len() > DEVICES_MAX {
            return Err(format!("{} GPUs in one report", self.devices.len()));
        }
        let fits = |it: &DeviceReport| {
            it.model.len() <= DeviceReport::TEXT_BYTES_MAX
                && it.name.len().max(it.driver.len()) <= DeviceReport::NAME_BYTES_MAX
        };
        (self.devices.iter().all(fits)).ok_or_else(|| "a long text in a report".to_owned())
    }
}
