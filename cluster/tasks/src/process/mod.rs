//! Runs a user's program through a *reaper*: a child of the node that adopts everything which the program starts, and
//! kills it all when the program or the node ends.
//!
//! The node and the reaper share three streams. The reaper's stdout carries orders and reports. Its stdin becomes the
//! program's descriptor 3, and its stderr the program's stdout and stderr.

#[cfg(target_os = "linux")]
mod confine;
mod memory;
pub mod project;
pub mod reaper;
mod slot;
mod starter;
mod workspace;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use self::memory::{MemoryWatch, ProcessTable, lower_priority};
pub use self::slot::{ProgramEnd, ProgramEvent, ProgramSlot};
pub use self::workspace::Workspace;
use crate::survey::AllowedPaths;

/// True if this system can keep a program to a list of paths.
pub fn can_confine() -> bool {
    #[cfg(target_os = "linux")]
    if riftmesh_base::build::uses_linux() {
        return confine::is_possible();
    }
    false
}

/// Says what even a confined program can do on this system, if there is anything.
pub fn unenforced() -> Option<&'static str> {
    #[cfg(target_os = "linux")]
    if riftmesh_base::build::uses_linux() {
        return confine::unenforced();
    }
    Some("do all that its user may")
}

/// A program, and what it may use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The program's path and its arguments.
    pub command: Vec<String>,
    /// Its whole environment, apart from the variables that name its folders.
    pub env: BTreeMap<String, String>,
    /// The folder of its [`Workspace`], which it may always use.
    pub folder: PathBuf,
    /// What else it may use. With `None` that is all that its user may.
    pub allowed: Option<AllowedPaths>,
    /// Its rank among the processes that the kernel kills for memory, from 0 to 1,000.
    pub oom_score: u16,
}

/// What one job adds to the [`Launch`] of a cold program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    pub arguments: Vec<String>,
    pub env: BTreeMap<String, String>,
}

/// A line from the node to the reaper, after the [`Launch`].
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Order {
    Start(Invocation),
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
