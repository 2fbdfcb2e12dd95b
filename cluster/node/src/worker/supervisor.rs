//! Watches a running job, built in or a user's: its news, its limits, the signals of its grant, and the time that it
//! has to stop. The job's runner decides what each of these means for its process.

use std::time::Duration;

use riftmesh_base::Millis;
use riftmesh_statemachine::bounds::PREEMPTION_GRACE;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

use super::grant::GrantSignal;

/// The time that a preempted job has to save its work. The rest of the grace period is for committing it.
pub const SAVE_MAX: Duration = Duration::from_secs(PREEMPTION_GRACE.0 / 1_000 * 3 / 4);

/// A job counts as hung after this many of its average heartbeat intervals without output.
const STEPS_MAX: u64 = 10;
pub const CHECK_INTERVAL: Millis = Millis(1_000);
/// The most time counted between two checks. A longer gap means that the machine slept, or the node and its jobs were
/// suspended.
const GAP_MAX: Millis = Millis(5 * CHECK_INTERVAL.0);

pub enum JobTurn<N> {
    News(N),
    Signal(GrantSignal),
    /// The result of a periodic check. A job that is stopping has its own deadline, and so is never over time.
    Checked(JobPace),
    /// The job has not stopped in time. This comes once.
    Overdue,
}

pub struct Supervisor<'a> {
    signal: &'a mut watch::Receiver<GrantSignal>,
    began: Instant,
    pace: ProgressWatch,
    checks: Interval,
    deadline: Option<Instant>,
    pub is_stopping: bool,
    pub is_overdue: bool,
}

impl<'a> Supervisor<'a> {
    pub fn new(
        signal: &'a mut watch::Receiver<GrantSignal>,
        silence: Option<Millis>,
        time_limit: Option<Millis>,
        check_every: Duration,
    ) -> Self {
        let began = Instant::now();
        let mut checks = interval_at(began + check_every, check_every);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        if *signal.borrow() != GrantSignal::Continue {
            signal.mark_changed();
        }
        Self {
            signal,
            began,
            pace: ProgressWatch {
                silence,
                time_limit,
                ..ProgressWatch::default()
            },
            checks,
            deadline: None,
            is_stopping: false,
            is_overdue: false,
        }
    }

    /// Waits for the next thing to act on. `news` must be cancel safe, and counts as a sign of life.
    pub async fn next<N>(&mut self, news: impl Future<Output = N>) -> JobTurn<N> {
        // These two take turns at random, so that a job that floods its node is still checked.
        let news_or_check = async {
            tokio::select! {
                news = news => Some(news),
                _ = self.checks.tick() => None,
            }
        };
        let deadline = self.deadline.filter(|_| !self.is_overdue);
        let news = tokio::select! {
            biased;
            () = sleep_until(deadline.unwrap_or(self.began)), if deadline.is_some() => {
                self.is_overdue = true;
                return JobTurn::Overdue;
            }
            Ok(()) = self.signal.changed() => return JobTurn::Signal(*self.signal.borrow()),
            news = news_or_check => news,
        };
        let now = self.began.elapsed().into();
        if let Some(news) = news {
            self.pace.heartbeat(now);
            return JobTurn::News(news);
        }
        JobTurn::Checked(match self.pace.check(now) {
            JobPace::OverTime if self.is_stopping => JobPace::Working,
            pace => pace,
        })
    }

