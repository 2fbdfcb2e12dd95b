//! Clock faults: offsets, rate changes and wall clock jumps.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::{Fault, Injector};
use crate::launch_mode::{LaunchMode, set_wall};

const JUMP_SECONDS_MAX: i64 = 2 * 86_400;

/// The largest clock rate error, in thousandths.
pub const RATE_OFF_MAX: u32 = 300;

/// Longer than a certificate's validity, so that a certificate issued by a clock this far behind has already expired
/// for all other nodes.
const CERTIFICATE_SECONDS: i64 = 8 * 86_400;

/// Returns the launch mode for `fault`. A wall clock takes its offset from `file`.
pub fn clock(fault: Fault, file: PathBuf, rng: &mut StdRng) -> anyhow::Result<LaunchMode> {
    Ok(match fault.kind() {
        Fault::ClockBase => {
            LaunchMode::Base(Duration::from_secs(rng.random_range(3_600..30 * 86_400)))
        }
        Fault::ClockRate => {
            let (off, is_fast) = (rng.random_range(50..RATE_OFF_MAX), rng.random_bool(0.5));
            LaunchMode::Rate(if is_fast { 1_000 + off } else { 1_000 - off })
        }
        kind => {
            let is_behind = kind == Fault::Expire;
            set_wall(&file, if is_behind { -CERTIFICATE_SECONDS } else { 0 })?;
            LaunchMode::Wall(file)
        }
    })
}

impl Injector<'_> {
    /// Holds the fault, and meanwhile moves the wall clock in `file` if it is to jump.
    pub fn drive_clock(&mut self, file: &Path) -> anyhow::Result<()> {
        let (began, phase, time) = (Instant::now(), self.phase, self.time);
        let mut jump = || self.rng.random_range(-JUMP_SECONDS_MAX..=JUMP_SECONDS_MAX);
        let show = |offset| set_wall(file, offset).map(|()| phase.wait(Duration::from_millis(300)));
        match self.fault.kind() {
            // Jump at half time, when the node has finished starting.
            Fault::ClockJump => {
                if phase.wait(time / 2) {
                    set_wall(file, jump())?;
                    phase.wait(time / 2);
                }
            }
            Fault::ClockStrobe => while began.elapsed() < time && show(jump())? && show(0)? {},
            _ => _ = phase.wait(time),
        }
        Ok(())
    }
}
