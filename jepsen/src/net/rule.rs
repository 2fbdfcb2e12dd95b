//! The fault rule for one direction of a link. Deterministic for a given random generator.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;

/// The longest queueing delay of a rate-limited link. Further frames are dropped, as in a router.
const BACKLOG_MAX: Duration = Duration::from_secs(1);

const HEADER_BYTES: usize = 14;

/// The faults on one direction of a link. Probabilities are in thousandths. The default forwards every frame
/// immediately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rule {
    pub cut: bool,
    pub loss: u32,
    pub delay: Duration,
    /// The maximum additional random delay, which also reorders frames.
    pub jitter: Duration,
    pub duplicate: u32,
    /// The probability that a frame is held back behind later frames.
    pub reorder: u32,
    pub corrupt: u32,
    /// The bandwidth in bytes per second, or `None` for no limit.
    pub rate: Option<u32>,
    /// The maximum packet size in bytes, excluding the Ethernet header. Larger packets are dropped silently.
    pub mtu: Option<u16>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Cut,
    TooLong,
    /// Dropped at random or because the queue is full.
    Lost,
    Passes {
        after: Duration,
        /// The delay of a duplicate, if any.
        again: Option<Duration>,
        /// True if the frame is held back behind later frames.
        held_back: bool,
        /// The bit to flip.
        flip: Option<usize>,
    },
}

/// The extra delay of a reordered frame, longer than one burst of frames.
const HOLD_BACK_MS: std::ops::Range<u64> = 5..40;

impl Rule {
    /// Applies the rule to a frame of `length` bytes. `backlog` is the time until a rate-limited link is free; the
    /// frame's transmission time is added to it.
    pub fn decide(&self, length: usize, backlog: &mut Duration, rng: &mut StdRng) -> Fate {
        let mut chance = |per_mille: u32| per_mille > 0 && rng.random_range(0..1_000) < per_mille;
        if self.cut {
            return Fate::Cut;
        }
        if self
            .mtu
            .is_some_and(|mtu| length > usize::from(mtu) + HEADER_BYTES)
        {
            return Fate::TooLong;
        }
        if chance(self.loss) || *backlog > BACKLOG_MAX {
            return Fate::Lost;
        }
        let (twice, held_back, corrupt) = (
            chance(self.duplicate),
            chance(self.reorder),
            chance(self.corrupt),
        );
        if let Some(rate) = self.rate {
            *backlog += Duration::from_secs_f64(length as f64 / f64::from(rate.max(1)));
        }
        let mut after = self.delay + *backlog;
        if !self.jitter.is_zero() {
            after += self.jitter.mul_f64(rng.random_range(0.0..1.0));
        }
        if held_back {
            after += Duration::from_millis(rng.random_range(HOLD_BACK_MS));
        }
        Fate::Passes {
            after,
            again: twice.then(|| after + Duration::from_millis(rng.random_range(0..20))),
            held_back,
            flip: corrupt.then(|| rng.random_range(0..usize::MAX)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use rand::SeedableRng as _;

    fn fates(rule: Rule, count: usize) -> Vec<Fate> {
        let (mut rng, mut backlog) = (StdRng::seed_from_u64(1), Duration::ZERO);
        (0..count)
            .map(|_| rule.decide(1_000, &mut backlog, &mut rng))
            .collect()
    }

    #[test]
    fn default_rule_forwards_immediately() {
        let whole = Fate::Passes {
            after: Duration::ZERO,
            again: None,
            held_back: false,
            flip: None,
        };
        assert!(
            fates(Rule::default(), 100)
                .iter()
                .all(|fate| *fate == whole)
        );
    }

    /// A packet of exactly the MTU passes.
    #[test]
    fn packets_above_the_mtu_are_dropped() {
        let rule = Rule {
            mtu: Some(1_300),
            ..Rule::default()
        };
        let (mut rng, mut backlog) = (StdRng::seed_from_u64(1), Duration::ZERO);
        let mut fate = |length| rule.decide(length, &mut backlog, &mut rng);
        assert_matches!(fate(1_300 + HEADER_BYTES), Fate::Passes { .. });
        assert_eq!(fate(1_301 + HEADER_BYTES), Fate::TooLong);
    }

    /// Frames are affected at the configured rates, and the same seed gives the same decisions.
    #[test]
    fn fault_rates_match_the_rule() {
        let count = |set: fn(&mut Rule), of: fn(&Fate) -> bool| {
            let mut rule = Rule::default();
            set(&mut rule);
            assert_eq!(fates(rule, 10_000), fates(rule, 10_000));
            fates(rule, 10_000).iter().filter(|fate| of(fate)).count()
        };
        assert_eq!(count(|rule| rule.cut = true, |f| *f == Fate::Cut), 10_000);
        let near = |set: fn(&mut Rule), of: fn(&Fate) -> bool, expected| {
            assert!(count(set, of).abs_diff(expected) < 200);
        };
        near(|rule| rule.loss = 300, |f| *f == Fate::Lost, 3_000);
        let twice = |f: &Fate| matches!(f, Fate::Passes { again: Some(_), .. });
        near(|rule| rule.duplicate = 200, twice, 2_000);
        let late = |f: &Fate| matches!(f, Fate::Passes { held_back, .. } if *held_back);
        near(|rule| rule.reorder = 100, late, 1_000);
        let bad = |f: &Fate| matches!(f, Fate::Passes { flip: Some(_), .. });
        near(|rule| rule.corrupt = 50, bad, 500);
    }

    /// At 10,000 bytes per second, each 1,000-byte frame takes 100 ms, and the queue holds one second.
    #[test]
    fn a_limited_rate_queues_and_then_loses() {
        let rule = Rule {
            rate: Some(10_000),
            ..Rule::default()
        };
        let fates = fates(rule, 20);
        let after = |fate: &Fate| match fate {
            Fate::Passes { after, .. } => Some(*after),
            Fate::Cut | Fate::TooLong | Fate::Lost => None,
        };
        assert_eq!(after(&fates[0]), Some(Duration::from_millis(100)));
        assert_eq!(after(&fates[9]), Some(Duration::from_secs(1)));
        assert_eq!(after(&fates[19]), None);
    }
}
