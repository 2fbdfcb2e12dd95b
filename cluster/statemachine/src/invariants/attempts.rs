//! The invariants of attempts, options, purposes, owners and dates.

use super::Violation;
use crate::bounds::ATTEMPTS_KEPT;
use crate::cluster::dates::Dates;
use crate::legacy::level8;
use crate::legacy::level8::slicing::Slicing;
use crate::legacy::level8::stride::Stride;
use crate::queue::accounts::Accounts;
use crate::queue::attempt::{AttemptEnd, Attempts};
use crate::queue::job::JobPhase;
use crate::state::State;

impl State {
    pub(super) fn check_attempts(&self, found: &mut Vec<Violation>) {
        let (attempts, now) = (&*self.attempts, self.head.now);
        let is_empty = *attempts == Attempts::default()
            && *self.dates == Dates::default()
            && *self.slicing == Slicing::default()
            && self
                .queue
                .records()
                .all(|job| job.options.is_empty() && job.purpose.is_none());
        if !self.has_level_8() && !is_empty {
            found.push(Violation::TooEarly(self.level()));
        }
        if *attempts.index() != attempts.derived_index() {
            found.push(Violation::AttemptIndex);
        }
        let wrong = attempts.jobs().filter(|(job, known)| {
            let is_sound = (1..=ATTEMPTS_KEPT).contains(&known.len())
                && known.iter().all(|attempt| attempt.began <= attempt.ended)
                && (self.has_level_9()
                    || !known
                        .iter()
                        .any(|attempt| matches!(attempt.end, AttemptEnd::ReplayDiffered(_))));
            !is_sound || self.queue.get(*job).is_none()
        });
        found.extend(wrong.map(|(job, _)| Violation::Attempts(job)));
        let orphans = self
            .slicing
            .jobs()
            .filter(|job| self.queue.get(*job).is_none());
        found.extend(orphans.map(Violation::Attempts));
        for (job, until) in attempts.preferences() {
            let phase = self.queue.get(*job).map(|record| record.state.phase());
            let waits = matches!(phase, Some(JobPhase::Ready | JobPhase::Delayed));
            if !waits || *until <= now {
                found.push(Violation::Preference(*job));
            }
        }
        let unknown = attempts.nodes().keys();
        let unknown = unknown.filter(|node| !self.nodes.roster.contains_key(*node));
        found.extend(unknown.map(|node| Violation::WorkRecord(*node)));
        let finished = self.ended().filter(|job| job.purpose.is_some());
        found.extend(finished.map(|job| Violation::Purpose(job.id)));
        let misowned = self.queue.records().filter(|job| {
            if self.has_level_9() {
                job.purpose.is_some() && !job.is_planned()
            } else {
                job.owner != level8::owner(&job.spec)
            }
        });
        found.extend(misowned.map(|job| Violation::Owner(job.id)));
        let is_of_its_level = if self.has_level_9() {
            self.tenants.stride == Stride::default() && self.time_accounts().is_empty()
        } else {
            *self.accounts == Accounts::default()
        };
        if !is_of_its_level || !self.accounts.is_sound() {
            found.push(Violation::Accounts);
        }
        if !self.dates.is_ordered() {
            found.push(Violation::Dates);
        }
    }
}
