//! Fault schedules, determined entirely by their seed.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::Fault;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Planned {
    /// The fault-free time before the fault.
    pub quiet: Duration,
    pub fault: Fault,
    pub hold: Duration,
    /// The seed for the fault's random choices, such as its victim.
    pub seed: u64,
}

impl fmt::Display for Planned {
    /// Formats as `QUIET:FAULT:HOLD:SEED` with times in milliseconds, as `--schedule` expects.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (quiet, hold) = (self.quiet.as_millis(), self.hold.as_millis());
        write!(f, "{quiet}:{}:{hold}:{}", self.fault, self.seed)
    }
}

impl FromStr for Planned {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let wrong = || format!("`{text}` is not QUIET:FAULT:HOLD:SEED with times in milliseconds");
        let fields: Vec<_> = text.split(':').collect();
        let [quiet, fault, hold, seed] = fields[..] else {
            bail!(wrong());
        };
        let [fault] = Fault::parse_list(fault)?[..] else {
            bail!(wrong());
        };
        let time = |text: &str| anyhow::Ok(Duration::from_millis(text.parse::<u32>()?.into()));
        Ok(Self {
            quiet: time(quiet).with_context(wrong)?,
            fault,
            hold: time(hold).with_context(wrong)?,
            seed: seed.parse().with_context(wrong)?,
        })
    }
}

#[derive(Debug)]
pub struct Schedule {
    /// The faults to cycle through, each once per round.
    faults: Vec<Fault>,
    turn: Vec<Fault>,
    rng: StdRng,
    /// A fixed schedule to use instead, in reverse order.
    given: Option<Vec<Planned>>,
}

impl Schedule {
    /// Creates an endless random schedule of `faults`. An upgrade comes first and is not repeated.
    pub fn new(faults: &[Fault], seed: u64) -> Self {
        let (turn, faults) = faults.iter().partition(|fault| **fault == Fault::Upgrade);
        Self {
            faults,
            turn,
            rng: StdRng::seed_from_u64(seed ^ 0x6e65_6d65_7369_7321),
            given: None,
        }
    }

    pub fn given(planned: &[Planned]) -> Self {
        Self {
            given: Some(planned.iter().rev().copied().collect()),
            ..Self::new(&[], 0)
        }
    }
}

/// Estimates the duration of a schedule, including recovery times.
pub fn length(planned: &[Planned]) -> Duration {
    let healing = |fault: Fault| match fault.kind() {
        // A new node is a learner for ten seconds before it becomes a voter.
        _ if fault.replaces() => Duration::from_secs(35),
        // Workers fetch revocations every 15 s.
        Fault::Revoke => Duration::from_secs(20),
        Fault::Upgrade | Fault::Rollout => Duration::from_secs(60),
        Fault::SyncError
        | Fault::DiskFull
        | Fault::PowerCut
        | Fault::PowerCutAll
        | Fault::HeldVotes => Duration::from_secs(6),
        _ => Duration::from_secs(2),
    };
    let one = |planned: &Planned| planned.quiet + planned.hold + healing(planned.fault);
    planned.iter().map(one).sum()
}

impl Iterator for Schedule {
    type Item = Planned;

    fn next(&mut self) -> Option<Planned> {
        if let Some(given) = &mut self.given {
            return given.pop();
        }
        if self.turn.is_empty() {
            self.turn.clone_from(&self.faults);
            self.turn.shuffle(&mut self.rng);
        }
        let fault = self.turn.pop()?;
        let quiet = Duration::from_millis(self.rng.random_range(2_000..5_000));
        let hold = match fault.kind() {
            Fault::Pause | Fault::PauseLeader => {
                if self.rng.random_bool(0.2) {
                    12_000..30_000
                } else {
                    1_000..12_000
                }
            }
            // Longer than the session TTL of 30 s plus the grace period of 10 s.
            Fault::PauseWorker => 42_000..50_000,
            Fault::KillLeader | Fault::KillFollower | Fault::KillWorker => 500..4_000,
            // The node has to start first.
            Fault::ClockBase | Fault::ClockRate | Fault::ClockJump | Fault::ClockStrobe => {
                8_000..16_000
            }
            Fault::Expire | Fault::MixVersions => 8_000..16_000,
            // The old build first stores jobs, games and models.
            Fault::Upgrade => 30_000..40_000,
            // Longer than `JOB_SILENCE`.
            Fault::HangJob => 18_000..24_000,
            // Longer than the allowed outage, so that writes must resume during the fault.
            Fault::SingleLink => 22_000..26_000,
            // Long enough to detect the loss and switch to smaller packets.
            Fault::Mtu => 10_000..16_000,
            // An election takes a second at most, if there is one.
            Fault::HeldVotes => 2_000..4_000,
            Fault::KillQuorum | Fault::KillAll | Fault::PowerCut | Fault::PowerCutAll => 200..3_000,
            _ => 4_000..10_000,
        };
        Some(Planned {
            quiet,
            fault,
            hold: Duration::from_millis(self.rng.random_range(hold)),
            seed: self.rng.random(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_are_deterministic() {
        let faults: Vec<_> = Fault::all().collect();
        let first = |seed| Schedule::new(&faults, seed).take(60).collect::<Vec<_>>();
        assert_eq!(first(1), first(1));
        assert_ne!(first(1), first(2));
        for turn in first(1).chunks_exact(faults.len()) {
            let mut seen: Vec<_> = turn.iter().map(|planned| planned.fault).collect();
            seen.sort_unstable();
            assert_eq!(seen, faults);
        }
        assert_eq!(Schedule::new(&[], 1).next(), None);
    }

    #[test]
    fn an_upgrade_comes_first_and_once() {
        let schedule = Schedule::new(&[Fault::Pause, Fault::Upgrade], 1).take(3);
        let faults: Vec<_> = schedule.map(|planned| planned.fault).collect();
        assert_eq!(faults, [Fault::Upgrade, Fault::Pause, Fault::Pause]);
    }

    #[test]
    fn schedules_round_trip() {
        let faults = Fault::parse_list("all").unwrap();
        let some: Vec<_> = Schedule::new(&faults, 7).take(40).collect();
        let texts = some.iter().map(ToString::to_string);
        let read: Vec<Planned> = texts.map(|text| text.parse().unwrap()).collect();
        assert_eq!(Schedule::given(&read).collect::<Vec<_>>(), some);
        assert!(length(&some) > length(&some[1..]));
        for wrong in [
            "",
            "1:pause:2",
            "1:network:2:3",
            "x:pause:2:3",
            "1:pause:2:-3",
        ] {
            assert!(wrong.parse::<Planned>().is_err(), "{wrong}");
        }
    }
}
