//! Large writes for the `mtu` fault, which has no effect unless nodes send full-size packets.

use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::{BLOCKED, FaultOutcome};
use crate::net::wire::Tally;
use crate::phase::RunPhase;
use crate::workload::Process;

/// The value size: several packets, but below the 4,096-byte limit of a setting.
const VALUE_BYTES: usize = 3_900;
const EVERY: Duration = Duration::from_millis(150);

/// Counts the large writes sent and acknowledged during a fault.
#[derive(Debug, Default)]
pub struct LongWrites {
    given: u32,
    acknowledged: u32,
}

/// Writes large values to an otherwise unused setting for `time`.
pub fn write_for(time: Duration, admin: &Process<'_>, rng: &mut StdRng) -> LongWrites {
    let (began, mut writes) = (Instant::now(), LongWrites::default());
    while began.elapsed() < time {
        let letters = (0..VALUE_BYTES).map(|_| char::from(rng.random_range(b'a'..=b'z')));
        writes.given += 1;
        writes.acknowledged += u32::from(admin.set("long", &letters.collect::<String>()));
        RunPhase::default().wait(EVERY);
    }
    writes
}

impl LongWrites {
    /// Returns the outcome: installed if oversized packets were dropped, marked [`BLOCKED`] if no write succeeded.
    pub fn outcome(&self, tally: &Tally) -> FaultOutcome {
        let (given, acknowledged) = (self.given, self.acknowledged);
        let detail = format!("{tally}; {acknowledged} of {given} long writes acknowledged");
        match (tally.too_long, acknowledged) {
            (0, _) => FaultOutcome::Indeterminate(detail),
            (_, 0) => FaultOutcome::Installed(detail + BLOCKED),
            _ => FaultOutcome::Installed(detail),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn outcome_reflects_dropped_packets_and_acked_writes() {
        let outcome = |too_long, acknowledged| {
            let tally = Tally {
                too_long,
                ..Tally::default()
            };
            let writes = LongWrites {
                given: 9,
                acknowledged,
            };
            writes.outcome(&tally)
        };
        assert_matches!(outcome(0, 9), FaultOutcome::Indeterminate(_));
        let detail_of = |outcome| match outcome {
            FaultOutcome::Installed(detail) => detail,
            FaultOutcome::Indeterminate(why) => panic!("{why}"),
        };
        assert!(detail_of(outcome(3, 1)).ends_with("3 too long; 1 of 9 long writes acknowledged"));
        assert!(detail_of(outcome(3, 0)).ends_with(BLOCKED));
    }
}
