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
  130 ended by Ctrl-C";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Ok,
    Failed,
    NoQuorum,
    /// No node that could handle the request was reachable. Nothing was changed.
    Unreachable,
    /// The outcome is unknown: the change may have been applied, or may still be.
    NotKnown,
    /// A node has left, because it had no job.
    Idle,
    /// A build has passed its trial.
    Proven,
    Usage,
    /// The code of the command that `run` has run.
    Command(u8),
}

impl Exit {
    pub fn of(done: bool) -> Self {
        if done { Self::Ok } else { Self::Failed }
    }

    /// Returns the first failure of the two.
    pub fn or(self, later: Self) -> Self {
        if self == Self::Ok { later } else { self }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Ok => 0,
            Exit::Failed => 1,
            Exit::NoQuorum => 2,
            Exit::Unreachable => 3,
            Exit::NotKnown => 4,
            Exit::Idle => 5,
            Exit::Proven => riftmesh_node::cluster::restart::PROVEN_EXIT_CODE,
            Exit::Usage => 64,
            Exit::Command(code) => code,
        })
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
