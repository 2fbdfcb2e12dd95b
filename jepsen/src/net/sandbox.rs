//! The sandbox of a run: private PID, mount and network namespaces.
//!
//! The kernel removes all processes, mounts and devices in the sandbox when its first process exits, even after `kill
//! -9`, so the harness needs no cleanup.

use std::ffi::CStr;
use std::process::{Command, exit};

use anyhow::Context;
use rustix::mount::{MountFlags, mount};

use super::namespace;

/// The flag that tells the re-executed harness that it is inside the sandbox.
pub const INSIDE: &str = "--in-room";

/// Re-executes the current command in a new sandbox and exits with its status. Returns only on error.
#[expect(
    clippy::exit,
    clippy::disallowed_methods,
    reason = "the sandboxed process has done the work, so this acts like `exec`"
)]
pub fn enter() -> anyhow::Result<!> {
    let program = std::env::current_exe()?;
    // `unshare` and the sandbox's PID 1 ignore termination signals. This process does not, and `--pdeathsig` kills them
    // when it exits.
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", "unshare"]);
    let user = rustix::process::geteuid();
    // Killed nodes would leave their keys in the home folder.
    let state = format!("riftmesh-jepsen-{}", user.as_raw());
    command.env("XDG_STATE_HOME", std::env::temp_dir().join(state));
    if !user.is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command
        .args("--mount --net --pid --fork --kill-child=SIGKILL --mount-proc --".split(' '))
        .arg(program)
        .args(std::env::args_os().skip(1))
        .arg(INSIDE);
    let status = command
        .status()
        .context("cannot start `setpriv` and `unshare` (package util-linux)")?;
    let code = status.code();
    exit(code.with_context(|| format!("the sandbox: {status}"))?)
}

/// Sets up the sandbox: mounts a private `/run` and brings up loopback.
pub fn set_up() -> anyhow::Result<()> {
    // `ip netns` stores names under /run. A private mount keeps them separate from the host's.
    let none: Option<&CStr> = None;
    mount("none", "/run", "tmpfs", MountFlags::empty(), none)
        .context("cannot mount inside the sandbox")?;
    namespace::ip("link set lo up")
}
