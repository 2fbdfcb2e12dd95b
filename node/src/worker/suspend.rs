//! Suspends and resumes a job process, and measures its time.

use std::io;
use std::time::Duration;

use riftmesh_base::Millis;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

/// A child process that may be suspended. Drop this before waiting for the child, whose id may then be reused. Dropping
/// it resumes the process.
#[derive(Debug)]
pub struct SuspendableProcess {
    pid: Pid,
    suspended_since: Option<Instant>,
    /// The length of all earlier suspensions.
    suspended_before: Duration,
}

impl SuspendableProcess {
    /// Returns `None` for a number that cannot be a process id.
    pub fn new(pid: u32) -> Option<Self> {
        Some(Self {
            pid: Pid::from_raw(pid.try_into().ok()?)?,
            suspended_since: None,
            suspended_before: Duration::ZERO,
        })
    }

    pub fn set_running(&mut self, runs: bool) {
        if runs == self.suspended_since.is_none() {
            return;
        }
        let signal = if runs { Signal::CONT } else { Signal::STOP };
        if let Err(error) = kill_process(self.pid, signal) {
            tracing::warn!(%error, ?signal, "cannot signal a job process");
            return;
        }
        self.suspended_before = self.time_suspended();
        self.suspended_since = (!runs).then(Instant::now);
    }

    pub fn time_suspended(&self) -> Duration {
        self.suspended_before
            + self
                .suspended_since
                .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the user and system time of all threads.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be read.
    pub fn processor_time(&self) -> io::Result<Millis> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid))?;
        let ticks = processor_ticks(&stat).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Millis(
            ticks.saturating_mul(1_000) / rustix::param::clock_ticks_per_second(),
        ))
    }
}

impl Drop for SuspendableProcess {
    fn drop(&mut self) {
        self.set_running(true);
    }
}

/// Adds `utime` and `stime`. Fields are counted from the end of the process name, which may contain any character.
fn processor_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    next()?.checked_add(next()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_found_behind_any_name() {
        let stat = "71 (a) b 9) T 1 71 71 0 -1 4194304 90 0 0 0 250 7";
        assert_eq!(processor_ticks(stat), Some(257));
        for end in 0..stat.len() {
            assert_eq!(processor_ticks(&stat[..end]), None);
        }
    }
}
