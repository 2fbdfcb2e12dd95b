//! The registry of settings. Checks, hints, redaction, `config list` and the reference page all follow from it.
//!
//! A setting is declared with `declare!` beside the code that reads it. The first word of a key names its family. A
//! family that has a declaration accepts only its own keys, unless it is open. Every other key is free for operators'
//! own notes.

use std::sync::{Arc, LazyLock};

use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use riftmesh_statemachine::{Body, State};
use riftmesh_userio::spelling::nearest;

/// A free key within this many edits of a reserved one is probably a slip.
const SLIP_EDITS_MAX: usize = 2;

/// The families that reserve only their declared keys, because operators of version 0.1.0 may keep notes in them.
const OPEN_FAMILIES: [&str; 2] = ["cluster.", "tasks."];

/// The settings that this crate declares, in the order of their keys.
static OWN: LazyLock<Vec<SettingSpec>> = LazyLock::new(|| {
    let declared = inventory::iter::<Declaration>();
    let mut specs: Vec<_> = declared.map(|declaration| declaration.0()).collect();
    specs.sort_by(|a, b| a.key.cmp(&b.key));
    specs
});

type Check = dyn Fn(&str, &str) -> Result<(), String> + Send + Sync;

#[derive(Clone)]
pub struct SettingSpec {
    /// The key. One that ends in a dot stands for all keys that start with it.
    pub key: String,
    /// The values that it takes, such as `true or false`.
    pub takes: &'static str,
    /// The value that counts while nothing is set. If there is none, the help says what happens.
    pub default: Option<String>,
    pub help: &'static str,
    /// True if its value must not be shown.
    pub is_secret: bool,
    pub role: SettingRole,
    check: Arc<Check>,
}

/// Says who writes a setting, and whether lists show it while it is not set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingRole {
    /// Operators set it, and lists always show it.
    General,
    /// Operators set it for a part of the cluster. Until then lists omit it.
    Specific {
        /// The key of the setting that counts until then, if that one is set.
        general: Option<String>,
    },
    /// Riftmesh writes it.
    Recorded,
}

impl SettingSpec {
    /// Describes a general setting without a default. `check` gets a key and its value.
    pub fn new(
        key: impl Into<String>,
        takes: &'static str,
        help: &'static str,
        check: impl Fn(&str, &str) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            key: key.into(),
            takes,
            default: None,
            help,
            is_secret: false,
            role: SettingRole::General,
            check: Arc::new(check),
        }
    }

    #[must_use]
    pub fn with(self, role: SettingRole, default: Option<String>) -> Self {
        Self {
            role,
            default,
            ..self
        }
    }

    fn covers(&self, key: &str) -> bool {
        key == self.key || (self.key.ends_with('.') && key.starts_with(&self.key))
    }

    fn reserves(&self, key: &str) -> bool {
        let family = self.key.split_inclusive('.').next();
        let closed = family.filter(|family| !OPEN_FAMILIES.contains(family));
        self.covers(key) || closed.is_some_and(|family| key.starts_with(family))
    }
}

/// True if a key is in one of the cluster's own families, which control other nodes, access or alerts.
pub(crate) fn controls_the_cluster(key: &str) -> bool {
    OWN.iter().any(|spec| spec.reserves(key))
}

/// Returns the command that gives a setting of a new cluster its value.
pub(crate) fn first_value(key: &str, value: &str) -> Body {
    let value = Some(value.to_owned());
    setting_write("riftmesh", key.to_owned(), value, Expected::Absent)
}

pub(crate) fn setting_write(
    author: &str,
    key: String,
    value: Option<String>,
    expected: Expected,
) -> Body {
    Body::WriteSetting(SettingWrite {
        key,
        value,
        expected,
        author: author.to_owned(),
        guard: None,
    })
}

