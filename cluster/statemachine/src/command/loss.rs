//! The reasons why a lease is lost.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The reason why a lease ended through no fault of the job.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// The session sent no keep-alive within its time to live.
    Silent,
    /// Gossip reports the node as down, and its keep-alives have stopped.
    Down,
    /// The node's supervisor reported that its process died.
    Died,
    /// A newer session of the same node replaced it.
    Replaced,
    /// The node left on purpose.
    Left,
    /// The job's own process was lost.
    Process,
    /// An operator took the job from its holder.
    TakenBack,
    /// The node was drained and did not finish the job within the grace period.
    Drained,
    /// The node cannot start the job's process, because the executable is missing or resources are exhausted. This and
    /// the following reasons need level 8 and count as returns.
    CannotStart,
    /// The node has no space left on its disk.
    NoSpace,
    /// The device that the job needs is unavailable on the node.
    NoDevice,
    /// An input file of the job is unavailable.
    MissingInput,
    /// The job made no progress on the node.
    Stalled,
}

impl Loss {
    /// Returns true if the reason means that the node cannot run the job. A return counts as neither a failure nor a
    /// loss: the job goes to another node, or is retried after a delay.
    pub fn is_return(self) -> bool {
        match self {
            Self::CannotStart
            | Self::NoSpace
            | Self::NoDevice
            | Self::MissingInput
            | Self::Stalled => true,
            Self::Silent
            | Self::Down
            | Self::Died
            | Self::Replaced
            | Self::Left
            | Self::Process
            | Self::TakenBack
            | Self::Drained => false,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Silent => "the session timed out",
            Self::Down => "the node is down",
            Self::Died => "the node's process died",
            Self::Replaced => "a newer session replaced it",
            Self::Left => "the node left",
            Self::Process => "the job's process was lost",
            Self::TakenBack => "an operator took it back",
            Self::Drained => "the node was drained",
            Self::CannotStart => "the node cannot start the job's process",
            Self::NoSpace => "the node's disk is full or not writable",
            Self::NoDevice => "the required device is unavailable",
            Self::MissingInput => "an input file is unavailable",
            Self::Stalled => "it made no progress",
        })
    }
}
