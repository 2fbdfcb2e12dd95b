//! Lifeguard's local health score. A node that stalls or is often suspected probes less often, and waits longer for
//! acks and refutations.

use riftmesh_base::Millis;

/// A score from 0 (healthy) to 8.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LocalHealth(u8);

const WORST: u8 = 8;

impl LocalHealth {
    pub(crate) fn score(self) -> u8 {
        self.0
    }

    pub(crate) fn stalled(&mut self) {
        self.0 = (self.0 + 2).min(WORST);
    }

    /// Records that a member wrongly suspected this node.
    pub(crate) fn suspected(&mut self) {
        self.0 = (self.0 + 1).min(WORST);
    }

    pub(crate) fn recover(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Scales the suspicion timeout by a factor of up to 2.
    pub(crate) fn stretch(self, suspicion: Millis) -> Millis {
        Millis(suspicion.0 + suspicion.0 * u64::from(self.0) / u64::from(WORST))
    }

    /// Scales a probe or gossip interval by a factor of up to 9.
    pub(crate) fn slow(self, period: Millis) -> Millis {
        Millis(period.0 * (1 + u64::from(self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_scale_with_health() {
        let mut health = LocalHealth::default();
        assert_eq!(health.stretch(Millis(1_000)), Millis(1_000));
        health.stalled();
        health.suspected();
        assert_eq!(health.stretch(Millis(1_000)), Millis(1_375));
        assert_eq!(health.slow(Millis(1_000)), Millis(4_000));
        for _ in 0..9 {
            health.stalled();
        }
        assert_eq!(health.stretch(Millis(1_000)), Millis(2_000));
        for _ in 0..9 {
            health.recover();
        }
        assert_eq!(health, LocalHealth::default());
    }
}
