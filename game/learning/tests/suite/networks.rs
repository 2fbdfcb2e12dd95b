//! Compares the native CPU network with burn and with the reference network, on random weights and inputs.

use std::iter::zip;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{PLANE_FIELDS, PackedSquare};
use riftmesh_learning::net::infer::{Inference, NetEvaluation, PositionInput};
use riftmesh_learning::reference::ReferenceNet;
use riftmesh_learning::{CpuNet, CpuPrecision, Weights};
use riftmesh_rules::Board;

use crate::common::{configuration, noisy_weights};

struct RandomInput {
    squares: Vec<PackedSquare>,
    globals: Vec<f32>,
    actions: Vec<u32>,
    players: usize,
}

impl RandomInput {
    fn new(weights: &Weights, board: Board, seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (frame, size) = (Frame::of(board), Codec::of(board).size());
        let mut squares = vec![PackedSquare::default(); frame.area()];
        for square in frame.squares() {
            for (plane, field) in PLANE_FIELDS.iter().enumerate() {
                let count = rng.random_range(0..=field.mask.min(6));
                squares[usize::from(*square)].set(plane, count);
            }
        }
        let actions = (0..60)
            .map(|_| rng.random_range(0..size as u32))
            .chain(size as u32 - 6..size as u32)
            .collect();
        Self {
            squares,
            globals: Vec::from_iter(
                (0..weights.layout.dims.globals).map(|_| rng.random_range(0.0..1.0)),
            ),
            actions,
            players: rng.random_range(2..=4),
        }
    }

    fn input(&self) -> PositionInput<'_> {
        PositionInput {
            squares: &self.squares,
            globals: &self.globals,
            actions: &self.actions,
            players: self.players,
        }
    }
}

fn tiny(board: Board) -> Weights {
    noisy_weights(configuration(board, 2), 32, 3, 5)
}

fn inputs(weights: &Weights, board: Board, count: u64) -> Vec<RandomInput> {
    let input = |seed| RandomInput::new(weights, board, seed);
    (0..count).map(input).collect()
}

fn difference(a: NetEvaluation<'_>, b: NetEvaluation<'_>) -> f32 {
    assert_eq!(a.logits.len(), b.logits.len());
    let pairs = zip(a.logits, b.logits).chain(zip(&a.values, &b.values));
    let distances = pairs.map(|(a, b)| (a - b).abs() / (1.0 + a.abs()));
    distances.fold(0.0, f32::max)
}

/// Covers square and hexagonal frames, with and without the diagonal taps, and each depth.
#[test]
fn cpu_network_agrees_with_the_reference_and_burn() {
    for (board, blocks) in Board::ALL.into_iter().zip([3, 1, 3, 2]) {
        let weights = noisy_weights(configuration(board, 2), 32, blocks, 5);
        let inputs = inputs(&weights, board, 11);
        let batch: Vec<_> = inputs.iter().map(RandomInput::input).collect();
        let ours = CpuNet::new(&weights, Frame::of(board)).infer(&batch);
        #[cfg(feature = "burn-cpu")]
        with_burn::assert_agreement(&weights, board, &batch, &ours);
        for ours in ours.iter() {
            assert!((ours.values.iter().sum::<f32>() - 1.0).abs() < 1e-5);
        }
        let defined = ReferenceNet::new(&weights, Frame::of(board)).infer(&batch[..3]);
        for (ours, defined) in ours.iter().zip(defined.iter()) {
            let apart = difference(ours, defined);
            assert!(apart < 1e-4, "{board}: {ours:?} {defined:?}");
        }
        for (input, ours) in inputs.iter().zip(ours.iter()) {
            let absent = &ours.values[input.players..];
            assert!(absent.iter().all(|value| *value == 0.0));
        }
    }
}

#[test]
fn owners_agree_with_the_reference() {
    for (seed, board) in (0..).zip(Board::ALL) {
        let weights = tiny(board);
        let input = RandomInput::new(&weights, board, seed);
        let ours = CpuNet::new(&weights, Frame::of(board)).owners(input.input());
        let defined = ReferenceNet::new(&weights, Frame::of(board)).owners(input.input());
        let (ours, defined) = (ours.concat(), defined.concat());
        assert_eq!(ours.len(), board.cells() * input.players);
        for (ours, defined) in ours.iter().zip(defined) {
            assert!((ours - defined).abs() < 1e-4, "{board}: {ours} {defined}");
        }
    }
}

