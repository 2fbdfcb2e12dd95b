//! The load that every system gets: submitters keep a bounded number of jobs ahead of the workers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::Figures;
use crate::servers::{Servers, until};

/// The jobs that a submitter sends before it waits for their confirmation.
pub const BATCH: usize = 256;
pub const SUBMITTERS: usize = 8;
/// The parameters of every job.
pub const PAYLOAD: &str = r#"{"picture":"0123456789abcdef0123456789abcdef.jpeg","width":8000}"#;
/// The most jobs that are submitted and have not run.
const AHEAD: usize = 4_096;

pub struct Flow {
    room: Semaphore,
    submitted: AtomicU64,
    run: AtomicU64,
}

impl Flow {
    /// Waits until the next batch is due. Returns false when the turn is over.
    pub async fn next_batch(&self) -> bool {
        let Ok(room) = self.room.acquire_many(BATCH as u32).await else {
            return false;
        };
        room.forget();
        self.submitted.fetch_add(BATCH as u64, Ordering::Relaxed);
        true
    }

    pub fn count_run(&self) {
        self.run.fetch_add(1, Ordering::Relaxed);
        self.room.add_permits(1);
    }

    fn run(&self) -> u64 {
        self.run.load(Ordering::Relaxed)
    }
}

/// The submitters and workers of one turn. An error of any of them, such as a refusal, fails the turn.
pub struct QueueLoad {
    pub flow: Arc<Flow>,
    pub tasks: JoinSet<anyhow::Result<()>>,
}

impl QueueLoad {
    pub fn new() -> Self {
        let flow = Flow {
            room: Semaphore::new(0),
            submitted: AtomicU64::new(0),
            run: AtomicU64::new(0),
        };
        Self {
            flow: Arc::new(flow),
            tasks: JoinSet::new(),
        }
    }

    /// Lets the submitters begin, and measures for `length`.
    pub async fn measure(
        &mut self,
        length: Duration,
        servers: &Servers,
    ) -> anyhow::Result<Figures> {
        let used = || servers.usage().map(|usage| usage.processor_seconds);
        let (before, begin, mut megabytes) = (used()?, Instant::now(), 0.0);
        let own_before = own_seconds();
        self.flow.room.add_permits(AHEAD);
        while begin.elapsed() < length || self.flow.run() == 0 {
            sleep(Duration::from_secs(1)).await;
            self.check()?;
            let is_late = begin.elapsed() >= length + Duration::from_secs(60);
            ensure!(!is_late, "no job runs");
            megabytes = servers.usage()?.megabytes.max(megabytes);
        }
        let (jobs, own) = (self.flow.run() as f64, own_seconds() - own_before);
        Ok(Figures::from([
            ("jobs", jobs),
            ("jobs_per_second", jobs / begin.elapsed().as_secs_f64()),
            ("servers_micros_per_job", (used()? - before) * 1e6 / jobs),
            ("load_micros_per_job", own * 1e6 / jobs),
            ("largest_server_mb", megabytes),
        ]))
    }

    /// Ends the submissions, and checks that as many jobs run as were submitted. Returns their number.
    pub async fn finish(mut self) -> anyhow::Result<u64> {
        self.flow.room.close();
        self.check()?;
        let all_run = async || match (self.flow.run(), self.flow.submitted.load(Ordering::Relaxed))
        {
            (run, submitted) if run == submitted => Ok(run),
            (run, submitted) => bail!("{run} of {submitted} jobs have run"),
        };
        until("the last jobs", all_run).await
    }

    fn check(&mut self) -> anyhow::Result<()> {
        while let Some(ended) = self.tasks.try_join_next() {
            ended??;
        }
        Ok(())
    }
}

/// Returns this program's processor time, by the same clock as Python's `process_time`.
pub fn own_seconds() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec as f64 + used.tv_nsec as f64 / 1e9
}
