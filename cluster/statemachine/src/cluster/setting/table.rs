//! The table of settings and its history.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::bounds::{SETTING_BYTES_MAX, SETTING_CHANGES_KEPT, SETTINGS_MAX};
use crate::cause::{Capacity, Cause, NameKind};
use crate::cluster::setting::{
    Expected, SettingChange, SettingRecord, SettingWrite, is_leader_record,
};
use crate::effect::Effect;
use crate::queue::job::lifecycle::{check_full, check_name};
use crate::reply::Reply;
use crate::state::State;

/// Settings by key. One counter numbers the changes of all of them, so that a reader of the history sees the order in
/// which two settings changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The number of changes so far.
    revision: u64,
    records: BTreeMap<String, SettingRecord>,
    /// The last changes, oldest first.
    history: VecDeque<SettingChange>,
}

impl Settings {
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn get(&self, key: &str) -> Option<&SettingRecord> {
        self.records.get(key)
    }

    pub fn records(&self) -> impl ExactSizeIterator<Item = &SettingRecord> {
        self.records.values()
    }

    pub fn history(&self) -> &VecDeque<SettingChange> {
        &self.history
    }

    fn write(&mut self, change: SettingChange) {
        self.revision = change.revision;
        match (&change.value, self.records.get_mut(&change.key)) {
            (None, _) => {
                self.records.remove(&change.key);
            }
            (Some(value), Some(record)) => {
                record.value.clone_from(value);
                record.author.clone_from(&change.author);
                (record.revision, record.changed) = (change.revision, change.at);
            }
            (Some(value), None) => {
                let record = SettingRecord {
                    key: change.key.clone(),
                    value: value.clone(),
                    revision: change.revision,
                    author: change.author.clone(),
                    changed: change.at,
                };
                self.records.insert(change.key.clone(), record);
            }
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

    pub(crate) fn write_setting(&mut self, write: &SettingWrite) -> Result<Reply, Cause> {
        check_name(NameKind::SettingKey, &write.key)?;
        check_name(NameKind::SettingAuthor, &write.author)?;
        let bytes = write.value.as_ref().map_or(0, String::len);
        if bytes > SETTING_BYTES_MAX {
            return Err(Cause::SettingTooLong {
                key: write.key.clone(),
                bytes,
            });
        }
        self.check_guard(write.guard.as_ref())?;
        let table = if self.is_kept_apart(&write.key) {
            &mut self.leader_records
        } else {
            &mut self.settings
        };
        let known = table.get(&write.key);
        check_expected(write, known)?;
        if write.value.is_none() && known.is_none() {
            return Err(Cause::UnknownSetting {
                key: write.key.clone(),
            });
        }
        let after = table.records.len() + usize::from(known.is_none());
        check_full(Capacity::Settings, after as u64, SETTINGS_MAX as u64)?;
        let revision = table.revision + 1;
        table.write(SettingChange {
            revision,
            key: write.key.clone(),
            value: write.value.clone(),
            author: write.author.clone(),
            at: self.head.now,
        });
        self.effects.push(Effect::SettingChanged {
            key: write.key.clone(),
            revision,
        });
        Ok(Reply::Revision { revision })
    }
}

fn check_expected(write: &SettingWrite, known: Option<&SettingRecord>) -> Result<(), Cause> {
    let found = known.map(|record| record.revision);
    let (key, expected) = (&write.key, write.expected);
    match (expected, found) {
        (Expected::Any, _) | (Expected::Absent, None) => Ok(()),
        (Expected::Revision(wanted), Some(revision)) if wanted == revision => Ok(()),
        (Expected::Absent, Some(revision)) => Err(Cause::SettingExists {
            key: key.clone(),
            revision,
        }),
        (Expected::Revision(wanted), Some(revision)) => Err(Cause::RevisionChanged {
            key: key.clone(),
            revision,
            wanted,
        }),
        (Expected::Revision(wanted), None) => Err(Cause::SettingMissing {
            key: key.clone(),
            wanted,
        }),
    }
}
