//! The settings under `health.` and `notify.`.

use std::collections::BTreeMap;

use riftmesh_api::files::BACKUP_RECORD;
use riftmesh_api::problem::{ProblemKind, SILENCE_PREFIX, Silence, SilenceEntry, WEBHOOK_SETTING};
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::setting::{Expected, SettingRecord};

use super::actions::{self, DrainRecord};
use super::notifier::{self, NotifiedRecord};
use super::seal;
use super::webhook::MessageFormat;
use crate::runtime::disk::chosen_reserve;
use crate::runtime::settings::{
    Setting, SettingRole, SettingSpec, SettingValue, declare, setting_write,
};

declare! {
    /// The address that is notified of problems. `config set` reads it from a file and has it encrypted.
    const WEBHOOK: Setting<Option<SealedAddress>> = Setting::new(WEBHOOK_SETTING, None);
    /// The form of the webhook's messages. Unless it is set, the address decides.
    const FORMAT: Setting<Option<MessageFormat>> = Setting::new("notify.format", None);
    /// The time for which a problem stands before the webhook is notified. Its end is reported after half of this.
    const NOTIFY_AFTER: Setting<Millis> = Setting::new("notify.after", Millis::from_secs(120));
    /// The time without progress after which a job is stalled. The other limits on standing still scale with it. It is
    /// long because the thousands of games on a GPU all finish near the end of their job.
    const STALLED_AFTER: Setting<Millis> = Setting::new("health.stalled-after", Millis::from_secs(30 * 60));
    /// The absence after which a worker is forgotten.
    const FORGET_AFTER: Setting<Millis> = Setting::new("health.forget-after", Millis::from_secs(72 * 3_600));
    /// The age of the newest backup that is a problem. A cluster that has never had a backup has none until this is
    /// set.
    const BACKUP_AGE: Setting<Millis> = Setting::new("health.backup-age", Millis::from_secs(48 * 3_600));
    /// The date of the newest backup, in milliseconds since 1970. `riftmesh backup create` writes it.
    const BACKED_UP: RecordKind = RecordKind {
        prefix: BACKUP_RECORD,
        error: "expected a number; use `riftmesh backup create`",
        is_valid: |record| record.value.parse::<u64>().is_ok(),
    };
    /// Lets the leader drain faulty nodes.
    const DRAIN: Setting<bool> = Setting::new("health.drain", true);
    /// A silence, which `riftmesh silence` writes and lists.
    const SILENCES: RecordKind = RecordKind {
        prefix: SILENCE_PREFIX,
        error: "not a silence; use `riftmesh silence add`",
        is_valid: |record| read_silence(record).is_some(),
    };
    /// The leader's drains of one node. The value `trusted` clears them, and lets the node's games train again.
    const DRAINED: RecordKind = RecordKind {
        prefix: actions::PREFIX,
        error: "expected a node's id, and the value `trusted`",
        is_valid: |record| DrainRecord::read(record).is_some(),
    };
    /// The problems of one code that the webhook was notified of.
    const NOTIFIED: RecordKind = RecordKind {
        prefix: notifier::PREFIX,
        error: "only the leader writes this setting",
        is_valid: |record| NotifiedRecord::read(record).is_some(),
    };
}

/// The leader's records whose keys have one prefix.
struct RecordKind {
    prefix: &'static str,
    error: &'static str,
    is_valid: fn(&SettingRecord) -> bool,
}

impl RecordKind {
    fn spec(self, help: &'static str) -> SettingSpec {
        let check = move |key: &str, value: &str| {
            let record = SettingRecord {
                key: key.to_owned(),
                value: value.to_owned(),
                revision: 0,
                author: String::new(),
                changed: Millis(0),
            };
            (self.is_valid)(&record).ok_or_else(|| self.error.to_owned())
        };
        SettingSpec::new(self.prefix, "JSON", help, check).with(SettingRole::Recorded, None)
    }
}

/// The proof that a value is an encrypted address.
#[derive(Clone, Copy)]
struct SealedAddress;

impl SettingValue for SealedAddress {
    const TAKES: &'static str = "@FILE with an address";
    const IS_SECRET: bool = true;

    fn parse(text: &str) -> Result<Self, String> {
        let error = "the address must be encrypted; use `riftmesh config set notify.webhook @FILE`";
        let sealed = seal::is_sealed(text).then_some(Self);
        sealed.ok_or_else(|| error.to_owned())
    }

