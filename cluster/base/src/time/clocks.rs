//! The monotonic clocks of the operating system.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::{Clock, Millis};

/// Unlike `Instant`, this clock keeps running while the machine is suspended.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// Other systems have no boot-time clock, but Apple's monotonic clock also runs during suspend.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Time since an arbitrary point before the start of this process.
fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// A monotonic clock that includes time spent suspended, so that a node knows how stale its state is after resuming. It
/// may not advance while a hypervisor pauses the virtual machine.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock(Duration);

impl SystemClock {
    pub fn start() -> Self {
        Self(since_boot())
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
