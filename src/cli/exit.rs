//! The exit codes, in one place; `--help` quotes them.

use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;

use riftmesh_api::answers::Health;

use crate::output::{eprint_line, record_write, write_error};

pub const EXIT_CODES_HELP: &str = "\
Exit codes:
  0   healthy, or done
  1   degraded, or a check or command failed, also at a rate limit
  2   no quorum
  3   no node could be reached, or none of them a leader; nothing was done
  4   outcome unknown: it may have been done; the output says how to find out
  5   `node run --leave-when-idle` has left
  64  the command line is wrong
  130 ended by a second Ctrl-C";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Ok = 0,
    Failed = 1,
    NoQuorum = 2,
    /// No node that could handle the request was reachable. Nothing was changed.
    Unreachable = 3,
    /// The outcome is unknown: the change may have been applied, or may still be.
    NotKnown = 4,
    /// A node has left, because it had no job.
    Idle = 5,
    /// A build has passed its trial.
    Proven = riftmesh_node::cluster::restart::PROVEN_EXIT_CODE,
    Usage = 64,
}

impl Exit {
    pub fn of(done: bool) -> Self {
        if done { Self::Ok } else { Self::Failed }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

impl From<Health> for Exit {
    fn from(health: Health) -> Self {
        match health {
            Health::Healthy => Self::Ok,
            Health::Degraded => Self::Failed,
            Health::NoQuorum => Self::NoQuorum,
        }
    }
}

/// Flushes stdout and returns the final exit code: success becomes failure if output was lost. A broken pipe, as with
/// `head`, is not a failure.
pub fn finish(exit: Exit) -> Exit {
    record_write(io::stdout().flush());
    let lost = write_error();
    let Some(error) = lost.filter(|error| error.kind() != ErrorKind::BrokenPipe) else {
        return exit;
    };
    eprint_line(&format!("error: cannot write to stdout: {error}"));
    match exit {
        Exit::Ok => Exit::Failed,
        worse => worse,
    }
}
