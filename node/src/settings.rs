//! Checks settings where they are typed.
//!
//! The first word of a key names its family. A reserved family accepts only its own keys, with values that its service
//! can use. Every other key is free for operators' own notes.

use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_statemachine::State;
use riftmesh_statemachine::setting::SettingWrite;
use riftmesh_userio::spelling::nearest;

use crate::blobs::collector as blob_gc;
use crate::health;
use crate::selfplay::planner::keys as learning;
use crate::trust::rights;
use crate::voter::autopilot;

/// A free key within this many edits of a reserved one is probably a slip.
const SLIP_EDITS_MAX: usize = 2;

/// The reason why a setting cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SettingError {
    /// The family has no such key.
    UnknownKey,
    /// The value is invalid. The text says what is expected.
    Value(String),
}

impl From<String> for SettingError {
    fn from(reason: String) -> Self {
        Self::Value(reason)
    }
}

impl From<&str> for SettingError {
    fn from(reason: &str) -> Self {
        Self::Value(reason.to_owned())
    }
}

/// The settings of one service.
pub(crate) struct SettingFamily {
    pub prefixes: &'static [&'static str],
    /// Lists the keys that operators set.
    pub keys: fn() -> Vec<String>,
    /// Parses a key's value with the code that the service uses.
    pub check: fn(&str, &str) -> Result<(), SettingError>,
}

const FAMILIES: [SettingFamily; 5] = [
    autopilot::SETTINGS,
    blob_gc::SETTINGS,
    health::SETTINGS,
    learning::SETTINGS,
    rights::SETTINGS,
];

/// Parses a setting that is a duration. Services look once a second at most, so a shorter one is a slip.
pub(crate) fn parse_period(value: &str) -> Result<Millis, String> {
    match parse_duration(value)? {
        short if short.as_secs() == 0 => Err("expected a second or more".to_owned()),
        period => Ok(period.into()),
    }
}

fn family_of(key: &str) -> Option<&'static SettingFamily> {
    let owns = |family: &&SettingFamily| family.prefixes.iter().any(|it| key.starts_with(it));
    FAMILIES.iter().find(owns)
}

fn nearest_key(key: &str) -> Option<(String, usize)> {
    nearest(key, FAMILIES.iter().flat_map(|family| (family.keys)()))
}

/// Returns the reason why a setting cannot be used, if there is one.
fn problem(key: &str, value: &str) -> Option<String> {
    match (family_of(key)?.check)(key, value).err()? {
        SettingError::Value(reason) => Some(reason),
        SettingError::UnknownKey => {
            let (nearest, _) = nearest_key(key)?;
            Some(format!(
                "there is no such setting; the nearest is {nearest}"
            ))
        }
    }
}

/// Validates a setting.
///
/// # Errors
/// Fails if the key is unknown in a reserved family, or its value is invalid.
pub fn check(key: &str, value: &str) -> Result<(), String> {
    problem(key, value).map_or(Ok(()), |reason| Err(format!("setting {key}: {reason}")))
}

/// Validates a write before it enters the log. A wrong setting can always be deleted.
pub(crate) fn check_write(write: &SettingWrite) -> Result<(), String> {
    match &write.value {
        Some(value) => check(&write.key, value),
        None => rights::check_deletion(&write.key),
    }
}

/// Returns the key and the reason of each stored setting that cannot be used. An older build may have accepted it.
pub(crate) fn invalid(state: &State) -> Vec<(String, String)> {
    let settings = state.settings();
    let found = settings.filter_map(|it| Some((it.key.clone(), problem(&it.key, &it.value)?)));
    found.collect()
}

/// Returns the reserved key that a free key resembles, such as `autopilot.enabled` for `autopilt.enabled`.
pub fn probably_meant(key: &str) -> Option<String> {
    let (nearest, edits) = nearest_key(key).filter(|_| family_of(key).is_none())?;
    (edits <= SLIP_EDITS_MAX).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::script::Script;

    use super::*;

    #[test]
    fn every_reserved_key_refuses_nonsense() {
        for key in FAMILIES.iter().flat_map(|family| (family.keys)()) {
            let error = check(&key, "2 hours x").unwrap_err();
            assert!(
                error.contains(&key) && !error.contains("no such"),
                "{error}"
            );
        }
        for (key, value) in [
            ("autopilot.enabled", "False"),
            ("autopilot.voters", "9000"),
            ("blobs.keep-unnamed", "1ms"),
        ] {
            assert!(check(key, value).is_err(), "{key}");
        }
        for key in [
            "blobs.keep-unnamed",
            "autopilot.remove-after",
            "health.forget-after",
            "window",
        ] {
            assert_eq!(check(key, "7d"), Ok(()));
        }
        assert_eq!(check("health.disk-reserve-mib", "2 GiB"), Ok(()));
    }

    #[test]
    fn an_unknown_key_of_a_reserved_family_is_refused_with_the_nearest() {
        for (typed, meant) in [
            ("autopilot.enable", "autopilot.enabled"),
            ("blobs.keep-unamed", "blobs.keep-unnamed"),
            ("health.drian", "health.drain"),
            ("notify.stalled-after", "health.stalled-after"),
            ("keys.Strict", "keys.strict"),
            ("workers.may_order", "workers.may-order"),
            ("learning.shapes", "learning.shape"),
            ("learning.hex8_2p.wieght", "learning.hex8_2p.weight"),
        ] {
            let error = check(typed, "false").unwrap_err();
            assert!(error.ends_with(&format!("nearest is {meant}")), "{error}");
        }
        assert_eq!(
            probably_meant("autopilt.voters").unwrap(),
            "autopilot.voters"
        );
        assert_eq!(probably_meant("autopilot.voters"), None);
        assert_eq!(probably_meant("window"), None);
    }

    #[test]
    fn stored_settings_that_cannot_be_used_are_found() {
        let mut script = Script::new();
        for line in [
            "set blobs.keep-unnamed to soon",
            "set autopilot.enable to false",
            "set autopilot.voters to 3",
            "set window to open",
        ] {
            script.line(line).unwrap();
        }
        let keys = invalid(script.state()).into_iter().map(|(key, _)| key);
        assert!(keys.eq(["autopilot.enable", "blobs.keep-unnamed"]));
    }
}
