//! The protocol between a node and a runner. The node writes each assignment as one JSON line to the child's stdin, and
//! may later write [`SAVE_LINE`]. The child answers with JSON lines on its stdout. It exits when stdin closes, because
//! the node is then gone.
//!
//! A runner for one job exits after that job. A warm runner owns a GPU and runs several jobs at once, so its lines name
//! their grants.

use std::path::PathBuf;

pub use riftmesh_tasks::process::lower_priority;
use serde::{Deserialize, Serialize};

use crate::runtime::fault::MachineFault;

/// Asks a job to write a checkpoint and send [`ChildLine::Stopped`]. A space and the grant follow, if the job has one.
pub const SAVE_LINE: &str = "save";

/// A line in either direction, and the job that it is about.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Addressed<T> {
    /// The fencing token of the job's grant. A line without one is about the whole runner, and so about all its jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<u64>,
    /// The workload's assignment, or a [`ChildLine`].
    #[serde(flatten)]
    pub line: T,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "say")]
pub enum ChildLine {
    Progress {
        done: u64,
        total: u64,
    },
    /// A heartbeat. A child that sends nothing for too long is considered hung.
    Working,
    /// The job is done. A runner for one job exits with 0 next.
    Done {
        /// The job's output, in its workload's form.
        made: serde_json::Value,
    },
    /// The job has written a checkpoint and keeps running.
    Saved {
        saved: Saved,
    },
    /// The job stopped because it was asked to. A runner for one job exits with 1 next.
    Stopped {
        /// The checkpoint to resume from, or `None` if the job must start from scratch.
        saved: Option<Saved>,
    },
    /// The job failed. If the line names no grant, the runner exits with 1 next.
    Failed {
        error: String,
        /// True if another attempt could succeed.
        retry: bool,
        /// Set if the machine caused the failure, which then does not use up an attempt.
        #[serde(default)]
        machine: Option<MachineFault>,
    },
    /// A warm runner's GPU has passed its self-test.
    Ready(GpuIdentity),
    /// A warm runner is compiling or tuning kernels. Its jobs may wait for that, and are not hung.
    Compiling,
    /// A warm runner's GPU has done more work.
    Load {
        /// The totals since the runner started.
        totals: DeviceTotals,
    },
}

impl ChildLine {
    /// True if the line ends its job.
    pub fn is_last(&self) -> bool {
        matches!(
            self,
            Self::Done { .. } | Self::Stopped { .. } | Self::Failed { .. }
        )
    }
}

/// A runner sends its GPU's identity to the node once the self-test has passed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GpuIdentity {
    pub model: String,
    /// The PCI address, by which NVIDIA's tools find the GPU. They number GPUs in another order than CUDA.
    pub pci_address: Option<String>,
    /// Zero if it is unknown.
    pub memory_mib: u32,
}

/// The work of a GPU. Training counts only in `trained_rows`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceTotals {
    /// The time for which it computed, by its own clock.
    pub busy_seconds: f64,
    pub batches: u64,
    /// The positions that searches asked for.
    pub positions: u64,
    /// The sum of the batches' sizes: the positions and the padding.
    pub padded_positions: u64,
    #[serde(default)]
    pub trained_rows: u64,
}

impl DeviceTotals {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            busy_seconds: self.busy_seconds + other.busy_seconds,
            batches: self.batches + other.batches,
            positions: self.positions + other.positions,
            padded_positions: self.padded_positions + other.padded_positions,
            trained_rows: self.trained_rows + other.trained_rows,
        }
    }
}

/// A job's checkpoint. The job's runner decides whether a later attempt can use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// A file in the job's scratch directory.
    pub file: PathBuf,
    pub done: u64,
}