    fn text(self) -> Option<String> {
        None
    }
}

#[derive(Debug, Clone)]
pub struct HealthSettings {
    pub webhook: Option<SettingRecord>,
    /// The form of messages. `None` chooses it by the address.
    pub format: Option<MessageFormat>,
    /// The time for which a problem stands before it is reported.
    pub notify_after: Millis,
    /// The time without progress after which a job is stalled. The other limits on standing still are multiples of it.
    pub stalled_after: Millis,
    pub forget_after: Millis,
    /// A disk with less free space counts as full. `None` goes by its size.
    pub disk_reserve_mib: Option<u64>,
    pub backed_up: Option<Millis>,
    /// The age at which a backup is too old, if backups are expected.
    pub backup_age: Option<Millis>,
    pub drain: bool,
    /// All silences with their settings, including those that have ended.
    pub silences: Vec<(Silence, SettingRecord)>,
    pub drained: BTreeMap<NodeId, DrainRecord>,
    pub notified: BTreeMap<ProblemKind, NotifiedRecord>,
}

impl HealthSettings {
    /// Reads the settings and records. An invalid one counts as absent, and is a problem.
    pub fn of(state: &State) -> Self {
        let records = || state.settings_and_records();
        let backup = state.setting(BACKUP_RECORD);
        let silences = records().filter_map(|record| Some((read_silence(record)?, record.clone())));
        let webhook = WEBHOOK.read_or_default(state);
        let expects_backups = backup.is_some() || state.setting(BACKUP_AGE.key).is_some();
        Self {
            webhook: webhook.and(state.setting(WEBHOOK.key).cloned()),
            format: FORMAT.read_or_default(state),
            notify_after: NOTIFY_AFTER.read_or_default(state),
            stalled_after: STALLED_AFTER.read_or_default(state),
            forget_after: FORGET_AFTER.read_or_default(state),
            disk_reserve_mib: chosen_reserve(state),
            backed_up: backup.and_then(|record| record.value.parse().ok().map(Millis)),
            backup_age: expects_backups.then(|| BACKUP_AGE.read_or_default(state)),
            drain: DRAIN.read_or_default(state),
            silences: silences.collect(),
            drained: records().filter_map(DrainRecord::read).collect(),
            notified: records().filter_map(NotifiedRecord::read).collect(),
        }
    }

    pub fn silences(&self, now: Millis) -> Vec<SilenceEntry> {
        let all = self.silences.iter().map(|(silence, record)| SilenceEntry {
            silence: silence.clone(),
            by: record.author.clone(),
            left_ms: (record.changed + Millis(silence.for_ms)).since(now).0,
        });
        all.filter(|silence| silence.left_ms > 0).collect()
    }
}

fn read_silence(record: &SettingRecord) -> Option<Silence> {
    record.key.strip_prefix(SILENCE_PREFIX)?;
    let silence: Silence = serde_json::from_str(&record.value).ok()?;
    let has_its_key = record.key == Silence::key(silence.code, silence.subject.as_deref());
    (has_its_key && !silence.reason.trim().is_empty()).then_some(silence)
}

/// Returns the leader's write of a setting that has `revision`, or does not exist if that is `None`. The condition
/// keeps a former leader's late write from undoing a newer one.
pub fn leader_write(key: String, value: Option<String>, revision: Option<u64>) -> Body {
    let expected = revision.map_or(Expected::Absent, Expected::Revision);
    setting_write("leader", key, value, expected)
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::setting::is_leader_record;

    use super::*;
    use crate::runtime::settings::SettingRegistry;

    #[test]
    fn the_state_keeps_exactly_the_declared_records_apart() {
        for spec in SettingRegistry::new(Vec::new()).specs() {
            let is_record = spec.role == SettingRole::Recorded;
            assert_eq!(is_leader_record(&spec.key), is_record, "{}", spec.key);
        }
    }

    #[test]
    fn an_address_in_clear_is_refused_under_every_key_and_never_quoted() {
        let registry = SettingRegistry::new(Vec::new());
        let keys = registry.keys();
        for key in keys.chain([
            "notify.webhok",
            "health.silence.x",
            "health.told.x",
            "health.drained.x",
        ]) {
            let error = registry.check(key, "http://127.0.0.1/s3cret").unwrap_err();
            assert!(error.contains(key) && !error.contains("s3cret"), "{error}");
        }
    }
}
