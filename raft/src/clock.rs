//! Cluster time: the number a leader stamps on each entry.

use riftmesh_base::limits::CLOCK_STEP_MAX;
use riftmesh_base::{Millis, Term};

/// The leader's source of cluster time. It continues from the replicated value and follows the monotonic clock, by at
/// most `CLOCK_STEP_MAX` per tick of the proposer. Time without a leader or with a paused leader does not count, so
/// leases may last longer than requested but never shorter.
#[derive(Debug, Default)]
pub(crate) struct ClusterClock {
    leading: Option<Leadership>,
}

#[derive(Debug, Clone, Copy)]
struct Leadership {
    term: Term,
    now: Millis,
    turned: Millis,
}

impl ClusterClock {
    /// Advances the clock and returns the cluster time to stamp. `leading` is the term in which this node is the
    /// leader, `monotonic` is its local clock and `replicated` is the cluster time of the applied state.
    pub fn turn(&mut self, leading: Option<Term>, monotonic: Millis, replicated: Millis) -> Millis {
        let Some(term) = leading else {
            self.leading = None;
            return replicated;
        };
        let now = match self.leading {
            Some(leadership) if leadership.term == term => {
                let step = monotonic.since(leadership.turned).min(CLOCK_STEP_MAX);
                (leadership.now + step).max(replicated)
            }
            _ => replicated,
        };
        self.leading = Some(Leadership {
            term,
            now,
            turned: monotonic,
        });
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T1: Option<Term> = Some(Term(1));

    #[test]
    fn time_flows_under_one_leader() {
        let mut clock = ClusterClock::default();
        let stamps = [0, 300, 900, 1_000].map(|at| clock.turn(T1, Millis(50 + at), Millis(7_000)));
        assert_eq!(stamps, [7_000, 7_300, 7_900, 8_000].map(Millis));
    }

    /// An hour's pause advances cluster time by one step only, so leases do not all expire when the leader resumes.
    #[test]
    fn a_pause_counts_one_step() {
        let mut clock = ClusterClock::default();
        clock.turn(T1, Millis(0), Millis(100));
        assert_eq!(
            clock.turn(T1, Millis(3_600_000), Millis(100)),
            Millis(1_100)
        );
    }

    #[test]
    fn time_between_terms_does_not_count() {
        let mut clock = ClusterClock::default();
        clock.turn(T1, Millis(0), Millis(100));
        assert_eq!(clock.turn(None, Millis(500), Millis(150)), Millis(150));
        assert_eq!(
            clock.turn(Some(Term(3)), Millis(900), Millis(170)),
            Millis(170)
        );
        assert_eq!(
            clock.turn(Some(Term(3)), Millis(950), Millis(170)),
            Millis(220)
        );
        assert_eq!(
            clock.turn(Some(Term(4)), Millis(990), Millis(400)),
            Millis(400)
        );
    }
}