/// Returns the command that raises a limit of `mebibytes` to twice the `bytes` that are stored, if they exceed it.
pub fn raised_limit(key: String, mebibytes: u64, bytes: u64) -> Option<Body> {
    let stored = bytes.div_ceil(1 << 20);
    let value = Some(format!("{}MiB", stored * 2));
    (stored > mebibytes).then(|| setting_write("upgrade", key, value, Expected::Any))
}

#[derive(Clone)]
pub struct SettingRegistry(Arc<[SettingSpec]>);

impl SettingRegistry {
    pub fn new(workload: Vec<SettingSpec>) -> Self {
        Self(OWN.iter().cloned().chain(workload).collect())
    }

    pub fn specs(&self) -> &[SettingSpec] {
        &self.0
    }

    pub fn get(&self, key: &str) -> Option<&SettingSpec> {
        self.0.iter().find(|spec| spec.covers(key))
    }

    /// Lists the keys that operators set.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        let is_set = |spec: &&SettingSpec| spec.role != SettingRole::Recorded;
        self.0.iter().filter(is_set).map(|spec| spec.key.as_str())
    }

    /// True if a key is left to operators' own notes.
    pub fn is_free(&self, key: &str) -> bool {
        !self.0.iter().any(|spec| spec.reserves(key))
    }

    /// Returns the reason why a setting cannot be used, if there is one.
    pub fn problem(&self, key: &str, value: &str) -> Option<String> {
        match self.get(key) {
            Some(spec) => (spec.check)(key, value).err(),
            None if self.is_free(key) => None,
            // Stored settings may have it, and `true` is what holds.
            None if key == "keys.strict" => (value != "true").then(|| {
                "a server that cannot confirm its keys always refuses them; the node's owner needs no quorum".to_owned()
            }),
            None => nearest(key, self.keys()).map(|(nearest, _)| format!("there is no such setting; the nearest is {nearest}")),
        }
    }

    /// Fails if the key is unknown in a reserved family, or the value is invalid.
    pub fn check(&self, key: &str, value: &str) -> Result<(), String> {
        self.problem(key, value)
            .map_or(Ok(()), |reason| Err(format!("setting {key}: {reason}")))
    }

    /// Validates a write before it enters the log. Any setting can be deleted.
    pub(crate) fn check_write(&self, write: &SettingWrite) -> Result<(), String> {
        let value = write.value.as_ref();
        value.map_or(Ok(()), |value| self.check(&write.key, value))
    }

    /// Returns the key and the reason of each stored setting that cannot be used. An older build may have accepted it.
    pub fn invalid(&self, state: &State) -> Vec<(String, String)> {
        let settings = state.settings_and_records();
        let found =
            settings.filter_map(|it| Some((it.key.clone(), self.problem(&it.key, &it.value)?)));
        found.collect()
    }

    /// Returns the reserved key that a free key resembles, such as `autopilot.enabled` for `autopilt.enabled`.
    pub fn probably_meant(&self, key: &str) -> Option<&str> {
        let (nearest, edits) = nearest(key, self.keys()).filter(|_| self.is_free(key))?;
        let lacks_unit = nearest.strip_suffix("-mib") == Some(key);
        (edits <= SLIP_EDITS_MAX || lacks_unit).then_some(nearest)
    }
}

