//! Time values and clocks. The only module of the workspace that reads the operating system's clock.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// Converts whole seconds to milliseconds.
    pub const fn from_secs(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1_000))
    }

    /// Converts to a [`Duration`].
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

/// Unlike `Instant`, this clock keeps running while the machine is suspended.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// Other systems have no boot-time clock, but Apple's monotonic clock also runs during suspend.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Time since an arbitrary point before the start of this process.
fn since_boot() -> Duration {
    let now = clock_gettime(CLOCK);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(now.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

/// A monotonic clock that includes time spent suspended, so that a node knows how stale its state is after resuming. It
/// may not advance while a hypervisor pauses the virtual machine.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock(Duration);

impl SystemClock {
    /// Starts a clock at zero.
    pub fn start() -> Self {
        Self(since_boot())
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::start()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Millis {
        since_boot().saturating_sub(self.0).into()
    }
}

/// A monotonic clock that excludes time spent suspended. Use it for peer timeouts, so that peers are not blamed for
/// silence while this machine could not receive.
#[derive(Debug, Clone, Copy)]
pub struct AwakeClock(Instant);

impl AwakeClock {
    /// Starts a clock at zero.
    pub fn start() -> Self {
        Self(Instant::now())
    }
}

impl Clock for AwakeClock {
    fn now(&self) -> Millis {
        self.0.elapsed().into()
    }
}

/// Measures how long the machine has been suspended. System timers exclude that time, so callers add it where needed.
#[derive(Debug)]
pub struct SleepCounter {
    awake: AwakeClock,
    all: SystemClock,
    /// The highest reading so far. Keeps the count monotonic although the two clocks are not read at the same instant.
    highest: AtomicU64,
}

impl SleepCounter {
    /// Starts a counter at zero.
    pub fn start() -> Self {
        Self {
            awake: AwakeClock::start(),
            all: SystemClock::start(),
            highest: AtomicU64::new(0),
        }
    }

    /// Returns the time spent suspended, rounded down to whole seconds to hide the delay between the two clock reads.
    pub fn slept(&self) -> Millis {
        let all = self.all.now();
        self.note(all, self.awake.now())
    }

    fn note(&self, all: Millis, awake: Millis) -> Millis {
        let slept = Millis::from_secs(all.since(awake).0 / 1_000);
        let before = self.highest.fetch_max(slept.0, Ordering::Relaxed);
        Millis(before).max(slept)
    }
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

    /// Compares with `/proc/uptime`, which also includes time spent suspended.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_clock_counts_the_time_asleep() {
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        let difference = since_boot().as_secs_f64() - uptime;
        assert!((0.0..5.0).contains(&difference), "{difference}");
    }

    #[test]
    fn only_sleep_is_counted_as_sleep() {
        let counter = SleepCounter::start();
        let readings = [
            (10, 10, 0),
            (12, 11, 0),
            (60_050, 20, 60_000),
            (60_060, 62, 60_000),
            (90_100, 70, 90_000),
        ];
        for (all, awake, slept) in readings {
            assert_eq!(counter.note(Millis(all), Millis(awake)), Millis(slept));
        }
        // The machine is not suspended during this test.
        assert_eq!(SleepCounter::start().slept(), Millis(0));
    }

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Millis(1) - Millis(2), Millis(0));
        assert_eq!(Millis(u64::MAX) + Millis(1), Millis(u64::MAX));
    }
}
