//! Settings: small values by key, with revisions and a history.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display, Formatter};

use riftmesh_base::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bounds::{SETTING_BYTES_MAX, SETTING_CHANGES_KEPT, SETTINGS_MAX};
use crate::cause::{Capacity, Cause, NameKind};
use crate::cluster::lock::LockGuard;
use crate::effect::Effect;
use crate::queue::job::lifecycle::{check_full, check_name};
use crate::reply::{Replied, Reply};
use crate::state::State;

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
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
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
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (revision, key, author, at) = (self.revision, &self.key, &self.author, self.at);
        match &self.value {
            Some(value) => write!(f, "{revision} {key} = `{value}` by {author} at {at}"),
            None => write!(f, "{revision} {key} deleted by {author} at {at}"),
        }
    }
}

/// Settings by key. One counter numbers the changes of all of them, so that a reader of the history sees the order in
/// which two settings changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The number of changes so far.
    pub revision: u64,
    pub records: BTreeMap<String, SettingRecord>,
    /// The last changes, oldest first.
    pub history: VecDeque<SettingChange>,
}

impl Settings {
    fn write(&mut self, change: SettingChange) {
        self.revision = change.revision;
        if let Some(value) = &change.value {
            let record = SettingRecord {
                key: change.key.clone(),
                value: value.clone(),
                revision: change.revision,
                author: change.author.clone(),
                changed: change.at,
            };
            match self.records.get_mut(&change.key) {
                Some(known) => *known = record,
                None => drop(self.records.insert(change.key.clone(), record)),
            }
        } else {
            self.records.remove(&change.key);
        }
        self.history.push_back(change);
        if self.history.len() > SETTING_CHANGES_KEPT {
            self.history.pop_front();
        }
    }
}

impl State {
    fn is_kept_apart(&self, key: &str) -> bool {
        self.has_level_9() && is_leader_record(key)
    }

    pub(crate) fn settings_table(&self, key: &str) -> &Settings {
        if self.is_kept_apart(key) {
            &self.leader_records
        } else {
            &self.settings
        }
    }

    /// Moves the leader's records to their own table. They keep their revisions, which a write under way may expect.
    pub(crate) fn move_leader_records(&mut self) {
        let (from, to) = (&mut self.settings, &mut self.leader_records);
        to.revision = from.revision;
        let records = std::mem::take(&mut from.records).into_iter();
        (to.records, from.records) = records.partition(|(key, _)| is_leader_record(key));
        let history = std::mem::take(&mut from.history).into_iter();
        (to.history, from.history) = history.partition(|change| is_leader_record(&change.key));
    }

    pub(crate) fn write_setting(&mut self, write: &SettingWrite) -> Replied {
        check_name(NameKind::SettingKey, &write.key)?;
        check_name(NameKind::SettingAuthor, &write.author)?;
        let key = write.key.clone();
        let bytes = write.value.as_ref().map_or(0, String::len);
        if bytes > SETTING_BYTES_MAX {
            return Err(Cause::SettingTooLong { key, bytes });
        }
        self.check_guard(write.guard.as_ref())?;
        let table = if self.is_kept_apart(&write.key) {
            &mut self.leader_records
        } else {
            &mut self.settings
        };
        let known = table.records.get(&write.key);
        check_expected(write, known)?;
        if write.value.is_none() && known.is_none() {
            return Err(Cause::UnknownSetting { key });
        }
        let after = table.records.len() + usize::from(known.is_none());
        check_full(Capacity::Settings, after, SETTINGS_MAX)?;
        let revision = table.revision + 1;
        table.write(SettingChange {
            revision,
            key: write.key.clone(),
            value: write.value.clone(),
            author: write.author.clone(),
            at: self.head.now,
        });
        self.effects.push(Effect::SettingChanged { key, revision });
        Ok(Reply::Revision { revision })
    }
}

fn check_expected(write: &SettingWrite, known: Option<&SettingRecord>) -> Result<(), Cause> {
    let key = || write.key.clone();
    match (write.expected, known.map(|record| record.revision)) {
        (Expected::Any, _) | (Expected::Absent, None) => Ok(()),
        (Expected::Revision(wanted), Some(revision)) if wanted == revision => Ok(()),
        (Expected::Absent, Some(revision)) => Err(Cause::SettingExists {
            key: key(),
            revision,
        }),
        (Expected::Revision(wanted), Some(revision)) => Err(Cause::RevisionChanged {
            key: key(),
            revision,
            wanted,
        }),
        (Expected::Revision(wanted), None) => Err(Cause::SettingMissing { key: key(), wanted }),
    }
}
