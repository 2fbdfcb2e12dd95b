//! The protocol between a node and its job process: one JSON assignment on the child's stdin, and JSON lines on its
//! stdout. The node may later send [`SAVE_LINE`]. The child exits when stdin closes, because the node is then gone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, Seed};
use riftmesh_learning::game_validation::GameValidationReport;
use riftmesh_learning::load::EvaluatorStats;
use serde::{Deserialize, Serialize};

use super::fault::MachineFault;
use super::replay_check::ReplayCheck;
use riftmesh_api::payload::Payload;

/// Asks the child to write a checkpoint, send [`ChildLine::Stopped`] and exit.
pub const SAVE_LINE: &str = "save";

/// The one line a child reads before it starts.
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
    /// The job is done; the child exits with 0 next.
    Done {
        /// The job's output.
        made: JobOutput,
    },
    /// The job has written a checkpoint and keeps running.
    Saved {
        /// The new checkpoint.
        saved: Saved,
    },
    /// The job stopped because it was asked to; the child exits with 1 next.
    Stopped {
        /// The checkpoint to resume from, or `None` if the job must start from scratch.
        saved: Option<Saved>,
    },
    /// The job failed; the child exits with 1 next.
    Failed {
        /// The error message, with its context.
        error: String,
        /// True if another attempt could succeed.
        retry: bool,
        /// Set if the machine caused the failure, which then does not use up an attempt.
        #[serde(default)]
        machine: Option<MachineFault>,
    },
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
