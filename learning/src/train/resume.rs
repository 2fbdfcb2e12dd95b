//! Saves the state of an interrupted training run, so that another attempt of the same job can resume it.
//!
//! The job's seed determines the row order. A resumed run therefore sees the same rows as an uninterrupted run, and on
//! the CPU it produces a bit-identical network.

use riftmesh_base::{BlobHash, Seed, codec, decode, encode};
use serde::{Deserialize, Serialize};

use super::loss::HeadLosses;
use super::optimizer::OptimizerState;
use crate::net::checkpoint::{
    CheckpointError, DataRange, WEIGHTS_BYTES_MAX, bounded, check_magnitude, check_state, le_bytes,
    parse, read_tensor, refuse_unknown, serialize, u8_view, view,
};

const MAGIC: [u8; 4] = *b"RMtp";
const VERSION: u16 = 2;
/// Tensors of `f32`, each with one number per parameter.
const TENSORS: [&str; 5] = ["average", "best", "live", "first_moment", "second_moment"];
const NOTES: &str = "notes";
/// The size limit of the metadata, which holds only a few counters and recent losses.
const NOTES_BYTES_MAX: usize = 64 << 10;

/// The saved state of a training run between two steps.
#[derive(Debug, Clone, PartialEq)]
pub struct TrainResumeState {
    /// The averaged parameters.
    pub(crate) average: Vec<f32>,
    /// The parameters with the lowest validation loss so far.
    pub(crate) best: Vec<f32>,
    pub(crate) optimizer: OptimizerState,
    pub(crate) notes: ResumeMetadata,
}

/// The metadata of a saved run. The fields up to `first_step` must match the run that resumes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ResumeMetadata {
    /// Seed of the job.
    pub seed: Seed,
    /// The model that the run started from.
    pub parent: Option<BlobHash>,
    /// The size of the training window.
    pub data: DataRange,
    /// Rows in one step.
    pub batch: u64,
    /// Steps of the optimiser before this run.
    pub first_step: u64,
    /// Steps of the optimiser so far.
    pub steps: u64,
    /// The lowest validation losses so far.
    pub best: Option<HeadLosses>,
    /// The number of validations in a row that were clearly worse than the best.
    pub misses: u32,
    /// Losses of the steps since the last report.
    pub recent: Vec<HeadLosses>,
    /// Losses of the last report.
    pub last: HeadLosses,
}

impl TrainResumeState {
    /// Steps that the run has taken.
    pub fn steps(&self) -> u64 {
        self.notes.steps.saturating_sub(self.notes.first_step)
    }

    /// Serialises the state as a safetensors file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let optimizer = &self.optimizer;
        let values = [
            &self.average,
            &self.best,
            &optimizer.live,
            &optimizer.first_moment,
            &optimizer.second_moment,
        ];
        let parts = values.map(|values| le_bytes(values));
        let views = TENSORS
            .iter()
            .zip(&parts)
            .map(|(name, part)| ((*name).to_owned(), view(vec![part.len() / 4], part)));
        let notes = codec::seal(MAGIC, VERSION, &encode(&self.notes));
        serialize(views.chain([(NOTES.to_owned(), u8_view(&notes))]))
    }

    /// Parses the output of [`TrainResumeState::to_bytes`] for a network with `parameters` values.
    ///
    /// # Errors
    /// [`CheckpointError`] if the file is invalid. The run must then start from the beginning.
    pub fn from_bytes(bytes: &[u8], parameters: usize) -> Result<Self, CheckpointError> {
        bounded("the paused run", bytes.len() as u64, WEIGHTS_BYTES_MAX)?;
        let file = parse(bytes)?;
        refuse_unknown(&file, TENSORS.into_iter().chain([NOTES]))?;
        let notes = file
            .tensor(NOTES)
            .map_err(|_| CheckpointError::MissingTensor(NOTES.to_owned()))?;
        bounded(
            "the saved run's metadata",
            notes.data().len() as u64,
            NOTES_BYTES_MAX,
        )?;
        let notes = read_notes(notes.data())?;
        let tensor = |name| read_tensor(&file, name, &[parameters]);
        let average = tensor("average")?;
        check_magnitude("average", &average)?;
        let best = tensor("best")?;
        check_magnitude("best", &best)?;
        let optimizer = OptimizerState {
            live: tensor("live")?,
            first_moment: tensor("first_moment")?,
            second_moment: tensor("second_moment")?,
            steps: notes.steps,
        };
        check_state(&optimizer)?;
        Ok(Self {
            average,
            best,
            optimizer,
            notes,
        })
    }
}

fn read_notes(bytes: &[u8]) -> Result<ResumeMetadata, CheckpointError> {
    let format = |error: riftmesh_base::DecodeError| CheckpointError::Format(error.to_string());
    let (notes, rest) = codec::open(MAGIC, VERSION, bytes).map_err(format)?;
    let notes: ResumeMetadata = decode(notes).map_err(format)?;
    if !rest.is_empty() || notes.steps < notes.first_step {
        return Err(CheckpointError::Format(
            "the saved run has inconsistent metadata".to_owned(),
        ));
    }
    Ok(notes)
}
