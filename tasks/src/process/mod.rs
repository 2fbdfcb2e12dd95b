//! Runs a user's program through a *reaper*: a child of the node that adopts everything which the program starts, and
//! kills it all when the program or the node ends.
//!
//! The node and the reaper share three streams. The reaper's stdout carries orders and reports. Its stdin becomes the
//! program's descriptor 3, and its stderr the program's stdout and stderr.

#[cfg(target_os = "linux")]
mod confine;
pub mod reaper;
mod slot;
mod workspace;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use self::slot::{ProgramEnd, ProgramEvent, ProgramSlot};
pub use self::workspace::Workspace;

/// Says what a program can do to its node on this system, if there is anything.
pub fn unenforced() -> Option<&'static str> {
    #[cfg(target_os = "linux")]
    if riftmesh_base::build::uses_linux() {
        return confine::unenforced();
    }
    Some(
        "reach the node's key and its port without keys, and outlive its job by calling setsid; only Linux prevents that",
    )
}

/// A program, and what it may not touch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The program's path and its arguments.
    pub command: Vec<String>,
    /// Its whole environment, apart from `HOME` and `TMPDIR`.
    pub env: BTreeMap<String, String>,
    /// The folder of its [`Workspace`], which it may use even inside a hidden one.
    pub folder: PathBuf,
    /// False if it may use all that its user may.
    pub is_confined: bool,
    /// The paths that it cannot read or change.
    pub hide: Vec<PathBuf>,
    /// The TCP ports to which it cannot connect.
    pub closed_ports: Vec<u16>,
}

/// A line from the node to the reaper, after the [`Launch`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Order {
    Start,
    Terminate,
    Kill,
}

/// A line from the reaper. No process of the program is left.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Report {
    Exited(i32),
    Signalled(i32),
    CannotStart(String),
}

fn line(message: &impl Serialize) -> std::io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}
