//! The settings under `health.` and `notify.`.

use std::collections::BTreeMap;

use riftmesh_api::problem::{ProblemCode, ProblemSilence, SilenceAnswer, WEBHOOK_SETTING};
use riftmesh_base::{Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::setting::{Expected, SettingRecord, SettingWrite};
use riftmesh_userio::size::parse_mebibytes;

use super::drains::{self, DrainRecord};
use super::message::MessageFormat;
use super::seal;
use super::told::{self, ToldRecord};
use crate::settings::{self, SettingError, SettingFamily};

const KEYS: [&str; 7] = [
    WEBHOOK_SETTING,
    "notify.format",
    "notify.after",
    "health.stalled-after",
    "health.forget-after",
    "health.disk-reserve-mib",
    "health.drain",
];

/// The settings under `health.` and `notify.`.
pub(crate) const SETTINGS: SettingFamily = SettingFamily {
    prefixes: &["health.", "notify."],
    keys: || KEYS.map(str::to_owned).into(),
    check: |key, value| {
        HealthSettings::default().read(&SettingRecord {
            key: key.to_owned(),
            value: value.to_owned(),
            revision: 0,
            author: String::new(),
            changed: Millis(0),
        })
    },
};

/// The parsed settings.
#[derive(Debug, Clone)]
pub struct HealthSettings {
    /// The setting with the sealed address.
    pub webhook: Option<SettingRecord>,
    /// The form of messages. `None` chooses it by the address.
    pub format: Option<MessageFormat>,
    /// The time for which a problem stands before it is told.
    pub notify_after: Millis,
    /// The time without progress after which a job is stalled. The other limits on standing still are multiples of it.
    pub stalled_after: Millis,
    /// The time after which an absent worker is forgotten.
    pub forget_after: Millis,
    /// A disk with less free space counts as full.
    pub disk_reserve_mib: u64,
    /// True if the leader may drain faulty nodes.
    pub drain: bool,
    /// All silences with their settings, including those that have ended.
    pub silences: Vec<(ProblemSilence, SettingRecord)>,
    pub drained: BTreeMap<NodeId, DrainRecord>,
    pub told: BTreeMap<ProblemCode, ToldRecord>,
}

impl Default for HealthSettings {
    fn default() -> Self {
        Self {
            webhook: None,
            format: None,
            notify_after: Millis::from_secs(120),
            // Long, because thousands of concurrent games on a GPU all finish near the end of their job.
            stalled_after: Millis::from_secs(30 * 60),
            forget_after: Millis::from_secs(72 * 3_600),
            disk_reserve_mib: 1_024,
            drain: true,
            silences: Vec::new(),
            drained: BTreeMap::new(),
            told: BTreeMap::new(),
        }
    }
}

impl HealthSettings {
    pub fn of(state: &State) -> Self {
        let mut settings = Self::default();
        for record in state.settings_and_records() {
            // An invalid setting keeps its default, and is a problem. Other families' keys are not ours to read.
            settings.read(record).ok();
        }
        settings
    }

    /// Errors never quote the value, which may be a webhook's address under a mistyped key.
    fn read(&mut self, record: &SettingRecord) -> Result<(), SettingError> {
        let value = record.value.as_str();
        let time = || settings::parse_period(value);
        match record.key.as_str() {
            WEBHOOK_SETTING if seal::is_sealed(value) => self.webhook = Some(record.clone()),
            WEBHOOK_SETTING => {
                return Err(
                    "the address must be encrypted; use `riftmesh config set notify.webhook @FILE`"
                        .into(),
                );
            }
            "notify.format" => self.format = Some(value.parse()?),
            "notify.after" => self.notify_after = time()?,
            "health.stalled-after" => self.stalled_after = time()?,
            "health.forget-after" => self.forget_after = time()?,
            "health.disk-reserve-mib" => self.disk_reserve_mib = parse_mebibytes(value)?,
            "health.drain" => self.drain = value.parse().or(Err("expected true or false"))?,
            key if key.starts_with(ProblemSilence::PREFIX) => {
                let silence =
                    read_silence(record).ok_or("not a silence; use `riftmesh silence add`")?;
                self.silences.push((silence, record.clone()));
            }
            key if key.starts_with(drains::PREFIX) => {
                let (node, drain) = DrainRecord::read(record)
                    .ok_or("expected a node's id, and the value `trusted`")?;
                self.drained.insert(node, drain);
            }
            key if key.starts_with(told::PREFIX) => {
                let (code, told) =
                    ToldRecord::read(record).ok_or("only the leader writes this setting")?;
                self.told.insert(code, told);
            }
            _ => return Err(SettingError::UnknownKey),
        }
        Ok(())
    }

    /// Returns the silences that have not ended at cluster time `now`.
    pub fn silences(&self, now: Millis) -> Vec<SilenceAnswer> {
        let all = self.silences.iter().map(|(silence, record)| SilenceAnswer {
            silence: silence.clone(),
            by: record.author.clone(),
            left_ms: (record.changed + Millis(silence.for_ms)).since(now).0,
        });
        all.filter(|silence| silence.left_ms > 0).collect()
    }
}

fn read_silence(record: &SettingRecord) -> Option<ProblemSilence> {
    let silence: ProblemSilence = serde_json::from_str(&record.value).ok()?;
    let has_its_key = record.key == ProblemSilence::key(silence.code, silence.subject.as_deref());
    (has_its_key && !silence.reason.trim().is_empty()).then_some(silence)
}

/// Returns the leader's write of a setting that has `revision`, or does not exist if that is `None`. The condition
/// keeps a former leader's late write from undoing a newer one.
pub fn leader_write(key: String, value: Option<String>, revision: Option<u64>) -> Body {
    Body::WriteSetting(SettingWrite {
        key,
        value,
        expected: revision.map_or(Expected::Absent, Expected::Revision),
        author: "leader".to_owned(),
        guard: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SettingRegistry;

    #[test]
    fn an_address_in_clear_is_refused_under_every_key_and_never_quoted() {
        let keys = KEYS.into_iter();
        for key in keys.chain([
            "notify.webhok",
            "health.silence.x",
            "health.told.x",
            "health.drained.x",
        ]) {
            let error = SettingRegistry::new([SETTINGS].into())
                .check(key, "http://127.0.0.1/s3cret")
                .unwrap_err();
            assert!(error.contains(key) && !error.contains("s3cret"), "{error}");
        }
    }
}