    /// Notes that the job was asked to stop, within `grace` if there is one. An earlier deadline stays.
    pub fn stop_within(&mut self, grace: Option<Duration>) {
        let deadline = grace.map(|grace| Instant::now() + grace);
        self.deadline = self.deadline.into_iter().chain(deadline).min();
        self.is_stopping = true;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobPace {
    Working,
    Stalled {
        silent: Millis,
        /// The job's average heartbeat interval, or `None` if it has sent none.
        usual: Option<Millis>,
    },
    OverTime,
}

/// Detects hung jobs and exceeded time limits. It does no I/O and takes the time as an argument.
#[derive(Debug, Default)]
struct ProgressWatch {
    /// The minimum time without output before the job counts as hung. `None` lets it be silent.
    silence: Option<Millis>,
    time_limit: Option<Millis>,
    updated: Millis,
    /// The running time, excluding suspensions.
    worked: Millis,
    /// The value of `worked` at the last heartbeat.
    last_heartbeat: Millis,
    heartbeats: u64,
}

impl ProgressWatch {
    /// Records a heartbeat. Any output counts as one.
    pub fn heartbeat(&mut self, now: Millis) {
        self.pass(now);
        self.last_heartbeat = self.worked;
        self.heartbeats += 1;
    }

    /// Checks the limits. Call this at least every [`CHECK_INTERVAL`].
    pub fn check(&mut self, now: Millis) -> JobPace {
        self.pass(now);
        if self.time_limit.is_some_and(|limit| self.worked >= limit) {
            return JobPace::OverTime;
        }
        let usual = u64::checked_div(self.last_heartbeat.0, self.heartbeats).map(Millis);
        let steps = usual.map_or(Millis(0), |usual| Millis(usual.0.saturating_mul(STEPS_MAX)));
        let silent = self.worked.since(self.last_heartbeat);
        match self.silence {
            Some(silence) if silent >= silence.max(steps) => JobPace::Stalled { silent, usual },
            _ => JobPace::Working,
        }
    }

    fn pass(&mut self, now: Millis) {
        self.worked += now.since(self.updated).min(GAP_MAX);
        self.updated = self.updated.max(now);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const MINUTE: u64 = 60;

    struct Watched {
        watch: ProgressWatch,
        now: u64,
    }

    impl Watched {
        fn new(limit: Option<u64>) -> Self {
            let watch = ProgressWatch {
                silence: Some(Millis::from_secs(15 * MINUTE)),
                time_limit: limit.map(Millis::from_secs),
                ..ProgressWatch::default()
            };
            Self { watch, now: 0 }
        }

        /// Advances by `seconds`, with a check each second and a heartbeat at the interval `every`.
        fn pass(&mut self, seconds: u64, every: Option<u64>) -> JobPace {
            for second in 1..=seconds {
                self.now += 1;
                let now = Millis::from_secs(self.now);
                if every.is_some_and(|every| second % every == 0) {
                    self.watch.heartbeat(now);
                }
                let pace = self.watch.check(now);
                if pace != JobPace::Working {
                    return pace;
                }
            }
            JobPace::Working
        }
    }

    #[test]
    fn a_silent_job_is_hung_after_a_quarter_of_an_hour() {
        let mut job = Watched::new(None);
        assert_eq!(job.pass(100, Some(1)), JobPace::Working);
        assert_eq!(job.pass(15 * MINUTE - 1, None), JobPace::Working);
        let hung = JobPace::Stalled {
            silent: Millis::from_secs(15 * MINUTE),
            usual: Some(Millis::from_secs(1)),
        };
        assert_eq!(job.pass(1, None), hung);
        let mut mute = Watched::new(None);
        let hung = JobPace::Stalled {
            silent: Millis::from_secs(15 * MINUTE),
            usual: None,
        };
        assert_eq!(mute.pass(MINUTE * MINUTE, None), hung);
    }

    /// A job that reports every five minutes counts as hung only after fifty.
    #[test]
    fn slow_job_gets_a_longer_stall_timeout() {
        let mut job = Watched::new(None);
        assert_eq!(job.pass(25 * MINUTE, Some(5 * MINUTE)), JobPace::Working);
        assert_eq!(job.pass(50 * MINUTE - 1, None), JobPace::Working);
        assert_matches!(job.pass(1, None), JobPace::Stalled { .. });
    }

    /// Suspended time counts towards neither the stall timeout nor the time limit.
    #[test]
    fn sleep_does_not_count() {
        let mut job = Watched::new(Some(30 * MINUTE));
        assert_eq!(job.pass(10 * MINUTE, Some(1)), JobPace::Working);
        job.now += 8 * 60 * MINUTE;
        assert_eq!(job.pass(14 * MINUTE, None), JobPace::Working);
        assert_matches!(job.pass(MINUTE, None), JobPace::Stalled { .. });
    }

    #[test]
    fn time_limit_applies_despite_progress() {
        let mut job = Watched::new(Some(30 * MINUTE));
        assert_eq!(job.pass(30 * MINUTE - 1, Some(1)), JobPace::Working);
        assert_eq!(job.pass(1, Some(1)), JobPace::OverTime);
    }
}