/// Defines constants and enters them into the registry. The comment of each is its help.
macro_rules! declare {
    ($($(#[doc = $help:literal])+ const $name:ident: $type:ty = $setting:expr;)+) => {$(
        $(#[doc = $help])+
        const $name: $type = $setting;
        inventory::submit!($crate::runtime::settings::Declaration(|| $name.spec(concat!($($help),+).trim())));
    )+};
}
pub(crate) use declare;

/// Describes a setting that was declared anywhere in this crate.
pub struct Declaration(pub fn() -> SettingSpec);

inventory::collect!(Declaration);

pub trait SettingValue: Copy + 'static {
    /// The values that it takes, in words.
    const TAKES: &'static str;
    const IS_SECRET: bool = false;

    /// Parses a value. Errors never quote it, because it may be a secret under a mistyped key.
    fn parse(text: &str) -> Result<Self, String>;

    /// Returns the text that sets this value, if there is one.
    fn text(self) -> Option<String>;
}

pub struct Setting<T> {
    pub key: &'static str,
    pub default: T,
}

impl<T: SettingValue> Setting<T> {
    pub const fn new(key: &'static str, default: T) -> Self {
        Self { key, default }
    }

    /// Returns the stored value, or the default if there is none. Fails if an older build stored an invalid one.
    pub fn read(&self, state: &State) -> Result<T, String> {
        let Some(stored) = state.setting(self.key) else {
            return Ok(self.default);
        };
        let shown = if T::IS_SECRET {
            "(secret)"
        } else {
            &stored.value
        };
        T::parse(&stored.value)
            .map_err(|reason| format!("setting {} is `{shown}`: {reason}", self.key))
    }

    /// Returns the default also in place of an invalid value, which `status` reports.
    pub fn read_or_default(&self, state: &State) -> T {
        self.read(state).unwrap_or(self.default)
    }

    pub fn spec(&self, help: &'static str) -> SettingSpec {
        SettingSpec {
            default: self.default.text(),
            is_secret: T::IS_SECRET,
            ..SettingSpec::new(self.key, T::TAKES, help, |_, text| T::parse(text).map(drop))
        }
    }
}

impl SettingValue for bool {
    const TAKES: &'static str = "true or false";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse()
            .map_err(|_| format!("expected {}", Self::TAKES))
    }

    fn text(self) -> Option<String> {
        Some(self.to_string())
    }
}

impl SettingValue for Millis {
    const TAKES: &'static str = "a duration of 1s or more";

    /// Services look once a second at most, so a shorter duration is a slip.
    fn parse(text: &str) -> Result<Self, String> {
        match parse_duration(text)? {
            short if short.as_secs() == 0 => Err("expected a second or more".to_owned()),
            period => Ok(period.into()),
        }
    }

    /// Uses one unit, which is the only form that released nodes read.
    fn text(self) -> Option<String> {
        let mut units = [(3_600_000, 'h'), (60_000, 'm'), (1_000, 's')].into_iter();
        let (length, unit) = units.find(|(length, _)| self.0.is_multiple_of(*length))?;
        Some(format!("{}{unit}", self.0 / length))
    }
}

#[derive(Clone, Copy)]
pub struct Mebibytes(pub u64);

impl SettingValue for Mebibytes {
    const TAKES: &'static str = "a number of MiB, or a size";

    fn parse(text: &str) -> Result<Self, String> {
        parse_mebibytes(text).map(Self)
    }

    fn text(self) -> Option<String> {
        Some(self.0.to_string())
    }
}

/// The type of a setting without a default.
impl<T: SettingValue> SettingValue for Option<T> {
    const TAKES: &'static str = T::TAKES;
    const IS_SECRET: bool = T::IS_SECRET;

    fn parse(text: &str) -> Result<Self, String> {
        T::parse(text).map(Some)
    }

    fn text(self) -> Option<String> {
        self?.text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_that_a_released_build_accepted_stay_free() {
        let released = ["autopilot", "blobs", "health", "keys", "notify"];
        let registry = SettingRegistry::new(Vec::new());
        for key in registry.keys() {
            let (family, _) = key.split_once('.').unwrap();
            let is_refused = registry.check(&format!("{family}.todo"), "x").is_err();
            assert_eq!(is_refused, released.contains(&family), "{family}");
            assert!(controls_the_cluster(key), "{key}");
        }
    }

    #[test]
    fn a_name_that_no_login_could_have_is_refused() {
        let registry = SettingRegistry::new(Vec::new());
        assert_eq!(registry.check("cluster.name", "lab"), Ok(()));
        assert!(registry.check("cluster.name", "my lab").is_err());
    }
}
