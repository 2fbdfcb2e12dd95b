//! Clock faults: offsets, rate changes and wall clock jumps.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::Fault;
use crate::launch_mode::{LaunchMode, set_wall};
use crate::phase::RunPhase;

const JUMP_SECONDS_MAX: i64 = 2 * 86_400;

/// The largest clock rate error, in thousandths.
pub const RATE_OFF_MAX: u32 = 300;

/// Longer than a certificate's validity, so that a certificate issued by a clock this far behind has already expired
/// for all other nodes.
const CERTIFICATE_SECONDS: i64 = 8 * 86_400;

/// A wall clock that jumps during a fault.
#[derive(Debug)]
pub struct WallClock {
    file: PathBuf,
    /// True to jump back and forth repeatedly instead of once.
    strobes: bool,
}

/// Returns the launch mode for `fault`, plus a [`WallClock`] if the clock is to jump.
pub fn clock(
    fault: Fault,
    file: PathBuf,
    rng: &mut StdRng,
) -> anyhow::Result<(LaunchMode, Option<WallClock>)> {
    Ok(match fault.kind() {
        Fault::ClockBase => {
            let base = Duration::from_secs(rng.random_range(3_600..30 * 86_400));
            (LaunchMode::Base(base), None)
        }
        Fault::ClockRate => {
            let off = rng.random_range(50..RATE_OFF_MAX);
            let rate = if rng.random_bool(0.5) {
                1_000 + off
            } else {
                1_000 - off
            };
            (LaunchMode::Rate(rate), None)
        }
        Fault::Expire => {
            set_wall(&file, -CERTIFICATE_SECONDS)?;
            (LaunchMode::Wall(file), None)
        }
        _ => {
            set_wall(&file, 0)?;
            let strobes = fault.kind() == Fault::ClockStrobe;
            let wall = WallClock {
                file: file.clone(),
                strobes,
            };
            (LaunchMode::Wall(file), Some(wall))
        }
    })
}

impl WallClock {
    /// Makes the clock jump during `time`, or until the phase ends.
    pub fn drive(&self, time: Duration, phase: &RunPhase, rng: &mut StdRng) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut jump = || rng.random_range(-JUMP_SECONDS_MAX..=JUMP_SECONDS_MAX);
        if !self.strobes {
            // Jump at half time, when the node has finished starting.
            if phase.wait(time / 2) {
                set_wall(&self.file, jump())?;
                phase.wait(time / 2);
            }
            return Ok(());
        }
        while began.elapsed() < time {
            set_wall(&self.file, jump())?;
            if !phase.wait(Duration::from_millis(300)) {
                break;
            }
            set_wall(&self.file, 0)?;
            if !phase.wait(Duration::from_millis(300)) {
                break;
            }
        }
        Ok(())
    }
}
