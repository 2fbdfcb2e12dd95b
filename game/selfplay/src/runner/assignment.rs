//! The input and the output of a job in a runner.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, Seed};
use riftmesh_learning::device::load::EvaluatorStats;
use riftmesh_learning::games::game_validation::GameValidationReport;
use riftmesh_learning::matches::stats::MatchScore;
use serde::{Deserialize, Serialize};

use super::replay_check::ReplayCheck;

/// The line that starts a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    pub job: JobId,
    pub configuration: ConfigurationName,
    pub payload: Payload,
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
    /// An earlier attempt's checkpoint, as reported by its runner.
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
    #[serde(default)]
    pub gpu_use: GpuUse,
}

/// The way in which a job treats the others of a warm runner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GpuUse {
    #[default]
    Shares,
    /// It saves its work and stops when a job begins that takes the GPU.
    GivesWay,
    Takes,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FinishedJob {
    #[serde(flatten)]
    pub output: JobOutput,
    /// The processor time of all its threads, or `None` on a GPU, whose jobs share a process.
    #[serde(default)]
    pub processor_ms: Option<u64>,
}

/// A job's output. Paths are inside [`Assignment::out`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "made")]
pub enum JobOutput {
    Segment {
        file: PathBuf,
        games: u32,
        rows: u32,
        /// The number of those games that earlier attempts played.
        #[serde(default)]
        earlier: u32,
        /// Device utilization, or `None` if no network was evaluated.
        #[serde(default)]
        evaluator: Option<EvaluatorStats>,
        /// The positions that the searches asked about, whoever answered.
        #[serde(default)]
        leaves: u64,
        /// The positions that the cache answered instead of the network.
        #[serde(default)]
        cache_hits: u64,
        #[serde(default)]
        again: ReplayCheck,
    },
    Model {
        /// The weights file, in safetensors format.
        weights: PathBuf,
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
    Match(MatchScore),
}
