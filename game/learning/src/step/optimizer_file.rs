//! The optimiser's state as a safetensors file.

use riftmesh_base::BlobHash;
use safetensors::tensor::{SafeTensors, TensorView};

use super::bases;
use super::optimizer::OptimizerState;
use crate::net::checkpoint::{
    CheckpointError, WEIGHTS_BYTES_MAX, bounded, check_hash, check_magnitude, le_bytes, parse, raw,
    read_tensor, refuse_unknown, serialize, u8_view, view,
};
use crate::net::weights::{Layout, TensorSpec};

const OPTIMIZER_TENSORS: [&str; 3] = ["live", "first_moment", "second_moment"];
const BASES: &str = "bases";

/// Serialises the optimiser state of `model`: its flat `f32` tensors and the step count.
pub fn optimizer_to_bytes(state: &OptimizerState, model: BlobHash) -> Vec<u8> {
    let (tensors, steps) = (optimizer_tensors(state), state.steps.to_le_bytes());
    let extra = [
        ("model".to_owned(), u8_view(&model.0)),
        ("steps".to_owned(), u8_view(&steps)),
    ];
    serialize(flat_views(&tensors).chain(extra))
}

/// Returns the names and bytes of the state's tensors. A state in the standard basis has no tensor `bases`.
pub(crate) fn optimizer_tensors(state: &OptimizerState) -> Vec<(&'static str, Vec<u8>)> {
    let parts = [&state.live, &state.first_moment, &state.second_moment];
    let bases = (!state.bases.is_empty()).then_some((BASES, &state.bases));
    let all = OPTIMIZER_TENSORS.into_iter().zip(parts).chain(bases);
    all.map(|(name, part)| (name, le_bytes(part))).collect()
}

pub(crate) fn flat_views<'a>(
    tensors: &'a [(&str, Vec<u8>)],
) -> impl Iterator<Item = (String, TensorView<'a>)> {
    (tensors.iter()).map(|(name, part)| ((*name).to_owned(), view(vec![part.len() / 4], part)))
}

pub fn optimizer_from_bytes(
    bytes: &[u8],
    layout: &Layout,
    model: BlobHash,
) -> Result<OptimizerState, CheckpointError> {
    bounded("the optimiser state", bytes.len() as u64, WEIGHTS_BYTES_MAX)?;
    let file = parse(bytes)?;
    check_hash(model, BlobHash(raw(&file, "model")?))?;
    let steps = u64::from_le_bytes(raw(&file, "steps")?);
    read_optimizer(&file, &["model", "steps"], layout, steps)
}

/// Reads the result of [`optimizer_tensors`] from a file that has nothing else but `others`.
pub(crate) fn read_optimizer(
    file: &SafeTensors<'_>,
    others: &[&str],
    layout: &Layout,
    steps: u64,
) -> Result<OptimizerState, CheckpointError> {
    let own = OPTIMIZER_TENSORS.into_iter().chain([BASES]);
    refuse_unknown(file, own.chain(others.iter().copied()))?;
    let tensor = |name| read_parameters(file, name, layout);
    let state = OptimizerState {
        live: tensor("live")?,
        first_moment: tensor("first_moment")?,
        second_moment: tensor("second_moment")?,
        bases: match file.tensor(BASES) {
            Ok(_) => read_padded(file, BASES, layout, bases::standard)?,
            Err(_) => Vec::new(),
        },
        steps,
    };
    check_state(&state)?;
    Ok(state)
}

/// Reads a tensor with one number for each parameter.
pub(crate) fn read_parameters(
    file: &SafeTensors<'_>,
    name: &str,
    layout: &Layout,
) -> Result<Vec<f32>, CheckpointError> {
    let zeros = |tensors: &[TensorSpec]| vec![0.0; tensors.iter().map(|it| it.range.len()).sum()];
    read_padded(file, name, layout, zeros)
}

/// Reads a flat tensor that is as long as its `initial` value. A file for a network of version 1 ends before the ray
/// scores, which then keep that value.
fn read_padded(
    file: &SafeTensors<'_>,
    name: &str,
    layout: &Layout,
    initial: impl Fn(&[TensorSpec]) -> Vec<f32>,
) -> Result<Vec<f32>, CheckpointError> {
    let mut values = initial(layout.tensors());
    read_tensor(file, name, &[values.len()]).or_else(|error| {
        let length = initial(layout.tensors_of(1)).len();
        let stored = read_tensor(file, name, &[length]).map_err(|_| error)?;
        values[..length].copy_from_slice(&stored);
        Ok(values)
    })
}

/// Rejects a state that would break the next step: huge weights, a negative second moment (its square root is taken),
/// or a step count that could overflow.
fn check_state(state: &OptimizerState) -> Result<(), CheckpointError> {
    /// More than any run takes.
    const STEPS_MAX: u64 = 1 << 48;
    let impossible = |name: &str, what| {
        let name = name.to_owned();
        Err(CheckpointError::Impossible { name, what })
    };
    check_magnitude("live", &state.live)?;
    check_magnitude(BASES, &state.bases)?;
    if state.second_moment.iter().any(|moment| *moment < 0.0) {
        return impossible("second_moment", "a negative mean of squares");
    }
    if state.steps > STEPS_MAX {
        return impossible("steps", "an implausibly large step count");
    }
    Ok(())
}
