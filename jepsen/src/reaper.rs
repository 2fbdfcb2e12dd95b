//! Kills leftover processes when the harness dies outside a sandbox.
//!
//! The reaper is a second instance of this program. It reads process group ids from stdin and kills the groups at end
//! of file, which occurs however the harness exits. Inside a sandbox, the kernel does this job.

use std::collections::BTreeSet;
use std::io::{BufRead, ErrorKind, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process_group};

pub const COMMAND: &str = "reap";

pub struct Reaper(Child);

impl Reaper {
    /// Starts the reaper. `program` is the path of the harness itself.
    pub fn start(program: &Path) -> anyhow::Result<Self> {
        let process = Command::new(program)
            .arg(COMMAND)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            // A separate process group keeps Ctrl-C from reaching the reaper.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Self(process))
    }

    /// Registers the process group `leader` to be killed when the harness exits.
    pub fn adopt(&self, leader: u32) -> std::io::Result<()> {
        self.order('+', leader)
    }

    /// Unregisters a group that has exited, because its id may be reused.
    pub fn release(&self, leader: u32) -> std::io::Result<()> {
        self.order('-', leader)
    }

    fn order(&self, sign: char, leader: u32) -> std::io::Result<()> {
        let mut orders = self.0.stdin.as_ref().ok_or(ErrorKind::BrokenPipe)?;
        // A single write keeps the lines of different threads apart.
        orders.write_all(format!("{sign}{leader}\n").as_bytes())
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        // Waiting closes the reaper's stdin first.
        if let Err(error) = self.0.wait() {
            tracing::warn!(%error, "failed to wait for the reaper");
        }
    }
}

/// Kills a process group. Succeeds if the group no longer exists.
pub fn kill_group(leader: u32) -> std::io::Result<()> {
    let Some(pid) = i32::try_from(leader).ok().and_then(Pid::from_raw) else {
        return Ok(());
    };
    match kill_process_group(pid, Signal::KILL) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Kills the process group of `child` and waits for it. For destructors, which can only log a failure.
pub fn end_group(mut child: Child) {
    if let Err(error) = kill_group(child.id()).and_then(|()| child.wait()) {
        tracing::warn!(process = child.id(), %error, "failed to kill the process");
    }
}

/// Runs the reaper: reads `+ID` and `-ID` lines until end of file, then kills the remaining groups.
pub fn reap(input: impl BufRead) -> std::io::Result<()> {
    let mut groups = BTreeSet::new();
    for line in input.lines() {
        let line = line?;
        let number = |digits: &str| digits.parse::<u32>().ok();
        if let Some(leader) = line.strip_prefix('+').and_then(number) {
            groups.insert(leader);
        } else if let Some(leader) = line.strip_prefix('-').and_then(number) {
            groups.remove(&leader);
        }
    }
    groups.into_iter().try_for_each(kill_group)
}
