//! Failures caused by the machine rather than the job. Only `NoGpuMemory` costs the job an attempt.

use std::fmt;
use std::io::ErrorKind;

use riftmesh_api::client::CallFailure;
use riftmesh_base::BlobHash;
use riftmesh_statemachine::command::Loss;
use riftmesh_storage::StorageError;
use riftmesh_transport::CallError;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// The errors of a system that has run out of processes, threads, memory or open files.
const LIMITS: [Errno; 4] = [Errno::AGAIN, Errno::NOMEM, Errno::MFILE, Errno::NFILE];

#[derive(Debug, thiserror::Error)]
#[error("blob {}: {reason}", .hash.short())]
pub(crate) struct MissingBlob {
    pub hash: BlobHash,
    /// True if another node is known to hold the blob, so a retry may succeed.
    pub is_held: bool,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MachineFault {
    /// A system limit on processes, threads, memory or open files was reached.
    CannotStart,
    /// The disk is full, failing or not writable.
    NoSpace,
    NoDevice,
    /// The GPU's memory ran out, and this job is the likeliest cause. It loses its attempt, and the GPU rests.
    NoGpuMemory,
    /// No node can currently serve one of the job's inputs.
    MissingInput,
    /// The job's process made no progress for too long.
    Stalled,
}

impl MachineFault {
    pub fn of(error: &anyhow::Error) -> Option<Self> {
        error.chain().find_map(|cause| {
            if let Some(io) = cause.downcast_ref() {
                return Self::of_io(io);
            }
            if let Some(missing) = cause.downcast_ref::<MissingBlob>() {
                return missing.is_held.then_some(Self::MissingInput);
            }
            if let Some(storage) = cause.downcast_ref::<StorageError>() {
                let is_disk = matches!(storage, StorageError::Io { .. } | StorageError::Stopped(_));
                return is_disk.then_some(Self::NoSpace);
            }
            if let Some(CallError::Local(_)) = cause.downcast_ref() {
                return Some(Self::NoSpace);
            }
            // The voters were unreachable when the job's inputs were looked up.
            match cause.downcast_ref::<CallFailure>() {
                Some(CallFailure::Refused(_)) | None => None,
                Some(_) => Some(Self::MissingInput),
            }
        })
    }

    pub fn of_io(error: &std::io::Error) -> Option<Self> {
        let is = |errno: Errno| error.raw_os_error() == Some(errno.raw_os_error());
        match error.kind() {
            ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::PermissionDenied
            | ErrorKind::NotADirectory => Some(Self::NoSpace),
            _ if is(Errno::IO) => Some(Self::NoSpace),
            _ => LIMITS.into_iter().any(is).then_some(Self::CannotStart),
        }
    }

    /// Classifies a panic by its message. Libraries that cannot spawn threads panic with the OS error in the text.
    pub fn of_panic(text: &str) -> Option<Self> {
        let is_named = |limit: &Errno| text.contains(&format!("code: {},", limit.raw_os_error()));
        LIMITS.iter().any(is_named).then_some(Self::CannotStart)
    }

    /// Returns the reason to record when the job is released.
    pub fn loss(self) -> Loss {
        match self {
            Self::CannotStart => Loss::CannotStart,
            Self::NoSpace => Loss::NoSpace,
            Self::NoDevice | Self::NoGpuMemory => Loss::NoDevice,
            Self::MissingInput => Loss::MissingInput,
            Self::Stalled => Loss::Stalled,
        }
    }
}

impl fmt::Display for MachineFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::CannotStart => "job processes cannot be started",
            Self::NoSpace => "the disk is full or not writable",
            Self::NoDevice | Self::NoGpuMemory => "the device is unavailable",
            Self::MissingInput => "job inputs are unavailable",
            Self::Stalled => "a job made no progress",
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// System limits and disk errors are machine faults, however they are wrapped. An illegal move or a missing file is
    /// not.
    #[test]
    fn machine_faults_are_distinguished_from_job_errors() {
        let os = |errno: Errno| io::Error::from_raw_os_error(errno.raw_os_error());
        let fault = |errno| MachineFault::of(&anyhow::Error::from(os(errno)).context("a thread"));
        let full = [Errno::NOSPC, Errno::DQUOT, Errno::ROFS];
        let unusable = [Errno::ACCESS, Errno::NOTDIR, Errno::IO];
        let limits = [Errno::AGAIN, Errno::NOMEM, Errno::MFILE, Errno::NFILE];
        assert_eq!(full.map(fault), [Some(MachineFault::NoSpace); 3]);
        assert_eq!(unusable.map(fault), [Some(MachineFault::NoSpace); 3]);
        assert_eq!(limits.map(fault), [Some(MachineFault::CannotStart); 4]);
        assert_eq!(fault(Errno::NOENT), None);
        let illegal = anyhow::anyhow!("an illegal move");
        assert_eq!(MachineFault::of(&illegal), None);
    }

    #[test]
    fn thread_spawn_panic_is_a_machine_fault() {
        let reason = io::Error::from_raw_os_error(Errno::AGAIN.raw_os_error());
        let panic = format!("The global thread pool has not been initialized: {reason:?}");
        let fault = MachineFault::of_panic(&panic);
        assert_eq!(fault, Some(MachineFault::CannotStart), "{panic}");
        assert_eq!(MachineFault::of_panic("index out of bounds"), None);
    }
}
