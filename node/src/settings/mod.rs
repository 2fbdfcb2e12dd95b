//! Checks settings where they are typed.
//!
//! The first word of a key names its family. A reserved family accepts only its own keys, with values that its service
//! can use. Every other key is free for operators' own notes.

use std::sync::Arc;

use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_statemachine::State;
use riftmesh_statemachine::setting::SettingWrite;
use riftmesh_userio::spelling::nearest;

/// The setting that lets workers give orders without a key.
pub(crate) const MAY_ORDER: &str = "workers.may-order";

/// A free key within this many edits of a reserved one is probably a slip.
const SLIP_EDITS_MAX: usize = 2;

/// The reason why a setting cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingError {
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
pub struct SettingFamily {
    /// The starts of its keys.
    pub prefixes: &'static [&'static str],
    /// Lists the keys that operators set.
    pub keys: fn() -> Vec<String>,
    /// Parses a key's value with the code that the service uses.
    pub check: fn(&str, &str) -> Result<(), SettingError>,
}

/// Parses a setting that is a duration. Services look once a second at most, so a shorter one is a slip.
pub(crate) fn parse_period(value: &str) -> Result<Millis, String> {
    match parse_duration(value)? {
        short if short.as_secs() == 0 => Err("expected a second or more".to_owned()),
        period => Ok(period.into()),
    }
}

/// The settings of a cluster and its workload.
#[derive(Clone)]
pub struct SettingRegistry(Arc<[SettingFamily]>);

impl SettingRegistry {
    pub(crate) fn new(families: Arc<[SettingFamily]>) -> Self {
        Self(families)
    }

    fn family_of(&self, key: &str) -> Option<&SettingFamily> {
        let owns = |family: &&SettingFamily| family.prefixes.iter().any(|it| key.starts_with(it));
        self.0.iter().find(owns)
    }

    fn nearest_key(&self, key: &str) -> Option<(String, usize)> {
        nearest(key, self.keys())
    }

    /// Returns the reason why a setting cannot be used, if there is one.
    fn problem(&self, key: &str, value: &str) -> Option<String> {
        match (self.family_of(key)?.check)(key, value).err()? {
            SettingError::Value(reason) => Some(reason),
            SettingError::UnknownKey => {
                let (nearest, _) = self.nearest_key(key)?;
                Some(format!(
                    "there is no such setting; the nearest is {nearest}"
                ))
            }
        }
    }

    /// Lists the reserved keys that operators set.
    pub fn keys(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|family| (family.keys)())
    }

    /// Validates a setting.
    ///
    /// # Errors
    /// Fails if the key is unknown in a reserved family, or its value is invalid.
    pub fn check(&self, key: &str, value: &str) -> Result<(), String> {
        self.problem(key, value)
            .map_or(Ok(()), |reason| Err(format!("setting {key}: {reason}")))
    }

    /// Validates a write before it enters the log. A wrong setting can always be deleted.
    pub(crate) fn check_write(&self, write: &SettingWrite) -> Result<(), String> {
        match &write.value {
            Some(value) => self.check(&write.key, value),
            None => check_deletion(&write.key),
        }
    }

    /// Returns the key and the reason of each stored setting that cannot be used. An older build may have accepted it.
    pub fn invalid(&self, state: &State) -> Vec<(String, String)> {
        let settings = state.settings_and_records();
        let found =
            settings.filter_map(|it| Some((it.key.clone(), self.problem(&it.key, &it.value)?)));
        found.collect()
    }

    /// Returns the reserved key that a free key resembles, such as `autopilot.enabled` for `autopilt.enabled`.
    pub fn probably_meant(&self, key: &str) -> Option<String> {
        let (nearest, edits) = self
            .nearest_key(key)
            .filter(|_| self.family_of(key).is_none())?;
        (edits <= SLIP_EDITS_MAX).then_some(nearest)
    }
}

/// Refuses a deletion that would widen the workers' rights.
fn check_deletion(key: &str) -> Result<(), String> {
    match key {
        MAY_ORDER => Err(format!(
            "deleting {MAY_ORDER} would let workers order; set it to true or false"
        )),
        _ => Ok(()),
    }
}
