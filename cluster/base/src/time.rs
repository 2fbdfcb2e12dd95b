//! Time values and clocks. The only module of the workspace that reads the operating system's clock.

// WebAssembly has no clocks.
#[cfg(unix)]
mod clocks;

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(unix)]
pub use self::clocks::{AwakeClock, SleepCounter, SystemClock};

/// A duration or a timestamp in milliseconds. Fields that hold a timestamp document which clock it is from.
///
/// Arithmetic saturates, because a stuck clock is less harmful than one that wraps around.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    pub const fn from_secs(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1_000))
    }

    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }

    /// Returns the time from `earlier` to `self`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Self {
        Self(self.0.saturating_sub(earlier.0))
    }
}

impl From<Duration> for Millis {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl Add for Millis {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl AddAssign for Millis {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Millis {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        self.since(other)
    }
}

impl fmt::Display for Millis {
    /// Formats as `41ms`, `8.2s`, `3m12s` or `2h05m`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1_000;
        match seconds {
            0 => write!(f, "{}ms", self.0),
            1..=59 => write!(f, "{}.{}s", seconds, self.0 % 1_000 / 100),
            60..=3_599 => write!(f, "{}m{:02}s", seconds / 60, seconds % 60),
            _ => write!(f, "{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
        }
    }
}

/// A monotonic clock. Production code takes it as an argument so that tests can control time.
pub trait Clock: Send + Sync {
    /// Returns the time since an arbitrary point that is fixed for this process. Never decreases.
    fn now(&self) -> Millis;
}

/// Returns the time since the Unix epoch. Use it only for file names, display, and the expiry of certificates and join
/// tokens.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the wall clock"
)]
pub fn wall_clock() -> Millis {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(Millis(0), Millis::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_display_with_units() {
        let texts = [41, 8_200, 192_000, 7_500_000].map(|ms| Millis(ms).to_string());
        assert_eq!(texts, ["41ms", "8.2s", "3m12s", "2h05m"]);
    }

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Millis(1) - Millis(2), Millis(0));
        assert_eq!(Millis(u64::MAX) + Millis(1), Millis(u64::MAX));
    }
}
