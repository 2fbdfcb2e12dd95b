//! The entries of the log, and their versions.

use riftmesh_base::Millis;

use super::{Command, PositionalCommand};
use crate::form::{Form, sequence_head};

/// The newest entry encoding that this build reads. It increases when the encoding changes, and old versions stay
/// readable.
///
/// Version 1 contains cluster time and commands. Version 2 adds the date between them. In version 3, which
/// level 9 writes, the commands are tagged.
pub const COMMAND_VERSION: u16 = 3;

/// One Raft log entry: commands that were packed together, and the cluster time they are applied at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Cluster time, stamped by the leader. The state machine ignores a value lower than one it has seen.
    pub now: Millis,
    /// The leader's wall-clock time in milliseconds since the Unix epoch, for display only. Needs level 8, because
    /// older builds cannot decode an entry with a date.
    pub date: Option<Millis>,
    pub commands: Vec<Command>,
}

impl Command {
    /// Encodes the command for an entry. Returns `None` if the form is positional and the command needs level 9.
    pub fn to_bytes(&self, form: Form) -> Option<Vec<u8>> {
        match form {
            Form::Positional => Some(form.encode(&PositionalCommand::of(self.clone())?)),
            Form::Tagged => Some(form.encode(self)),
        }
    }
}

impl Batch {
    pub fn new(now: Millis, commands: Vec<Command>) -> Self {
        Self {
            now,
            date: None,
            commands,
        }
    }

    /// Encodes the batch for the log. Returns `None` if a command lacks this form.
    pub fn to_bytes(&self, form: Form) -> Option<Vec<u8>> {
        let mut bytes = Self::head(form, self.now, self.date, self.commands.len());
        for command in &self.commands {
            bytes.extend(command.to_bytes(form)?);
        }
        Some(bytes)
    }

    /// Encodes the header that precedes `count` encoded commands in an entry.
    pub fn head(form: Form, now: Millis, date: Option<Millis>, count: usize) -> Vec<u8> {
        match (form, date) {
            (Form::Positional, None) => riftmesh_base::encode(&(1_u16, now, count)),
            (Form::Positional, Some(date)) => riftmesh_base::encode(&(2_u16, now, date, count)),
            (Form::Tagged, _) => {
                let mut head = riftmesh_base::encode(&(3_u16, now, date));
                head.extend(sequence_head(count));
                head
            }
        }
    }

    /// The version is checked first, so that an entry of a newer build is never misread. On an error, the node must
    /// stop before this entry.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, BatchError> {
        let (version, rest) = riftmesh_base::codec::decode_first::<u16>(bytes)?;
        let converted = |old: Vec<PositionalCommand>| old.into_iter().map(Command::from).collect();
        let (now, date, commands) = match version {
            1 => {
                let (now, commands) = riftmesh_base::decode(rest)?;
                (now, None, converted(commands))
            }
            2 => {
                let (now, date, commands) = riftmesh_base::decode(rest)?;
                (now, Some(date), converted(commands))
            }
            3 => {
                let ((now, date), commands) = riftmesh_base::codec::decode_first(rest)?;
                (now, date, Form::Tagged.decode(commands)?)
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
