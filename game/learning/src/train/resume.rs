//! Saves the state of an interrupted training run, so that another attempt of the same job can resume it.
//!
//! The job's seed determines the row order. A resumed run therefore sees the same rows as an uninterrupted run, and on
//! the CPU it produces a bit-identical network.

use riftmesh_base::{BlobHash, Seed, codec, decode, encode};
use serde::{Deserialize, Serialize};

use crate::device::trainer::TrainerState;
use crate::net::checkpoint::{
    CheckpointError, DataRange, WEIGHTS_BYTES_MAX, bounded, check_magnitude, le_bytes, parse,
    serialize, u8_view,
};
use crate::net::weights::{Layout, Weights};
use crate::step::loss::HeadLosses;
use crate::step::optimizer_file::{flat_views, optimizer_tensors, read_optimizer, read_parameters};

const MAGIC: [u8; 4] = *b"RMtp";
const VERSION: u16 = 3;
/// The version without the optimiser's bases. It is read like the present one.
const RELEASED_VERSION: u16 = 2;
const NOTES: &str = "notes";
/// The size limit of the metadata, which holds only a few counters and recent losses.
const NOTES_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq)]
pub struct TrainResumeState {
    pub(crate) state: TrainerState,
    pub(crate) notes: ResumeMetadata,
}

/// The metadata of a saved run. The fields up to `first_step` must match the run that resumes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ResumeMetadata {
    pub seed: Seed,
    pub parent: Option<BlobHash>,
    pub data: DataRange,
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
    pub fn steps(&self) -> u64 {
        self.notes.steps.saturating_sub(self.notes.first_step)
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.to_bytes_of(VERSION)
    }

    fn to_bytes_of(&self, version: u16) -> Vec<u8> {
        let mut tensors = optimizer_tensors(&self.state.optimizer);
        tensors.push(("average", le_bytes(&self.state.average.values)));
        tensors.push(("best", le_bytes(&self.state.best)));
        let notes = codec::seal(MAGIC, version, &encode(&self.notes));
        serialize(flat_views(&tensors).chain([(NOTES.to_owned(), u8_view(&notes))]))
    }

    /// Parses the output of [`TrainResumeState::to_bytes`] for a network with this `layout`. After an error, the run
    /// must start from the beginning.
    pub fn from_bytes(bytes: &[u8], layout: &Layout) -> Result<Self, CheckpointError> {
        bounded("the paused run", bytes.len() as u64, WEIGHTS_BYTES_MAX)?;
        let file = parse(bytes)?;
        let notes = file
            .tensor(NOTES)
            .map_err(|_| CheckpointError::MissingTensor(NOTES.to_owned()))?;
        let size = notes.data().len() as u64;
        bounded("the saved run's metadata", size, NOTES_BYTES_MAX)?;
        let notes = read_notes(notes.data())?;
        let tensor = |name| {
            let values = read_parameters(&file, name, layout)?;
            check_magnitude(name, &values).map(|()| values)
        };
        let state = TrainerState {
            average: Weights {
                layout: layout.clone(),
                values: tensor("average")?,
            },
            best: tensor("best")?,
            optimizer: read_optimizer(&file, &["average", "best", NOTES], layout, notes.steps)?,
        };
        Ok(Self { state, notes })
    }
}

fn read_notes(bytes: &[u8]) -> Result<ResumeMetadata, CheckpointError> {
    let format = |error: riftmesh_base::DecodeError| CheckpointError::Format(error.to_string());
    let opened = codec::open(MAGIC, RELEASED_VERSION, bytes);
    let opened = opened.or_else(|_| codec::open(MAGIC, VERSION, bytes));
    let (notes, rest) = opened.map_err(format)?;
    let notes: ResumeMetadata = decode(notes).map_err(format)?;
    if !rest.is_empty() || notes.steps < notes.first_step {
        return Err(CheckpointError::Format(
            "the saved run has inconsistent metadata".to_owned(),
        ));
    }
    Ok(notes)
}

#[cfg(test)]
mod tests {
    use riftmesh_base::NetShape;

    use super::*;
    use crate::net::compatibility::dims_of;
    use crate::net::weights::TensorSpec;
    use crate::step::bases;
    use crate::step::optimizer::OptimizerState;

    /// Both saves are of a network of version 1.
    #[test]
    fn golden_bytes_of_both_versions_are_read_and_padded() {
        let layout = Layout::new(dims_of(NetShape::Tiny, "hex8_2p".parse().unwrap()));
        let stored = layout.tensors_of(1);
        let saved = |tensors: &[TensorSpec], has_bases: bool| {
            let all = |value| {
                let mut values = vec![value; stored.last().unwrap().range.end];
                values.resize(tensors.last().unwrap().range.end, 0.0);
                values
            };
            let bases = bases::standard(if has_bases { tensors } else { &[] });
            TrainResumeState {
                state: TrainerState {
                    average: Weights {
                        layout: layout.clone(),
                        values: all(1.0),
                    },
                    best: all(2.0),
                    optimizer: OptimizerState {
                        live: all(3.0),
                        first_moment: all(4.0),
                        second_moment: all(5.0),
                        bases,
                        steps: 7,
                    },
                },
                notes: ResumeMetadata {
                    seed: Seed(1),
                    parent: None,
                    data: DataRange::default(),
                    batch: 64,
                    first_step: 2,
                    steps: 7,
                    best: None,
                    misses: 0,
                    recent: Vec::new(),
                    last: HeadLosses::default(),
                },
            }
        };
        for (version, hash) in [(RELEASED_VERSION, "b31ed687"), (VERSION, "da99567c")] {
            let bytes = saved(stored, version == VERSION).to_bytes_of(version);
            assert_eq!(BlobHash::of(&bytes).short(), hash);
            let read = TrainResumeState::from_bytes(&bytes, &layout).unwrap();
            assert_eq!(read, saved(layout.tensors(), version == VERSION));
        }
    }
}
