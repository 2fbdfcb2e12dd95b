//! The copies of a cluster's files: where they are, what a loss would cost, and the check of a node's disk.

use riftmesh_base::{BlobHash, ConfigurationName, JobId, NodeId};
use riftmesh_statemachine::files::{Loser, LossPart};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The record that `backup create` writes: the date of the newest backup, in milliseconds since 1970.
pub const BACKUP_RECORD: &str = "health.backup.newest";

/// The answer to `GET /v1/files/risk`: what no running node would have if some nodes were gone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RiskAnswer {
    /// The files that would be lost with these nodes, the most valuable first; if no node is named, those that are
    /// lost now. It is left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<OwnerLoss>,
    /// The rows and networks in those files. Unharmed configurations are left out.
    pub configurations: Vec<ConfigurationLoss>,
    /// The number of jobs that would lose their checkpoint.
    pub checkpoints: u64,
    /// The files of these nodes that no other node has which runs and is not drained.
    pub sole_copies: u64,
    /// Their files that no other store has which runs and is not drained.
    pub needed_copies: u64,
    /// The files of these nodes that no other store has yet, and that one is about to copy.
    pub copying: u64,
    /// Always true. Below level 9 an earlier release answers false, by which `rollout` refuses such a cluster.
    pub copies_games: bool,
    /// The nodes that store copies.
    pub stores: Vec<StoreAnswer>,
}

/// The lost files of one class and one owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OwnerLoss {
    /// The class, as the metric `riftmesh_files` names it.
    pub class: String,
    /// The configuration, if they are games or networks.
    pub configuration: Option<ConfigurationName>,
    /// The tenant, if they are files of tasks. The default tenant's name is empty.
    pub tenant: Option<String>,
    /// The first 256 jobs that name them.
    pub jobs: Vec<JobId>,
    /// Their number.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The hashes of the first 256.
    pub hashes: Vec<BlobHash>,
    /// All this in words.
    pub said: String,
}

impl From<&LossPart> for OwnerLoss {
    fn from(part: &LossPart) -> Self {
        const LISTED_MAX: usize = 256;
        let (configuration, tenant) = match &part.loser {
            Loser::Configuration(name) => (Some(name.clone()), None),
            Loser::Tenant(tenant) => (None, Some(tenant.clone())),
            Loser::Queue => (None, None),
        };
        Self {
            class: part.class.name().to_owned(),
            configuration,
            tenant,
            jobs: part.jobs.iter().take(LISTED_MAX).copied().collect(),
            files: part.files.len() as u64,
            bytes: part.bytes,
            hashes: part.files.iter().take(LISTED_MAX).copied().collect(),
            said: part.to_string(),
        }
    }
}

/// The losses of one configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationLoss {
    /// The configuration's name, such as `hex8_2p`.
    pub configuration: ConfigurationName,
    /// The rows of its training window, lost or not.
    pub window_rows: u64,
    /// The lost ones among them.
    pub lost_window_rows: u64,
    /// The lost rows of older games.
    pub lost_old_rows: u64,
    /// The numbers of the lost networks.
    pub lost_networks: Vec<u32>,
    /// The champion's number, if it is among them.
    pub lost_champion: Option<u32>,
}

impl ConfigurationLoss {
    /// Describes a configuration that has lost nothing.
    pub fn none(configuration: ConfigurationName) -> Self {
        Self {
            configuration,
            window_rows: 0,
            lost_window_rows: 0,
            lost_old_rows: 0,
            lost_networks: Vec::new(),
            lost_champion: None,
        }
    }
}

/// A node that stores copies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoreAnswer {
    /// Its id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: Option<String>,
    /// True unless gossip has lost it.
    pub is_up: bool,
    /// The number of files that it holds.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The bytes that it can use.
    pub budget: Option<u64>,
}

/// The progress of a node's latest scrub, which reads each of its files and compares it with its hash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScrubAnswer {
    /// True until it has ended.
    pub is_running: bool,
    /// True if an error ended it early. The node's log has the reason.
    pub has_failed: bool,
    /// The number of files to check.
    pub files: u64,
    /// The number of those that it has checked.
    pub checked: u64,
    /// Their size.
    pub bytes: u64,
    /// The number of damaged files. They are set aside, and stores fetch them again.
    pub damaged: u64,
}
