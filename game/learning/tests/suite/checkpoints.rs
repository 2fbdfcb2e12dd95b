//! Checkpoints round-trip, and invalid files are rejected.

use std::assert_matches;
use std::path::Path;

use riftmesh_base::{BlobHash, Seed};
use riftmesh_learning::NetShape;
use riftmesh_learning::net::checkpoint::{Checkpoint, CheckpointError, weights_from_bytes};
use riftmesh_learning::net::compatibility::{check_compatible, dims_of};
use riftmesh_learning::net::weights::Layout;
use riftmesh_learning::step::optimizer::{OptimizerSettings, OptimizerState};
use riftmesh_learning::step::optimizer_file::{optimizer_from_bytes, optimizer_to_bytes};
use riftmesh_learning::train::untrained;
use riftmesh_rules::Board;
use safetensors::tensor::{Dtype, SafeTensors, TensorView};

use crate::common::{configuration, hex8};

fn checkpoint() -> Checkpoint {
    untrained(hex8(), NetShape::Tiny, Seed(4), "test")
}

#[test]
fn write_then_read_round_trips() {
    let folder = tempfile::tempdir().unwrap();
    let (manifest, weights) = (
        folder.path().join("m.json"),
        folder.path().join("w.safetensors"),
    );
    checkpoint().write(&manifest, &weights).unwrap();
    let read = Checkpoint::read(&manifest, &weights).unwrap();
    assert_eq!(read, checkpoint());
    assert_eq!(read.weights_bytes(), checkpoint().weights_bytes());
    assert!(check_compatible(&read, hex8()).is_ok());
    let other = check_compatible(&read, configuration(Board::Square8, 2)).unwrap_err();
    let expected = "the network is for hex8_2p, this is square8_2p";
    assert_eq!(other.to_string(), expected);
}

/// Returns a weights file with `change` applied to its tensors.
fn altered(change: impl Fn(&mut Vec<(String, Vec<usize>, Vec<u8>)>)) -> Vec<u8> {
    let bytes = checkpoint().weights_bytes();
    let file = SafeTensors::deserialize(&bytes).unwrap();
    let mut tensors: Vec<_> = file
        .tensors()
        .into_iter()
        .map(|(name, view)| (name, view.shape().to_vec(), view.data().to_vec()))
        .collect();
    tensors.sort();
    change(&mut tensors);
    let views = tensors.iter().map(|(name, shape, data)| {
        (
            name.clone(),
            TensorView::new(Dtype::F32, shape.clone(), data).unwrap(),
        )
    });
    safetensors::serialize(views, None).unwrap()
}

#[test]
fn invalid_tensor_errors_name_the_tensor() {
    let layout = checkpoint().weights.layout;
    let load = |bytes: Vec<u8>| {
        weights_from_bytes(&bytes, layout.clone(), 2)
            .unwrap_err()
            .to_string()
    };
    assert!(weights_from_bytes(&altered(|_| {}), layout.clone(), 2).is_ok());
    let missing = altered(|tensors| tensors.retain(|tensor| tensor.0 != "value.out.bias"));
    assert_eq!(load(missing), "tensor `value.out.bias` is missing");
    let unknown = altered(|tensors| tensors.push(("extra".into(), vec![1], vec![0; 4])));
    assert_eq!(
        load(unknown),
        "tensor `extra` is unknown to this architecture"
    );
    let reshaped = altered(|tensors| {
        let tensor = tensors
            .iter_mut()
            .find(|tensor| tensor.0 == "value.out.bias")
            .unwrap();
        tensor.1 = vec![2, 2];
    });
    assert_eq!(
        load(reshaped),
        "tensor `value.out.bias` is F32 [2, 2], expected F32 [4]"
    );
    let infinite = altered(|tensors| {
        let tensor = tensors
            .iter_mut()
            .find(|tensor| tensor.0 == "value.out.bias")
            .unwrap();
        tensor.2[..4].copy_from_slice(&f32::NAN.to_le_bytes());
    });
    assert_eq!(
        load(infinite),
        "tensor `value.out.bias` has a number that is not finite"
    );
    assert!(load(vec![7; 40]).starts_with("not a safetensors file"));
}

#[test]
fn wrong_hash_or_version_is_rejected() {
    let mut checkpoint = checkpoint();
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
    let checkpoint = checkpoint();
    let mut state = OptimizerState::fresh(&checkpoint.weights);
    let (gradient, settings) = (&checkpoint.weights.values, OptimizerSettings::default());
    state.step(
        &settings,
        &checkpoint.weights.layout,
        gradient,
        &mut gradient.clone(),
    );
    assert!(!state.bases.is_empty());
    let bytes = optimizer_to_bytes(&state, checkpoint.manifest.weights);
    let layout = &checkpoint.weights.layout;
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
    let mut model = checkpoint();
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
