//! Declares the cluster's own settings, and reads them as values of their types.

use riftmesh_base::Millis;
use riftmesh_base::duration::parse_duration;
use riftmesh_base::size::parse_mebibytes;
use riftmesh_statemachine::State;

use super::SettingSpec;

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
