//! The reference model of time accounts: it keeps every accepted report and adds them up on demand.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use proptest::prelude::*;
use riftmesh_base::{FencingToken, LogIndex, Millis, SessionId};
use riftmesh_statemachine::slicing::{AttemptTime, TimeAccount, TimeAccounts, TimeQuotas};
use riftmesh_statemachine::{Body, State};

use crate::generate::{configuration, configurations, session};
use crate::reference::{Answer, Answered, Reference};

/// Processor time that an attempt used between two cluster times.
#[derive(Debug)]
struct Charge {
    millis: u64,
    from: u64,
    until: u64,
}

#[derive(Debug, Default)]
pub struct PlainSlicing {
    quotas: TimeQuotas,
    quotas_set_at: u64,
    /// The charges that were reported under the current quotas.
    charges: Vec<Charge>,
    /// The cluster time of each grant.
    pub granted: BTreeMap<FencingToken, u64>,
    reports: Vec<(AttemptTime, u64)>,
}

impl PlainSlicing {
    pub fn set_quotas(&mut self, quotas: &TimeQuotas, now: u64) -> Answer {
        (self.quotas, self.quotas_set_at) = (quotas.clone(), now);
        self.charges.clear();
        Answer::Done
    }

    fn last_report(&self, token: FencingToken) -> Option<(AttemptTime, u64)> {
        self.reports
            .iter()
            .copied()
            .rfind(|(time, _)| time.token == token)
    }

    fn charge(&mut self, time: AttemptTime, now: u64) {
        let (before, from) = match self.last_report(time.token) {
            Some((last, at)) => (last.processor.0, at),
            None => (0, self.granted[&time.token]),
        };
        if let Some(millis) = time.processor.0.checked_sub(before) {
            self.reports.push((time, now));
            self.charges.push(Charge {
                millis,
                from,
                until: now,
            });
        }
    }

    fn accounts(&self) -> TimeAccounts {
        let counted = self
            .charges
            .iter()
            .map(|charge| match charge.until - charge.from {
                0 => charge.millis,
                span => charge.millis * span.min(charge.until - self.quotas_set_at) / span,
            });
        let total = counted.sum();
        let accounts = self.quotas.iter().map(|(name, &quota)| {
            // Below level 9, all generated jobs have the same configuration.
            let used = Millis(if *name == configuration() { total } else { 0 });
            (name.clone(), TimeAccount { quota, used })
        });
        accounts.collect()
    }
}

impl Reference {
    pub fn report_time(&mut self, session: SessionId, attempts: &[AttemptTime]) -> Answered {
        self.session(session)?;
        let is_on = self.level == 8;
        for time in attempts.iter().filter(|_| is_on) {
            if self
                .held(time.job, time.token)
                .is_ok_and(|job| job.holder == Some(session))
            {
                self.slicing.charge(*time, self.now);
            }
        }
        Ok(Answer::Accounts(self.slicing.accounts()))
    }

    pub fn compare_slicing(&self, state: &State) {
        assert_eq!(*state.time_accounts(), self.slicing.accounts());
        for job in &self.jobs {
            let last = job.token.and_then(|token| self.slicing.last_report(token));
            assert_eq!(
                state.attempt_time(job.id),
                last.map(|(time, _)| time),
                "{}",
                job.id
            );
        }
    }
}

#[derive(Debug, Clone)]
pub enum SlicingAction {
    /// The quotas of two configurations; 0 leaves one out.
    SetQuotas([u32; 2]),
    /// The weights that replace the quotas at level 9.
    SetWeights([u16; 2]),
    /// A report about every job, including those that the session does not hold.
    Report {
        session: u64,
        millis: u64,
        is_stale: bool,
    },
}

pub fn slicing_action() -> impl Strategy<Value = SlicingAction> {
    let report = (0u64..64, 0u64..20_000, prop::bool::weighted(0.1));
    prop_oneof![
        1 => [0u32..4, 0u32..4].prop_map(SlicingAction::SetQuotas),
        2 => [0u16..6, 0u16..6].prop_map(SlicingAction::SetWeights),
        3 => report.prop_map(|(session, millis, is_stale)| SlicingAction::Report { session, millis, is_stale }),
    ]
}

pub fn slicing_body(action: &SlicingAction, reference: &Reference) -> Body {
    match *action {
        SlicingAction::SetWeights(weights) => {
            let weights = configurations().into_iter().zip(weights);
            let weights =
                weights.filter_map(|(name, weight)| Some((name, weight.try_into().ok()?)));
            Body::SetWeights {
                weights: weights.collect(),
            }
        }
        SlicingAction::SetQuotas(quotas) => {
            let quotas = configurations()
                .into_iter()
                .zip(quotas)
                .filter_map(|(name, quota)| Some((name, NonZeroU32::new(quota)?)));
            Body::SetQuotas {
                quotas: quotas.collect(),
            }
        }
        SlicingAction::Report {
            session: pick,
            millis,
            is_stale,
        } => {
            let stale = FencingToken::new(LogIndex(1), 7);
            let attempts = reference.jobs.iter().map(|job| AttemptTime {
                job: job.id,
                token: job.token.filter(|_| !is_stale).unwrap_or(stale),
                processor: Millis(millis),
                suspended: Millis(millis / 3),
            });
            Body::ReportTime {
                session: session(pick, reference),
                attempts: attempts.collect(),
            }
        }
    }
}
