//! Runs a session's learning jobs in turns, and reports their processor time.
//!
//! A job is suspended only while others use all slots. So no slot idles and no job is stuck, whatever the leader does.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use riftmesh_base::{ConfigurationName, FencingToken, Millis, SessionId};
use riftmesh_statemachine::job::{Grant, JobKind};
use riftmesh_statemachine::slicing::{AttemptTime, TimeAccounts};
use riftmesh_statemachine::{Body, Reply};
use tokio::time::{sleep, timeout};

use super::suspend::SuspendableProcess;
use super::turns::{Contender, SLICE, next_to_run};
use crate::client::{NodeClient, deadlines};

/// The interval between reports, and so the time in which a worker learns of new shares.
pub const REPORT_INTERVAL: Millis = Millis(1_000);

struct SlicedJob {
    configuration: ConfigurationName,
    kind: JobKind,
    /// `None` once the job has stopped taking turns.
    process: Option<SuspendableProcess>,
    time: AttemptTime,
    /// The processor time that the accounts include.
    reported: Millis,
}

impl SlicedJob {
    fn measure(&mut self) {
        let Some(process) = &self.process else {
            return;
        };
        self.time.suspended = process.time_suspended().into();
        match process.processor_time() {
            Ok(time) => self.time.processor = time,
            Err(error) => {
                tracing::warn!(job = %self.time.job, %error, "cannot read the processor time")
            }
        }
    }
}

#[derive(Default)]
struct Table {
    jobs: BTreeMap<FencingToken, SlicedJob>,
    accounts: TimeAccounts,
    slots: u16,
    is_on: bool,
}

impl Table {
    fn take_turns(&mut self) {
        // The last guests must finish even if other people's jobs have taken all slots.
        let slots = self.slots.max(1);
        if self.jobs.len() > slots.into() {
            self.jobs.values_mut().for_each(SlicedJob::measure);
        }
        let contenders = self.jobs.values().filter(|job| job.process.is_some());
        let contenders = contenders.map(|job| Contender {
            token: job.time.token,
            configuration: job.configuration.clone(),
            kind: job.kind,
            unreported: job.time.processor.since(job.reported),
        });
        let running = next_to_run(contenders.collect(), &self.accounts, slots);
        for (token, job) in &mut self.jobs {
            if let Some(process) = &mut job.process {
                process.set_running(running.contains(token));
            }
        }
    }
}

/// The time slicing of one session.
pub struct TimeSlicer {
    session: SessionId,
    /// Locked for a whole report, so that older accounts never replace newer ones.
    client: tokio::sync::Mutex<NodeClient>,
    table: Mutex<Table>,
}

impl TimeSlicer {
    pub fn new(session: SessionId, client: NodeClient) -> Self {
        Self {
            session,
            client: client.into(),
            table: Mutex::default(),
        }
    }

    /// True if the leader expects reports and may send guests.
    pub fn is_on(&self) -> bool {
        self.table().is_on
    }

    pub fn set_on(&self, is_on: bool) {
        let mut table = self.table();
        table.is_on = is_on;
        if !is_on {
            table.accounts.clear();
        }
    }

    /// Sets the number of jobs that may run at once.
    pub fn set_slots(&self, slots: u16) {
        self.table().slots = slots;
    }

    /// Makes a job's process take turns.
    pub fn enter(&self, grant: &Grant, process: SuspendableProcess) -> TurnTicket<'_> {
        let token = grant.token;
        let job = SlicedJob {
            configuration: grant.spec.configuration.clone(),
            kind: grant.spec.kind,
            process: Some(process),
            time: AttemptTime {
                job: grant.job,
                token,
                processor: Millis(0),
                suspended: Millis(0),
            },
            reported: Millis(0),
        };
        self.table().jobs.insert(token, job);
        TurnTicket {
            slicer: self,
            token,
        }
    }

    /// Switches between jobs and reports their time, until the future is dropped.
    pub async fn run(&self) {
        let turns = async {
            loop {
                sleep(SLICE.duration()).await;
                self.table().take_turns();
            }
        };
        let reports = async {
            loop {
                sleep(REPORT_INTERVAL.duration()).await;
                if self.is_on() {
                    self.report().await;
                }
            }
        };
        tokio::join!(turns, reports);
    }

    async fn report(&self) {
        let client = self.client.lock().await;
        let measured = |job: &mut SlicedJob| {
            job.measure();
            job.time
        };
        let attempts: Vec<_> = self.table().jobs.values_mut().map(measured).collect();
        let Some(newest) = attempts.last() else {
            return;
        };
        client.observe(newest.token.index()).await;
        let report = Body::ReportTime {
            session: self.session,
            attempts: attempts.clone(),
        };
        match client.propose(report, deadlines::KEEPALIVE).await {
            Ok(Reply::Accounts { accounts }) => {
                let mut table = self.table();
                table.accounts = accounts;
                for time in attempts {
                    table
                        .jobs
                        .entry(time.token)
                        .and_modify(|job| job.reported = time.processor);
                }
            }
            outcome => tracing::debug!(
                ?outcome,
                "processor time was not recorded; the next report includes it"
            ),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A job's place in a [`TimeSlicer`]. Dropping it resumes the process.
pub struct TurnTicket<'a> {
    slicer: &'a TimeSlicer,
    token: FencingToken,
}

impl TurnTicket<'_> {
    pub fn time_suspended(&self) -> Duration {
        let table = self.slicer.table();
        table
            .jobs
            .get(&self.token)
            .map_or(Duration::ZERO, |job| match &job.process {
                Some(process) => process.time_suspended(),
                None => job.time.suspended.duration(),
            })
    }

    /// Lets the process run from now on, and gives its turns to the others. Call this before waiting for the process.
    pub fn release_process(&self) {
        let mut table = self.slicer.table();
        if let Some(job) = table.jobs.get_mut(&self.token) {
            job.measure();
            job.process = None;
        }
        table.take_turns();
    }

    /// Reports the job's final time, which counts only while the job is still leased.
    pub async fn report(self) {
        let was_sliced = self.slicer.is_on() || !self.time_suspended().is_zero();
        if was_sliced
            && timeout(deadlines::KEEPALIVE, self.slicer.report())
                .await
                .is_err()
        {
            tracing::debug!("the last processor time of a job was not recorded");
        }
    }
}

impl Drop for TurnTicket<'_> {
    fn drop(&mut self) {
        self.slicer.table().jobs.remove(&self.token);
    }
}
