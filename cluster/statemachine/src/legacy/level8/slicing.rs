//! The time slicing of level 8, in which a worker of da96ae3 holds more learning jobs than slots and runs them in
//! turns. This build sends neither command. Level 9 ignores both, and keeps only the times of earlier attempts.
//!
//! The scheduler gives each configuration a quota. Workers report the processor time of their jobs and get the accounts
//! in reply, from which they choose the jobs to run. The state does not know which jobs are suspended at any moment.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use riftmesh_base::{ConfigurationName, FencingToken, JobId, Millis, SessionId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, Quantity};
use crate::reply::{Replied, Reply};
use crate::state::State;

/// Each configuration's part of the CPU slots, in thousandths of a slot.
pub type TimeQuotas = BTreeMap<ConfigurationName, NonZeroU32>;

/// The accounts of the configurations that take turns. Empty while time slicing is off.
pub type TimeAccounts = BTreeMap<ConfigurationName, TimeAccount>;

/// The processor time that a configuration should get, and has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimeAccount {
    /// Its part of the CPU slots, in thousandths of a slot.
    pub quota: NonZeroU32,
    /// The processor time of its jobs since the quotas were set.
    pub used: Millis,
}

/// The times of an attempt so far. They are totals, so that a lost or repeated report does no harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptTime {
    pub job: JobId,
    pub token: FencingToken,
    /// The processor time of all its threads.
    pub processor: Millis,
    pub suspended: Millis,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slicing {
    accounts: TimeAccounts,
    /// The cluster time at which the quotas were set.
    since: Millis,
    /// The last report about each job in the queue, with its cluster time.
    pub reports: BTreeMap<JobId, (AttemptTime, Millis)>,
}

impl Slicing {
    /// Drops the accounts, for level 9.
    pub fn switch_off(&mut self) {
        self.accounts.clear();
        self.since = Millis(0);
    }
}

impl State {
    pub fn time_accounts(&self) -> &TimeAccounts {
        &self.slicing.accounts
    }

    /// Returns the times of a job's latest attempt, if it took part in time slicing.
    pub fn attempt_time(&self, job: JobId) -> Option<AttemptTime> {
        let (time, _) = self.slicing.reports.get(&job)?;
        (self.queue.get(job)?.last_token == Some(time.token)).then_some(*time)
    }

    pub(crate) fn set_quotas(&mut self, quotas: &TimeQuotas) -> Replied {
        Quantity::Quotas.check(quotas.len())?;
        if self.has_level_9() {
            return Ok(Reply::Done);
        }
        let used = Millis(0);
        let account = |(name, quota)| (name, TimeAccount { quota, used });
        self.slicing.accounts = quotas.clone().into_iter().map(account).collect();
        self.slicing.since = self.head.now;
        Ok(Reply::Done)
    }

    pub(crate) fn report_time(&mut self, session: SessionId, attempts: &[AttemptTime]) -> Replied {
        Quantity::ReportedAttempts.check(attempts.len())?;
        if !self.nodes.sessions.contains_key(&session) {
            return Err(Cause::SessionOver(session));
        }
        if !self.has_level_9() {
            for time in attempts {
                self.charge_time(session, *time);
            }
        }
        Ok(Reply::Accounts {
            accounts: self.slicing.accounts.clone(),
        })
    }

    fn charge_time(&mut self, session: SessionId, time: AttemptTime) {
        let Some(record) = self.queue.get(time.job) else {
            return;
        };
        let lease = record.state.lease();
        let Some(lease) =
            lease.filter(|lease| (lease.session, lease.token) == (session, time.token))
        else {
            return;
        };
        let (slicing, now) = (&mut self.slicing, self.head.now);
        let (charged, charged_at) = match slicing.reports.get(&time.job) {
            Some((last, at)) if last.token == time.token => (last.processor, *at),
            _ => (Millis(0), lease.since),
        };
        if time.processor < charged {
            return;
        }
        slicing.reports.insert(time.job, (time, now));
        let mut added = time.processor.since(charged);
        // Only the part after the change of quotas counts, on the assumption that the job ran evenly.
        if charged_at < slicing.since {
            added = Millis(
                added.0.saturating_mul(now.since(slicing.since).0) / now.since(charged_at).0.max(1),
            );
        }
        let name = record.spec.configuration();
        if let Some(account) = name.and_then(|name| slicing.accounts.get_mut(name)) {
            account.used += added;
        }
    }
}
