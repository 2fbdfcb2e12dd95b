//! Checkpoints round-trip, and invalid files are rejected.

use std::assert_matches;
use std::path::Path;

use riftmesh_base::BlobHash;
use riftmesh_learning::NetShape;
use riftmesh_learning::net::checkpoint::{Checkpoint, CheckpointError, weights_from_bytes};
use riftmesh_learning::net::compatibility::{check_compatible, dims_of};
use riftmesh_learning::net::weights::Layout;
use riftmesh_learning::step::optimizer::{OptimizerSettings, OptimizerState};
use riftmesh_learning::step::optimizer_file::{optimizer_from_bytes, optimizer_to_bytes};
use riftmesh_rules::Board;
use safetensors::tensor::{Dtype, SafeTensors, TensorView};

use crate::common::{configuration, hex8, model};

#[test]
fn write_then_read_round_trips() {
    let folder = tempfile::tempdir().unwrap();
    let [manifest, weights] = ["m.json", "w.safetensors"].map(|name| folder.path().join(name));
    model().write(&manifest, &weights).unwrap();
    let read = Checkpoint::read(&manifest, &weights).unwrap();
    assert_eq!(read, model());
    assert_eq!(read.weights_bytes(), model().weights_bytes());
    assert!(check_compatible(&read, hex8()).is_ok());
    let other = check_compatible(&read, configuration(Board::Square8, 2)).unwrap_err();
    let expected = "the network is for hex8_2p, this is square8_2p";
    assert_eq!(other.to_string(), expected);
}

/// Returns a weights file in which the tensor `name` has this shape and these numbers, or is missing.
fn altered(name: &str, tensor: Option<(&[usize], &[f32])>) -> Vec<u8> {
    let bytes = model().weights_bytes();
    let mut tensors = SafeTensors::deserialize(&bytes).unwrap().tensors();
    tensors.retain(|tensor| tensor.0 != name);
    let numbers = tensor.iter().flat_map(|(_, numbers)| *numbers);
    let data: Vec<u8> = numbers.flat_map(|number| number.to_le_bytes()).collect();
    if let Some((shape, _)) = tensor {
        let view = TensorView::new(Dtype::F32, shape.to_vec(), &data).unwrap();
        tensors.push((name.to_owned(), view));
    }
    safetensors::serialize(tensors, None).unwrap()
}

#[test]
fn invalid_tensor_errors_name_the_tensor() {
    const BIAS: &str = "value.out.bias";
    let load = |bytes: Vec<u8>| weights_from_bytes(&bytes, model().weights.layout, 2);
    assert!(load(altered("extra", None)).is_ok());
    let refused = |name: &str, tensor: Option<(&[usize], &[f32])>, why: &str| {
        let error = load(altered(name, tensor)).unwrap_err();
        assert_eq!(error.to_string(), format!("tensor `{name}` {why}"));
    };
    refused(BIAS, None, "is missing");
    let unknown = "is unknown to this architecture";
    refused("extra", Some((&[1], &[0.0])), unknown);
    let reshaped = "is F32 [2, 2], expected F32 [4]";
    refused(BIAS, Some((&[2, 2], &[0.0; 4])), reshaped);
    let infinite = "has a number that is not finite";
    refused(BIAS, Some((&[4], &[f32::NAN, 0.0, 0.0, 0.0])), infinite);
    let noise = load(vec![7; 40]).unwrap_err();
    assert!(noise.to_string().starts_with("not a safetensors file"));
}

#[test]
fn wrong_hash_or_version_is_rejected() {
    let mut checkpoint = model();
    let weights = checkpoint.weights_bytes();
    let manifest = checkpoint.manifest_bytes();
    let mut other = weights.clone();
    *other.last_mut().unwrap() ^= 1;
    let error = Checkpoint::from_bytes(&manifest, &other).unwrap_err();
    assert_matches!(error, CheckpointError::Hash { .. }, "{error}");
    checkpoint.manifest.version = 99;
    let error = Checkpoint::from_bytes(&checkpoint.manifest_bytes(), &weights).unwrap_err();
    assert_matches!(error, CheckpointError::Version { found: 99 }, "{error}");
}

#[test]
fn optimiser_state_round_trips_only_for_its_model() {
    let checkpoint = model();
    let mut state = OptimizerState::fresh(&checkpoint.weights);
    let (gradient, settings) = (&checkpoint.weights.values, OptimizerSettings::default());
    let layout = &checkpoint.weights.layout;
    state.step(&settings, layout, gradient, &mut gradient.clone());
    assert!(!state.bases.is_empty());
    let bytes = optimizer_to_bytes(&state, checkpoint.manifest.weights);
    let larger = Layout::new(dims_of(NetShape::Small, hex8()));
    let read = optimizer_from_bytes(&bytes, layout, checkpoint.manifest.weights);
    assert_eq!(read.unwrap(), state);
    assert!(optimizer_from_bytes(&bytes, &larger, checkpoint.manifest.weights).is_err());
    let other = optimizer_from_bytes(&bytes, layout, BlobHash([1; 32]));
    assert_matches!(other, Err(CheckpointError::Hash { .. }));
}

/// Old builds find no unknown field in a new manifest, so they refuse it by its version.
#[test]
fn golden_bytes_of_version_2() {
    let mut model = model();
    model.weights.values.fill(0.5);
    model.manifest.weights = BlobHash::of(&model.weights_bytes());
    assert_eq!(model.manifest.version, 2);
    assert_eq!(BlobHash::of(&model.manifest_bytes()).short(), "6871c2ef");
    let mut mislabelled = model.clone();
    mislabelled.manifest.version = 1;
    let error = Checkpoint::from_bytes(&mislabelled.manifest_bytes(), &model.weights_bytes());
    assert_matches!(error, Err(CheckpointError::UnknownTensor(_)));
}

#[test]
fn a_network_of_version_1_gains_zero_ray_scores_and_keeps_its_bytes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tools/bench/frozen/hex8_2p-5");
    let model = Checkpoint::read(&folder.join("manifest"), &folder.join("weights")).unwrap();
    assert_eq!(model.manifest.version, 1);
    check_compatible(&model, hex8()).unwrap();
    assert_eq!(model.weights.values[model.parameters()..], [0.0; 132]);
    assert_eq!(BlobHash::of(&model.weights_bytes()), model.manifest.weights);
}
