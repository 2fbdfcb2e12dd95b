//! Model checkpoints: weights as safetensors, and a JSON manifest with their provenance.
//!
//! A model's id is the BLAKE3 hash of its weights file. Loading is strict: the file must contain exactly the tensors of
//! the architecture, with the right shapes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};

use riftmesh_base::limits::MANIFEST_BYTES_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, Recipe, Seed};
use riftmesh_userio::json::{self, JsonTextError};
use riftmesh_userio::path::replace_file;
use riftmesh_userio::text::decode_file;
use safetensors::tensor::{Dtype, SafeTensors, TensorView};
use serde::{Deserialize, Serialize};

use super::weights::{Layout, NetDims, NetShape, TensorSpec, Weights};

pub const WEIGHTS_BYTES_MAX: usize = 1 << 30;
/// More than the names and shapes of the largest network's tensors take in a weights file.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// The version of the networks that this build makes. Version 1 lacks the ray scores, which are zero once it is loaded.
pub const MANIFEST_VERSION: u16 = 2;

/// The training window of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DataRange {
    pub segments: u64,
    pub games: u64,
    pub rows: u64,
    /// The rows of all segments that the training was given. A cluster gives it only the window.
    pub rows_available: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The version of the stored files, at most [`MANIFEST_VERSION`].
    pub version: u16,
    /// The hash of the weights file, which is the model's id.
    pub weights: BlobHash,
    /// The configuration it plays, such as `hex8_2p`.
    pub configuration: ConfigurationName,
    pub shape: NetShape,
    /// The sizes that follow from shape, board, encoder and codec.
    pub dims: NetDims,
    pub codec: u16,
    pub encoder: u16,
    /// The model that training started from, or `None` if it started from random weights.
    pub parent: Option<BlobHash>,
    /// The window it was trained on.
    pub data: DataRange,
    /// The number of training rows used since random initialisation, counting repeats.
    pub rows: u64,
    /// The number of optimiser steps since random initialisation.
    pub steps: u64,
    /// The seed of the last training run, or of the fresh weights.
    pub seed: Seed,
    /// Metrics of the last training run by name, such as `validation_policy`.
    pub metrics: BTreeMap<String, f64>,
    /// The recipe of its last training, if that job carried one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipe: Option<Recipe>,
    /// The source revision of the program that wrote the model.
    pub revision: String,
}

#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("cannot {act} {}: {reason}", path.display())]
    Io {
        /// `read` or `write`.
        act: &'static str,
        path: PathBuf,
        reason: std::io::Error,
    },
    #[error("{what} has {found} bytes, more than the {limit} allowed")]
    TooLarge {
        /// The kind of file, such as "the manifest".
        what: &'static str,
        found: u64,
        limit: usize,
    },
    #[error("the manifest cannot be read: {0}")]
    Manifest(#[from] JsonTextError),
    #[error("manifest version {found} cannot be read: this build reads 1 and 2")]
    Version { found: u16 },
    #[error("the weights are {found}, the manifest is for {expected}")]
    Hash { expected: BlobHash, found: BlobHash },
    /// A weights file on disk does not match the hash in its manifest.
    #[error("{} is damaged or incomplete: its hash is {found}, and {expected} in its manifest", path.display())]
    Damaged {
        path: PathBuf,
        expected: BlobHash,
        found: BlobHash,
    },
    #[error("not a safetensors file: {0}")]
    Format(String),
    #[error("tensor `{0}` is missing")]
    MissingTensor(String),
    #[error("tensor `{0}` is unknown to this architecture")]
    UnknownTensor(String),
    #[error("tensor `{name}` is {found}, expected {expected}")]
    Shape {
        name: String,
        found: String,
        expected: String,
    },
    #[error("tensor `{0}` has a number that is not finite")]
    NotFinite(String),
    #[error("tensor `{name}` has {what}")]
    Impossible { name: String, what: &'static str },
    /// The manifest was made for another configuration, codec or encoder.
    #[error("the network is for {found}, this is {expected}")]
    Mismatch { found: String, expected: String },
}

#[derive(Debug, Clone, PartialEq)]
pub struct Checkpoint {
    pub manifest: Manifest,
    pub weights: Weights,
}

impl Checkpoint {
    /// Replaces the id in `manifest` by that of `weights`.
    pub(crate) fn with_new_id(manifest: Manifest, weights: Weights) -> Self {
        let mut checkpoint = Self { manifest, weights };
        checkpoint.manifest.weights = BlobHash::of(&checkpoint.weights_bytes());
        checkpoint
    }

    pub fn from_bytes(manifest: &[u8], weights: &[u8]) -> Result<Self, CheckpointError> {
        Self::with_weights(parse_manifest(manifest)?, weights)
    }

    fn with_weights(manifest: Manifest, weights: &[u8]) -> Result<Self, CheckpointError> {
        check_hash(manifest.weights, BlobHash::of(weights))?;
        check_dims(&manifest.dims)?;
        let weights = weights_from_bytes(weights, Layout::new(manifest.dims), manifest.version)?;
        Ok(Self { manifest, weights })
    }

    pub fn read(manifest: &Path, weights: &Path) -> Result<Self, CheckpointError> {
        let manifest = parse_manifest(&read_manifest_bytes(manifest)?)?;
        check_dims(&manifest.dims)?;
        let expected = 4 * Layout::new(manifest.dims).len() + HEADER_BYTES_MAX;
        let bytes = read_bounded(weights, "the weights", expected.min(WEIGHTS_BYTES_MAX))?;
        let read = Self::with_weights(manifest, &bytes);
        read.map_err(|error| match error {
            CheckpointError::Hash { expected, found } => CheckpointError::Damaged {
                path: weights.to_owned(),
                expected,
                found,
            },
            other => other,
        })
    }

    /// Serialises the manifest. Equal manifests give identical bytes.
    pub fn manifest_bytes(&self) -> Vec<u8> {
        #[expect(
            clippy::expect_used,
            reason = "a manifest has only finite numbers and text keys"
        )]
        let mut bytes = serde_json::to_vec_pretty(&self.manifest).expect("a manifest is JSON");
        bytes.push(b'\n');
        bytes
    }

    /// Serialises the weights as safetensors, in the version of the manifest. The hash of the result is the model's id.
    pub fn weights_bytes(&self) -> Vec<u8> {
        let bytes = le_bytes(&self.weights.values);
        let views = self.stored_tensors().iter().map(|tensor| {
            let part = &bytes[4 * tensor.range.start..4 * tensor.range.end];
            (tensor.name.clone(), view(tensor.shape.clone(), part))
        });
        serialize(views)
    }

    /// Counts the parameters in the weights file.
    pub fn parameters(&self) -> usize {
        let tensors = self.stored_tensors().iter();
        tensors.map(|tensor| tensor.range.len()).sum()
    }

    /// Returns the tensors of the weights file. That of version 1 lacks the ray scores.
    pub fn stored_tensors(&self) -> &[TensorSpec] {
        self.weights.layout.tensors_of(self.manifest.version)
    }

    /// Writes the weights and then the manifest, each atomically (temporary file, fsync, rename).
    pub fn write(&self, manifest: &Path, weights: &Path) -> Result<(), CheckpointError> {
        write_atomically(weights, &self.weights_bytes())?;
        write_atomically(manifest, &self.manifest_bytes())
    }
}

