//! Settings: small values by key, with revisions and a history.

pub(crate) mod table;

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::lock::LockGuard;

/// The starts of the keys that hold backups, drains, silences and sent messages. They are part of level 9.
const RECORD_PREFIXES: [&str; 4] = [
    "health.backup.",
    "health.drained.",
    "health.silence.",
    "health.told.",
];

/// True if a key holds a record of the leader. From level 9 on these have their own capacity, revisions and history.
pub fn is_leader_record(key: &str) -> bool {
    RECORD_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Writes or deletes one setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingWrite {
    /// The key: 1 to `NAME_BYTES_MAX` bytes of printable ASCII without spaces.
    pub key: String,
    /// The new value, at most `SETTING_BYTES_MAX` bytes; `None` deletes the setting.
    pub value: Option<String>,
    /// The precondition of the write.
    pub expected: Expected,
    /// The writer's name, for the history. It has the same limits as `key`.
    pub author: String,
    /// A lock the writer must still hold.
    pub guard: Option<LockGuard>,
}

/// The condition of a compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Expected {
    /// The write is unconditional.
    Any,
    /// The setting does not exist.
    Absent,
    /// The setting has this revision.
    Revision(u64),
}

/// The current value of a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingRecord {
    /// The setting's key.
    pub key: String,
    /// The setting's value.
    pub value: String,
    /// The revision that wrote it.
    pub revision: u64,
    /// The name of the last writer.
    pub author: String,
    /// Cluster time of the write.
    pub changed: Millis,
}

/// An entry in the history of settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingChange {
    /// Counts the changes of all settings from 1. The leader's records are counted apart.
    pub revision: u64,
    /// The setting's key.
    pub key: String,
    /// The new value, or `None` if the setting was deleted.
    pub value: Option<String>,
    /// The writer's name.
    pub author: String,
    /// Cluster time of the write.
    pub at: Millis,
}

impl Display for SettingWrite {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match &self.value {
            Some(value) => write!(f, "set {} to `{value}`", self.key)?,
            None => write!(f, "delete setting {}", self.key)?,
        }
        match self.expected {
            Expected::Any => {}
            Expected::Absent => f.write_str(" if it is absent")?,
            Expected::Revision(revision) => write!(f, " if it has revision {revision}")?,
        }
        if let Some(guard) = &self.guard {
            write!(f, ", {guard}")?;
        }
        write!(f, " (by {})", self.author)
    }
}

impl Display for SettingChange {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let (revision, key, author, at) = (self.revision, &self.key, &self.author, self.at);
        match &self.value {
            Some(value) => write!(f, "{revision} {key} = `{value}` by {author} at {at}"),
            None => write!(f, "{revision} {key} deleted by {author} at {at}"),
        }
    }
}
