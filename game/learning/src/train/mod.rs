//! Training a network on a window of replay segments.

mod data;
mod growth;
pub mod resume;
mod run;
mod stream;
pub mod window;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use riftmesh_base::{BlobHash, OptimizerKind, Recipe, Seed};
use riftmesh_rules::Configuration;
use serde::{Deserialize, Serialize};

use self::resume::TrainResumeState;
use self::window::WindowSettings;
use crate::device::DeviceFault;
use crate::device::choice::Backend;
use crate::encode::ENCODER_VERSION;
use crate::encode::codec::CODEC_VERSION;
use crate::games::game_validation::GameValidationReport;
use crate::games::replay::GameDefect;
use crate::games::segment::SegmentError;
use crate::net::checkpoint::{Checkpoint, CheckpointError, DataRange, MANIFEST_VERSION, Manifest};
use crate::net::compatibility::{check_compatible, dims_of};
use crate::net::weights::{NetShape, Weights};
use crate::step::loss::{HeadLosses, LossWeights};
use crate::step::optimizer::{OptimizerSettings, OptimizerState};
use crate::step::optimizer_file::optimizer_to_bytes;
pub use crate::step::value_target::ValueTarget;
pub use data::{DRAWS_PER_NEWEST_ROW, PIE_RULE_SHARE, newest_first, reads_newest_rows};
pub use growth::{growth_steps, trained_dims};
use run::Run;
pub use stream::{RowStream, RowStreamSettings};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TrainSettings {
    /// Rows per step.
    pub batch: usize,
    pub steps_max: u64,
    pub optimizer: OptimizerSettings,
    pub loss: LossWeights,
    /// The value target of the training rows. Validation always uses the winner alone.
    pub value_target: ValueTarget,
    /// The window size, or `None` to use all given segments.
    pub window: Option<WindowSettings>,
    /// The stored size of the games that are in memory at once, where they take up to five times as much. A run that
    /// needs more reads its games in several samples, one after the other.
    pub sample_bytes_max: u64,
    /// The fraction of games held out for validation.
    pub validation_share: f64,
    pub validation_rows_max: usize,
    /// The number of steps between validations, in a run long enough to stop early. Every run validates at its end.
    pub validate_every: u64,
    /// The run stops early after this many consecutive validations that are clearly worse than the best.
    pub patience: u32,
}

impl Default for TrainSettings {
    fn default() -> Self {
        Self {
            batch: 128,
            steps_max: 1_000,
            optimizer: OptimizerSettings::default(),
            loss: LossWeights::default(),
            value_target: ValueTarget::default(),
            window: Some(WindowSettings::default()),
            sample_bytes_max: 100 << 20,
            validation_share: 0.05,
            validation_rows_max: 512,
            validate_every: 50,
            patience: 12,
        }
    }
}

impl TrainSettings {
    /// Returns the settings with which `recipe` trains a network of `shape`.
    pub fn of(shape: NetShape, recipe: &Recipe) -> Self {
        let mut settings = Self {
            optimizer: OptimizerSettings::of(shape),
            ..Self::default()
        };
        if recipe.optimizer == OptimizerKind::Adamw {
            settings.optimizer.refresh_steps = 0;
        }
        settings.value_target.search_share = f64::from(recipe.search_target_percent) / 100.0;
        let loss = &mut settings.loss;
        for weight in [&mut loss.owner, &mut loss.rank, &mut loss.scores] {
            *weight *= recipe.side_heads_percent as f32 / 100.0;
        }
        settings
    }
}

