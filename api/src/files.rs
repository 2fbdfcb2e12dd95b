//! The copies of a cluster's files: where they are, what a loss would cost, and the check of a node's disk.

use riftmesh_base::{ConfigurationName, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The record that `backup create` writes: the date of the newest backup, in milliseconds since 1970.
pub const BACKUP_RECORD: &str = "health.backup.newest";

/// The answer to `GET /v1/files/risk`: what no running node would have if some nodes were gone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RiskAnswer {
    /// The games and networks that would be lost with these nodes; if none is named, those that are lost now. Unharmed
    /// configurations are left out.
    pub configurations: Vec<ConfigurationLoss>,
    /// The number of jobs that would lose their checkpoint.
    pub checkpoints: u64,
    /// The files of these nodes that no other running node has.
    pub sole_copies: u64,
    /// Their networks, checkpoints and games of a training window that no other running store has.
    pub needed_copies: u64,
    /// The files of these nodes that no other store has yet, and that one is about to copy.
    pub copying: u64,
    /// False below level 9, where only networks are copied.
    pub copies_games: bool,
    /// The nodes that store copies.
    pub stores: Vec<StoreAnswer>,
}

/// The losses of one configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
#[non_exhaustive]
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
    /// The bytes that it can use, or `None` below level 9.
    pub budget: Option<u64>,
}

/// The progress of a node's latest scrub, which reads each of its files and compares it with its hash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
