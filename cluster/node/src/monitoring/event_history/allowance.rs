//! Limits the rate of the events that every job has: ready, granted and done.
//!
//! A busy queue would otherwise push everything else out of the history within a minute, and spend more time on its
//! events than on its jobs. The archive still has every job.

use riftmesh_api::event_history::{EventKind, StoredEvent};
use riftmesh_base::Millis;
use riftmesh_statemachine::Effect;
use serde_json::json;

use super::describe;

/// The events that are stored without a pause.
const BURST: u64 = 30_000;
const EVENTS_PER_MILLISECOND: u64 = 1;
const SUMMARY_EVERY: Millis = Millis::from_secs(5);

/// A token bucket that fills with the dates of the entries.
#[derive(Default)]
pub struct EventAllowance {
    used: u64,
    at: Millis,
    /// The time of the first event that was left out since the last summary, and their number.
    left_out: Option<(Millis, u64)>,
}

impl EventAllowance {
    pub fn admits(&mut self, effect: &Effect, time: Millis) -> bool {
        use Effect::{JobDone, JobGranted, JobReady};
        if !matches!(effect, JobReady { .. } | JobGranted { .. } | JobDone { .. }) {
            return true;
        }
        let passed = time.since(std::mem::replace(&mut self.at, time));
        let regained = passed.0.saturating_mul(EVENTS_PER_MILLISECOND);
        self.used = self.used.saturating_sub(regained);
        let has_room = self.used < BURST;
        if has_room {
            self.used += 1;
        } else {
            self.left_out.get_or_insert((time, 0)).1 += 1;
        }
        has_room
    }

    /// Returns the event that stands for those that were left out, when it is due.
    pub fn summary(&mut self, now: Millis) -> Option<StoredEvent> {
        let is_due = |(from, _): &mut (Millis, u64)| now.0.abs_diff(from.0) >= SUMMARY_EVERY.0;
        let (from, count) = self.left_out.take_if(is_due)?;
        let text = format!(
            "{count} routine events of a busy queue were left out; see `riftmesh job history`"
        );
        Some(StoredEvent {
            detail: json!({ "from_unix_ms": from, "events": count }),
            ..describe::event(now, EventKind::Job, "events-left-out", text)
        })
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::JobId;

    use super::*;

    #[test]
    fn only_routine_events_are_left_out_and_a_summary_counts_them() {
        let (mut allowance, job) = (EventAllowance::default(), JobId(1));
        let mut stored = |effect, count: u64, time| {
            (0..count)
                .filter(|_| allowance.admits(&effect, Millis(time)))
                .count() as u64
        };
        assert_eq!(stored(Effect::JobDone { job }, BURST + 7, 0), BURST);
        assert_eq!(stored(Effect::JobDead { job }, 9, 0), 9);
        assert_eq!(stored(Effect::JobReady { job }, 1_002, 1_000), 1_000);
        assert!(allowance.summary(Millis(1_000)).is_none());
        assert!(
            allowance
                .summary(SUMMARY_EVERY)
                .unwrap()
                .text
                .starts_with("9 routine")
        );
        assert!(allowance.summary(SUMMARY_EVERY).is_none());
    }
}