/// Reproducible self-play requires that a position's evaluation is independent of the rest of the batch.
#[test]
fn a_position_evaluates_to_the_same_bits_in_every_batch() {
    let weights = tiny(Board::Hex8);
    let inputs = inputs(&weights, Board::Hex8, 20);
    let batch: Vec<_> = inputs.iter().map(RandomInput::input).collect();
    for precision in [CpuPrecision::F32, CpuPrecision::Int8] {
        let mut net = CpuNet::with_precision(&weights, Frame::of(Board::Hex8), precision);
        let together = net.infer(&batch);
        for (index, input) in batch.iter().enumerate().rev() {
            assert_eq!(net.infer(&[*input]).at(0), together.at(index));
        }
    }
}

/// Covers several groups of channels, and widths that are padded. The lower limit shows that 8 bits were used.
#[test]
fn both_precisions_agree_with_the_reference_at_any_width() {
    for (board, channels) in [
        (Board::Hex8, 96),
        (Board::Square8, 45),
        (Board::Square19, 13),
        (Board::Hexagonal, 32),
    ] {
        let weights = noisy_weights(configuration(board, 2), channels, 3, 9);
        let frame = Frame::of(board);
        let input = RandomInput::new(&weights, board, 3);
        let defined = ReferenceNet::new(&weights, frame).infer(&[input.input()]);
        for (precision, expected) in [
            (CpuPrecision::F32, 0.0..1e-4),
            (CpuPrecision::Int8, 1e-4..0.05),
        ] {
            let ours = CpuNet::with_precision(&weights, frame, precision).infer(&[input.input()]);
            let apart = difference(ours.at(0), defined.at(0));
            assert!(expected.contains(&apart), "{board} {precision:?}: {apart}");
        }
    }
}

#[cfg(feature = "burn-cpu")]
mod with_burn {
    use riftmesh_base::Seed;
    use riftmesh_learning::NetShape;
    use riftmesh_learning::device::GpuNet;
    use riftmesh_learning::device::burn::{BurnNet, Device};
    use riftmesh_learning::device::choice::Precision;
    use riftmesh_learning::net::batch::NetEvaluations;
    use riftmesh_learning::net::compatibility::dims_of;

    use super::*;

    /// Evaluates `batch` on burn's CPU device, with some padding.
    fn with_burn(
        weights: &Weights,
        board: Board,
        precision: Precision,
        batch: &[PositionInput<'_>],
    ) -> NetEvaluations {
        let mut net = BurnNet::new(weights, Frame::of(board), &Device::flex(), precision).unwrap();
        net.compute(batch, batch.len() + 1).unwrap().evaluations
    }

    /// Covers a channel count that is not a multiple of the SIMD width.
    #[test]
    fn odd_widths_agree_with_burn() {
        let board = Board::Square8;
        let mut dims = dims_of(NetShape::Tiny, configuration(board, 2));
        dims.channels = 13;
        let weights = Weights::fresh(dims, Seed(9));
        let input = RandomInput::new(&weights, board, 3);
        let ours = CpuNet::new(&weights, Frame::of(board)).infer(&[input.input()]);
        assert_agreement(&weights, board, &[input.input()], &ours);
    }

    /// On burn's CPU device, `bf16` agrees with `f32` to two digits. The non-zero difference shows that 16 bits were
    /// used.
    #[test]
    fn bf16_outputs_are_close_to_f32() {
        for board in [Board::Hex8, Board::Square19] {
            let weights = tiny(board);
            let inputs = inputs(&weights, board, 5);
            let batch: Vec<_> = inputs.iter().map(RandomInput::input).collect();
            let infer = |precision| with_burn(&weights, board, precision, &batch);
            let (full, half) = (infer(Precision::F32), infer(Precision::Bf16));
            let apart = zip(full.iter(), half.iter()).map(|(full, half)| difference(full, half));
            let worst = apart.fold(0.0, f32::max);
            assert!(worst > 1e-5 && worst < 0.01, "{board}: {worst}");
        }
    }

    pub fn assert_agreement(
        weights: &Weights,
        board: Board,
        batch: &[PositionInput<'_>],
        ours: &NetEvaluations,
    ) {
        let theirs = with_burn(weights, board, Precision::F32, batch);
        for (ours, theirs) in ours.iter().zip(theirs.iter()) {
            let apart = difference(ours, theirs);
            assert!(apart < 1e-4, "{board}: {ours:?} {theirs:?}");
        }
    }
}