/// Reads a manifest's file as UTF-8, without parsing it.
pub fn read_manifest_bytes(path: &Path) -> Result<Vec<u8>, CheckpointError> {
    let stored = read_bounded(path, "the manifest", MANIFEST_BYTES_MAX)?;
    let mut text = Vec::new();
    decode_file(path, Cursor::new(stored))
        .take(MANIFEST_BYTES_MAX as u64 + 1)
        .read_to_end(&mut text)
        .map_err(cannot("read", path))?;
    bounded("the manifest", text.len() as u64, MANIFEST_BYTES_MAX)?;
    Ok(text)
}

fn parse_manifest(bytes: &[u8]) -> Result<Manifest, CheckpointError> {
    bounded("the manifest", bytes.len() as u64, MANIFEST_BYTES_MAX)?;
    // Editors on Windows put a byte order mark in front.
    let text = json::text_of(bytes)?;
    let manifest: Manifest = json::parse(text.trim_start_matches('\u{feff}'))?;
    match manifest.version {
        1..=MANIFEST_VERSION => Ok(manifest),
        found => Err(CheckpointError::Version { found }),
    }
}

pub(crate) fn check_hash(expected: BlobHash, found: BlobHash) -> Result<(), CheckpointError> {
    if found == expected {
        return Ok(());
    }
    Err(CheckpointError::Hash { expected, found })
}

fn check_dims(dims: &NetDims) -> Result<(), CheckpointError> {
    let sane = (1..=1024).contains(&dims.channels)
        && dims.blocks <= 128
        && dims.planes <= 1024
        && dims.globals <= 1024
        && dims.action_planes <= 1024
        && dims.specials <= 64;
    if sane {
        return Ok(());
    }
    Err(CheckpointError::Mismatch {
        found: format!("{dims:?}"),
        expected: "a network of at most 1024 channels and 128 blocks".to_owned(),
    })
}

/// Reads a weights file of this `version`. The tensors that such files lack are zero.
pub fn weights_from_bytes(
    bytes: &[u8],
    layout: Layout,
    version: u16,
) -> Result<Weights, CheckpointError> {
    let (file, stored) = (parse(bytes)?, layout.tensors_of(version));
    refuse_unknown(&file, stored.iter().map(|tensor| tensor.name.as_str()))?;
    // A manifest may claim gigabytes, so allocate no more than the file can fill.
    let mut values = Vec::with_capacity(layout.len().min(bytes.len() / 4));
    for tensor in stored {
        let read = read_tensor(&file, &tensor.name, &tensor.shape)?;
        check_magnitude(&tensor.name, &read)?;
        values.extend(read);
    }
    values.resize(layout.len(), 0.0);
    Ok(Weights { layout, values })
}

