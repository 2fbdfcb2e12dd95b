//! Tests transferring networks to another board or number of players.

use std::assert_matches;

use riftmesh_base::Seed;
use riftmesh_learning::decision::Decision;
use riftmesh_learning::net::compatibility::check_compatible;
use riftmesh_learning::net::transfer::{TransferError, transfer};
use riftmesh_learning::train::untrained;
use riftmesh_learning::{Backend, Checkpoint, CpuPrecision, NetEvaluator, NetShape};
use riftmesh_rules::{Board, Configuration, RuleOptions};
use riftmesh_search::{Evaluation, Evaluator, Leaf};

use crate::common::{configuration, hex8, job, segment, train, training};

/// Returns a two-player network with a distinct value bias for each slot.
fn parent() -> Checkpoint {
    let mut parent = untrained(hex8(), NetShape::Tiny, Seed(6), "test");
    let spec = parent.weights.layout.get("value.out.bias").unwrap().clone();
    parent.weights.values[spec.range].copy_from_slice(&[0.5, -0.5, 7.0, -7.0]);
    parent.manifest.weights = riftmesh_base::BlobHash::of(&parent.weights_bytes());
    parent
}

/// Evaluates the first decisions of a game.
fn evaluations(checkpoint: &Checkpoint, configuration: Configuration) -> Vec<Evaluation> {
    check_compatible(checkpoint, configuration).unwrap();
    let (weights, exact) = (&checkpoint.weights, CpuPrecision::F32);
    let mut evaluator = NetEvaluator::with_precision(weights, configuration, Backend::Cpu, exact);
    let mut game = Decision::start(configuration, RuleOptions::default());
    let mut all = Vec::new();
    for turn in 0..12 {
        let actions = game.choices().to_vec();
        all.extend(evaluator.evaluate(&[Leaf {
            game: &game,
            actions: &actions,
        }]));
        game.choose(actions[37 * turn % actions.len()], &mut |_| {});
    }
    all
}

/// The places are spelled out as the encoder's documentation has them, to check the constants of the transfer.
#[test]
fn weights_that_the_parent_never_used_have_no_effect() {
    let mut other = parent();
    let weights = &mut other.weights;
    let range = |name: &str| weights.layout.get(name).unwrap().range.clone();
    for channel in weights.values[range("stem.conv.weight")].chunks_mut(36 * 9) {
        for third_slot in [3, 7, 11, 26, 30] {
            channel[9 * third_slot..][..18].fill(3.0);
        }
    }
    for (layer, width) in [
        ("stem.globals", 32),
        ("value.hidden", 64),
        ("policy.special", 6),
    ] {
        let first = range(&format!("{layer}.weight")).end - 66 * width;
        for global in [11, 12, 13, 14, 16, 17, 52, 53, 57, 58, 61, 62]
            .into_iter()
            .chain(34..50)
        {
            weights.values[first + global * width..][..width].fill(3.0);
        }
    }
    for (board, players) in [
        (Board::Hex8, 2),
        (Board::Hex8, 3),
        (Board::Hexagonal, 2),
        (Board::Hexagonal, 4),
    ] {
        let to = configuration(board, players);
        let [first, second] = [&parent(), &other].map(|parent| {
            let all = evaluations(&transfer(parent, to, "test").unwrap(), to).into_iter();
            all.flat_map(|one| one.logits.into_iter().chain([one.values[0]]))
        });
        assert!(first.zip(second).all(|(a, b)| (a - b).abs() < 1e-3), "{to}");
    }
}

#[test]
fn a_transferred_network_rates_all_opponents_alike_and_trains() {
    let three = configuration(Board::Hex8, 3);
    let child = transfer(&parent(), three, "test").unwrap();
    let values = evaluations(&child, three)[0].values;
    assert!(values[0] > values[1]);
    assert_eq!(values[1], values[2]);

    let folder = tempfile::tempdir().unwrap();
    let games = segment(&job(three, 1, 2, 51), folder.path(), "s");
    let mut job = training(vec![games], 7, 16, 2);
    (job.configuration, job.parent) = (three, Some(child.clone()));
    let outcome = train(&job).unwrap();
    assert_eq!(
        outcome.checkpoint.manifest.parent,
        Some(child.manifest.weights)
    );
}

#[test]
fn a_network_returns_from_the_large_board_without_the_taps_that_it_lacks() {
    let large = transfer(&parent(), configuration(Board::Hexagonal, 2), "test").unwrap();
    let back = transfer(&large, hex8(), "test").unwrap();
    let mut expected = parent();
    let weights = &mut expected.weights;
    for tensor in weights.layout.tensors() {
        if tensor.shape.ends_with(&[3, 3]) {
            for kernel in weights.values[tensor.range.clone()].chunks_mut(9) {
                (kernel[0], kernel[8]) = (0.0, 0.0);
            }
        }
    }
    assert!(evaluations(&expected, hex8()) != evaluations(&parent(), hex8()));
    assert_eq!(evaluations(&back, hex8()), evaluations(&expected, hex8()));
}

#[test]
fn hexagons_do_not_become_squares() {
    let error = transfer(&parent(), configuration(Board::Square8, 2), "test").unwrap_err();
    assert_matches!(error, TransferError::OtherBoard { .. });
    assert_eq!(
        error.to_string(),
        "a network for hex8_2p cannot play square8_2p: both boards must be square, or both hexagonal"
    );
}
