//! A network and positions to measure with.

use rand::{Rng, RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::Seed;
use riftmesh_rules::{Configuration, RuleOptions};

use crate::decision::Decision;
use crate::encode::codec::Codec;
use crate::encode::frame::Frame;
use crate::encode::{Encoder, GLOBALS, PackedSquare};
use crate::net::compatibility::dims_of;
use crate::net::weights::{NetShape, Weights};
use crate::step::rows::{ABSENT, TrainingRow};

/// Returns an untrained network with random biases and ray scores. Fresh ones are zero, which would hide a device that
/// drops them.
pub fn weights(configuration: Configuration, shape: NetShape) -> Weights {
    let mut weights = Weights::fresh(dims_of(shape, configuration), Seed(1));
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("biases", 0).0);
    for tensor in weights.layout.tensors() {
        if tensor.name.ends_with(".bias") || tensor.name.contains("rays.") {
            weights.values[tensor.range.clone()].fill_with(|| rng.random_range(-0.25..0.25));
        }
    }
    weights
}

/// Samples rows from random games, with random targets. Equal targets would hide a device that confuses them.
pub fn rows(configuration: Configuration, count: usize) -> Vec<TrainingRow> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("measure", 0).0);
    let mut targets = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("targets", 0).0);
    let start = Decision::start(configuration, RuleOptions::default());
    let mut decision = start.clone();
    let mut rows = Vec::with_capacity(count);
    while rows.len() < count {
        if decision.choices().is_empty() {
            decision = start.clone();
        }
        // Take only some positions of each game, so that the rows cover many games.
        if rng.random_ratio(1, 8) {
            rows.push(row(&decision, &mut targets));
        }
        let choice = decision.choices()[rng.random_range(0..decision.choices().len())];
        decision.choose(choice, &mut |_| {});
    }
    rows
}

fn row(decision: &Decision, rng: &mut impl Rng) -> TrainingRow {
    let configuration = decision.position().configuration();
    let (players, board) = (configuration.players(), configuration.board());
    let encoder = Encoder::of(board);
    let mut squares = vec![PackedSquare::default(); encoder.area()];
    let mut globals = vec![0.0; GLOBALS];
    encoder.encode_into(decision, &mut squares, &mut globals);
    let mut legal = Vec::new();
    Codec::of(board).encode_all(decision, &mut legal);
    let weights: Vec<f32> = legal.iter().map(|_| rng.random_range(0.01..1.0)).collect();
    let total: f32 = weights.iter().sum();
    let shares = weights.iter().map(|weight| weight / total);
    let winner = rng.random_range(0..players);
    let rank = |slot: usize| match slot < players {
        true => ((slot + players - winner) % players) as u8,
        false => ABSENT,
    };
    let owner = |mask: f32| match mask > 0.0 {
        true => rng.random_range(0..=players as u8),
        false => ABSENT,
    };
    TrainingRow {
        squares,
        globals,
        policy: legal.into_iter().zip(shares).collect(),
        value: std::array::from_fn(|slot| f32::from(slot == winner)),
        owner: Frame::of(board).mask().into_iter().map(owner).collect(),
        rank: std::array::from_fn(rank),
        scores: rng.random(),
        players,
    }
}
