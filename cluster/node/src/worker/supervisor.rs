//! Watches a running job, built in or a user's: its news, its limits, the signals of its grant, and the time that it
//! has to stop. The job's runner decides what each of these means for its process.

use std::time::Duration;

use riftmesh_base::Millis;
use riftmesh_statemachine::bounds::PREEMPTION_GRACE;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

use super::grant::GrantSignal;
use super::stall::{JobLimits, JobPace, ProgressWatch};

/// The time that a preempted job has to save its work. The rest of the grace period is for committing it.
pub const SAVE_MAX: Duration = Duration::from_secs(PREEMPTION_GRACE.0 / 1_000 * 3 / 4);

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
    is_stopping: bool,
    is_overdue: bool,
}

impl<'a> Supervisor<'a> {
    pub fn new(
        signal: &'a mut watch::Receiver<GrantSignal>,
        limits: JobLimits,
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
            pace: ProgressWatch::new(limits, Millis(0)),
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

    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub fn is_overdue(&self) -> bool {
        self.is_overdue
    }
}
