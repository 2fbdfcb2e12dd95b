//! The protocol between a node and a runner. The node writes each assignment as one JSON line to the child's stdin, and
//! may later write [`SAVE_LINE`]. The child answers with JSON lines on its stdout. It exits when stdin closes, because
//! the node is then gone.
//!
//! A runner for one job exits after that job. A warm runner owns a GPU and runs several jobs at once, so its lines name
//! their grants.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, Seed};
use riftmesh_learning::games::game_validation::GameValidationReport;
use riftmesh_learning::net::load::EvaluatorStats;
use serde::{Deserialize, Serialize};

use super::fault::MachineFault;
use crate::selfplay::runner::replay_check::ReplayCheck;
use riftmesh_api::payload::Payload;

/// Asks a job to write a checkpoint and send [`ChildLine::Stopped`]. A space and the grant follow, if the job has one.
pub const SAVE_LINE: &str = "save";

/// A line in either direction, and the job that it is about.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Addressed<T> {
    /// The fencing token of the job's grant. A line without one is about the whole runner, and so about all its jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<u64>,
    /// An [`Assignment`] or a [`ChildLine`].
    #[serde(flatten)]
    pub line: T,
}

/// The line that starts a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The job's id.
    pub job: JobId,
    /// The board and number of players.
    pub configuration: ConfigurationName,
    /// The kind of job and its parameters.
    pub payload: Payload,
    /// The job's own seed.
    pub seed: Seed,
    /// The model for self-play: usually the champion's newest descendant.
    pub champion: Option<BlobHash>,
    /// Verified files of the segments and weights the job needs.
    pub inputs: BTreeMap<BlobHash, PathBuf>,
    /// Verified manifests, by the model they belong to.
    pub manifests: BTreeMap<BlobHash, PathBuf>,
    /// Segments that the job names and that no node has any more.
    #[serde(default)]
    pub missing: BTreeSet<BlobHash>,
    /// An earlier attempt's checkpoint, as reported by [`ChildLine::Stopped`] or [`ChildLine::Saved`].
    #[serde(default)]
    pub resume: Option<PathBuf>,
    /// An empty directory for the job's output.
    pub out: PathBuf,
    /// The directory in which this worker keeps optimiser states between training jobs.
    pub optimizers: PathBuf,
    /// The device to bind to, such as `cpu` or `cuda:0`.
    pub device: String,
    /// The cores that a job on a GPU may use: those of its node, divided by the GPUs. Zero means all.
    #[serde(default)]
    pub cores: usize,
    /// The interval between training checkpoints. `None` disables periodic checkpoints.
    #[serde(default)]
    pub save_every: Option<Millis>,
}

/// A line of a child's stdout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "say")]
pub enum ChildLine {
    /// A progress report.
    Progress {
        /// The games or steps completed.
        done: u64,
        /// The games or steps planned.
        total: u64,
    },
    /// A heartbeat. A child that sends nothing for too long is considered hung.
    Working,
    /// The job is done. A runner for one job exits with 0 next.
    Done {
        /// The job's output.
        made: JobOutput,
    },
    /// The job has written a checkpoint and keeps running.
    Saved {
        /// The new checkpoint.
        saved: Saved,
    },
    /// The job stopped because it was asked to. A runner for one job exits with 1 next.
    Stopped {
        /// The checkpoint to resume from, or `None` if the job must start from scratch.
        saved: Option<Saved>,
    },
    /// The job failed. If the line names no grant, the runner exits with 1 next.
    Failed {
        /// The error message, with its context.
        error: String,
        /// True if another attempt could succeed.
        retry: bool,
        /// Set if the machine caused the failure, which then does not use up an attempt.
        #[serde(default)]
        machine: Option<MachineFault>,
    },
    /// A warm runner's GPU has passed its self-test.
    Ready {
        /// The GPU's PCI address, if the driver reports it.
        pci_address: Option<String>,
    },
    /// A warm runner is compiling or tuning kernels. Its jobs may wait for that, and are not hung.
    Compiling,
    /// A warm runner's GPU has computed more batches.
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

/// The work of a GPU for self-play and matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceTotals {
    /// The time for which it computed, by its own clock.
    pub busy_seconds: f64,
    /// The batches that it computed.
    pub batches: u64,
    /// The positions that searches asked for.
    pub positions: u64,
    /// The sum of the batches' sizes: the positions and the padding.
    pub padded_positions: u64,
}

impl DeviceTotals {
    /// Returns the sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            busy_seconds: self.busy_seconds + other.busy_seconds,
            batches: self.batches + other.batches,
            positions: self.positions + other.positions,
            padded_positions: self.padded_positions + other.padded_positions,
        }
    }
}

/// A job's checkpoint. The job's runner decides whether a later attempt can use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// A file inside [`Assignment::out`].
    pub file: PathBuf,
    /// The games or steps completed.
    pub done: u64,
}

/// A job's output. Paths are inside [`Assignment::out`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "made")]
pub enum JobOutput {
    /// A replay segment.
    Segment {
        /// The segment file.
        file: PathBuf,
        /// The number of games in the segment.
        games: u32,
        /// The number of training rows in the segment.
        rows: u32,
        /// The number of those games that earlier attempts played.
        #[serde(default)]
        earlier: u32,
        /// Device utilization, or `None` if no network was evaluated.
        #[serde(default)]
        evaluator: Option<EvaluatorStats>,
        /// The result of the determinism check.
        #[serde(default)]
        again: ReplayCheck,
    },
    /// A trained network.
    Model {
        /// The weights file, in safetensors format.
        weights: PathBuf,
        /// The JSON manifest file.
        manifest: PathBuf,
        /// Optimiser steps since the weights were initialized.
        steps: u64,
        /// Steps of this run that an earlier attempt had taken.
        #[serde(default)]
        earlier: u64,
        /// Segments that were left out because no node has them any more.
        #[serde(default)]
        missing: usize,
        /// The games that data validation rejected or flagged, by reason.
        #[serde(default)]
        gate: GameValidationReport,
    },
    /// A match result, from the candidate's side.
    Match {
        /// Games the candidate won.
        wins: u32,
        /// Games the opponent won.
        losses: u32,
    },
}
