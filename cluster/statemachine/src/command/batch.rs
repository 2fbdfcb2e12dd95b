//! The entries of the log, and their versions.

use riftmesh_base::Millis;

use super::Command;
use crate::form::{self, sequence_head};
use crate::legacy::commands::convert;

/// The version of the entries that this build writes, whose commands are tagged. Those of versions 1 and 2 are
/// positional, and version 1 has no date.
pub const COMMAND_VERSION: u16 = 3;

/// One Raft log entry: commands that were packed together, and the cluster time they are applied at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Cluster time, stamped by the leader. The state machine ignores a value lower than one it has seen.
    pub now: Millis,
    /// The leader's wall-clock time in milliseconds since the Unix epoch, for display only.
    pub date: Option<Millis>,
    pub commands: Vec<Command>,
}

impl Batch {
    pub fn new(now: Millis, commands: Vec<Command>) -> Self {
        Self {
            now,
            date: None,
            commands,
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Self::head(self.now, self.date, self.commands.len());
        bytes.extend(self.commands.iter().flat_map(form::encode));
        bytes
    }

    /// Encodes the header that precedes `count` commands in an entry, each of which is in the tagged form.
    pub fn head(now: Millis, date: Option<Millis>, count: usize) -> Vec<u8> {
        let mut head = riftmesh_base::encode(&(COMMAND_VERSION, now, date));
        head.extend(sequence_head(count));
        head
    }

    /// The version is checked first, so that an entry of a newer build is never misread. On an error, the node must
    /// stop before this entry.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, BatchError> {
        let (version, rest) = riftmesh_base::codec::decode_first::<u16>(bytes)?;
        let (now, date, commands) = match version {
            1 => {
                let (now, commands) = riftmesh_base::decode(rest)?;
                (now, None, convert(commands))
            }
            2 => {
                let (now, date, commands) = riftmesh_base::decode(rest)?;
                (now, Some(date), convert(commands))
            }
            3 => {
                let ((now, date), commands) = riftmesh_base::codec::decode_first(rest)?;
                (now, date, form::decode(commands)?)
            }
            found => return Err(BatchError::Version { found }),
        };
        Ok(Self {
            now,
            date,
            commands,
        })
    }
}

/// A log entry is damaged or was written by a newer build. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    #[error(
        "log entry of command version {found}: this build applies versions up to {COMMAND_VERSION}; upgrade it"
    )]
    Version { found: u16 },
    #[error(
        "log entry raises the cluster to level {found}: this build knows levels up to {}; upgrade it",
        crate::level::LEVEL
    )]
    Level { found: u32 },
    #[error("log entry: {0}")]
    Decode(#[from] riftmesh_base::DecodeError),
}