/// Rejects values far larger than training produces, such as after a bit flip in the exponent. They are finite, but the
/// network's outputs would overflow.
pub(crate) fn check_magnitude(name: &str, values: &[f32]) -> Result<(), CheckpointError> {
    const MAGNITUDE_MAX: f32 = 1e3;
    if values.iter().all(|value| value.abs() <= MAGNITUDE_MAX) {
        return Ok(());
    }
    Err(CheckpointError::Impossible {
        name: name.to_owned(),
        what: "a number beyond 1000, which no training makes",
    })
}

pub(crate) fn parse(bytes: &[u8]) -> Result<SafeTensors<'_>, CheckpointError> {
    bounded("the weights", bytes.len() as u64, WEIGHTS_BYTES_MAX)?;
    SafeTensors::deserialize(bytes).map_err(|error| CheckpointError::Format(error.to_string()))
}

pub(crate) fn refuse_unknown<'a>(
    file: &SafeTensors<'_>,
    known: impl Iterator<Item = &'a str>,
) -> Result<(), CheckpointError> {
    let known: std::collections::BTreeSet<&str> = known.collect();
    let mut names = file.names();
    names.sort_unstable();
    match names.into_iter().find(|name| !known.contains(name)) {
        Some(name) => Err(CheckpointError::UnknownTensor(name.to_owned())),
        None => Ok(()),
    }
}

pub(crate) fn read_tensor(
    file: &SafeTensors<'_>,
    name: &str,
    shape: &[usize],
) -> Result<Vec<f32>, CheckpointError> {
    let tensor = expect_tensor(file, name, Dtype::F32, shape)?;
    let numbers = tensor.data().as_chunks().0.iter().copied();
    let values: Vec<f32> = numbers.map(f32::from_le_bytes).collect();
    if values.iter().all(|value| value.is_finite()) {
        Ok(values)
    } else {
        Err(CheckpointError::NotFinite(name.to_owned()))
    }
}

pub(crate) fn raw<const N: usize>(
    file: &SafeTensors<'_>,
    name: &str,
) -> Result<[u8; N], CheckpointError> {
    let tensor = expect_tensor(file, name, Dtype::U8, &[N])?;
    Ok(std::array::from_fn(|at| tensor.data()[at]))
}

fn expect_tensor<'a>(
    file: &SafeTensors<'a>,
    name: &str,
    dtype: Dtype,
    shape: &[usize],
) -> Result<TensorView<'a>, CheckpointError> {
    let missing = |_| CheckpointError::MissingTensor(name.to_owned());
    let tensor = file.tensor(name).map_err(missing)?;
    if tensor.dtype() == dtype && tensor.shape() == shape {
        return Ok(tensor);
    }
    Err(CheckpointError::Shape {
        name: name.to_owned(),
        found: format!("{:?} {:?}", tensor.dtype(), tensor.shape()),
        expected: format!("{dtype:?} {shape:?}"),
    })
}

pub(crate) fn view(shape: Vec<usize>, bytes: &[u8]) -> TensorView<'_> {
    #[expect(clippy::expect_used, reason = "the layout cut the bytes to the shape")]
    TensorView::new(Dtype::F32, shape, bytes).expect("four bytes per element")
}

pub(crate) fn u8_view(bytes: &[u8]) -> TensorView<'_> {
    #[expect(clippy::expect_used, reason = "one byte per element")]
    TensorView::new(Dtype::U8, vec![bytes.len()], bytes).expect("one byte per element")
}

pub(crate) fn serialize<'a>(views: impl IntoIterator<Item = (String, TensorView<'a>)>) -> Vec<u8> {
    #[expect(
        clippy::expect_used,
        reason = "serialising to memory fails only for invalid views"
    )]
    safetensors::serialize(views, None).expect("views are valid")
}

pub(crate) fn le_bytes(values: &[f32]) -> Vec<u8> {
    values.iter().flat_map(|one| one.to_le_bytes()).collect()
}

pub(crate) fn bounded(what: &'static str, found: u64, limit: usize) -> Result<(), CheckpointError> {
    if found <= limit as u64 {
        return Ok(());
    }
    Err(CheckpointError::TooLarge { what, found, limit })
}

fn read_bounded(path: &Path, what: &'static str, limit: usize) -> Result<Vec<u8>, CheckpointError> {
    let io = &cannot("read", path);
    let file = File::open(path).map_err(io)?;
    let length = file.metadata().map_err(io)?.len();
    bounded(what, length, limit)?;
    // A pipe or a device has no length.
    let mut bytes = Vec::with_capacity(length as usize);
    let mut start = file.take(limit as u64 + 1);
    start.read_to_end(&mut bytes).map_err(io)?;
    bounded(what, bytes.len() as u64, limit)?;
    Ok(bytes)
}

/// Writes a file under a temporary name, syncs and renames it.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), CheckpointError> {
    replace_file(path, bytes, 0o666).map_err(cannot("write", path))
}

fn cannot(act: &'static str, path: &Path) -> impl Fn(std::io::Error) -> CheckpointError {
    move |reason| {
        let path = path.to_owned();
        CheckpointError::Io { act, path, reason }
    }
}