/// Everything that determines a training run.
#[derive(Debug, Clone)]
pub struct TrainJob {
    pub configuration: Configuration,
    /// Shape of the network. A parent may have a smaller one.
    pub shape: NetShape,
    /// Replay segments, oldest first.
    pub segments: Vec<PathBuf>,
    /// The network to continue training, or `None` to start from random weights.
    pub parent: Option<Checkpoint>,
    /// The parent's optimiser state. If `None`, a new optimiser starts from the parent's weights.
    pub optimizer: Option<OptimizerState>,
    /// The seed for the initial weights and the row order.
    pub seed: Seed,
    pub settings: TrainSettings,
    pub revision: String,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TrainProgress {
    pub steps: u64,
    pub steps_planned: u64,
    /// Mean losses since the last report.
    pub losses: HeadLosses,
}

#[derive(Debug)]
pub struct TrainOutcome {
    /// The averaged network with its manifest.
    pub checkpoint: Checkpoint,
    pub optimizer: OptimizerState,
    pub steps: u64,
    /// Losses of the averaged network on the validation games, none if there were none.
    pub validation: Option<HeadLosses>,
    /// Losses over the last steps of training.
    pub training: HeadLosses,
    /// The results of checking the input games. A game counts once for each sample that has it.
    pub gate: GameValidationReport,
    /// The time for which the steps of this attempt waited for their rows.
    pub waited_for_rows: Duration,
    /// The state to resume from, if the caller stopped the run.
    pub pause: Option<TrainResumeState>,
}

impl TrainOutcome {
    /// Serialises the optimiser state, tagged with the checkpoint's model id.
    pub fn optimizer_bytes(&self) -> Vec<u8> {
        optimizer_to_bytes(&self.optimizer, self.checkpoint.manifest.weights)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TrainError {
    #[error("the parent cannot be trained on: {0}")]
    Parent(#[from] CheckpointError),
    /// The parent has this shape, and the job a smaller one.
    #[error(
        "the parent is {0}, and a network cannot shrink; ask for that shape or a larger one, or name no parent"
    )]
    LargerParent(NetShape),
    /// A segment could not be read from disk; another worker may succeed.
    #[error("{0}")]
    Segment(SegmentError),
    /// The segments contain no valid training rows.
    #[error("none of {segments} segments has a valid training row; refused: {rejected:?}")]
    NoRows {
        segments: usize,
        /// The number of rejected games and segments, by reason.
        rejected: BTreeMap<GameDefect, u64>,
    },
    /// The loss is not finite; the data or the settings are at fault.
    #[error("the loss is not finite at step {0}; lower the learning rate")]
    Diverged(u64),
    /// The saved state is from a run that differs in the named property. The job can start from the beginning.
    #[error("the saved state is from another run: its {0} differs")]
    ResumeMismatch(&'static str),
    /// The GPU failed; another device may succeed.
    #[error("the trainer cannot go on")]
    Device(#[from] DeviceFault),
    /// The system refused a thread; another worker may succeed.
    #[error("the threads that draw training rows cannot start")]
    Threads(#[from] rayon::ThreadPoolBuildError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrainControl {
    Continue,
    /// Pass the current state to [`TrainObserver::save`], then take the step.
    Save,
    Stop,
}

pub trait TrainObserver {
    fn progress(&mut self, progress: TrainProgress);
    fn control(&mut self) -> TrainControl;
    /// Receives the state from which another attempt of the same job can resume.
    fn save(&mut self, pause: TrainResumeState);
}

/// Trains until the step limit is reached, the validation loss rises, or `observer` stops the run. Writes no files. A
/// run that is resumed from a `pause` has, on the CPU, the outcome of an uninterrupted one.
pub fn train_resumable(
    job: &TrainJob,
    pause: Option<TrainResumeState>,
    backend: Backend,
    observer: &mut dyn TrainObserver,
) -> Result<TrainOutcome, TrainError> {
    if let Some(parent) = &job.parent {
        check_compatible(parent, job.configuration)?;
        if parent.manifest.shape > job.shape {
            return Err(TrainError::LargerParent(parent.manifest.shape));
        }
    }
    let steps = job.settings.steps_max;
    let run = Run::new(job, backend, pause)?;
    tracing::info!(%backend, steps, from = run.taken(), "training starts");
    run.finish(observer)
}

/// Returns the checkpoint of a randomly initialised network.
pub fn untrained(
    configuration: Configuration,
    shape: NetShape,
    seed: Seed,
    revision: &str,
) -> Checkpoint {
    let weights = Weights::fresh(dims_of(shape, configuration), seed);
    without_history(weights, configuration, shape, seed, revision)
}

/// Returns a checkpoint of `weights` whose manifest tells of no training.
fn without_history(
    weights: Weights,
    configuration: Configuration,
    shape: NetShape,
    seed: Seed,
    revision: &str,
) -> Checkpoint {
    let manifest = Manifest {
        version: MANIFEST_VERSION,
        weights: BlobHash([0; 32]),
        configuration: configuration.into(),
        shape,
        dims: weights.layout.dims,
        codec: CODEC_VERSION,
        encoder: ENCODER_VERSION,
        parent: None,
        data: DataRange::default(),
        rows: 0,
        steps: 0,
        seed,
        metrics: BTreeMap::new(),
        recipe: None,
        revision: revision.to_owned(),
    };
    Checkpoint::with_new_id(manifest, weights)
}
