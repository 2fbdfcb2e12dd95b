//! Positions to measure with.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::Seed;
use riftmesh_rules::{Configuration, RuleOptions};

use crate::encode::{Encoder, GLOBALS, PackedSquare};
use crate::games::decision::Decision;
use crate::net::codec::Codec;
use crate::net::frame::Frame;
use crate::net::weights::SEATS;
use crate::train::rows::{ABSENT, TrainingRow};

/// Samples rows from random games, with dummy targets.
pub fn rows(configuration: Configuration, count: usize) -> Vec<TrainingRow> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(Seed(1).derive("measure", 0).0);
    let start = Decision::start(configuration, RuleOptions::default());
    let mut decision = start.clone();
    let mut rows = Vec::with_capacity(count);
    while rows.len() < count {
        if decision.choices().is_empty() {
            decision = start.clone();
        }
        // Take only some positions of each game, so that the rows cover many games.
        if rng.random_ratio(1, 8) {
            rows.push(row(&decision));
        }
        let choice = decision.choices()[rng.random_range(0..decision.choices().len())];
        decision.choose(choice, &mut |_| {});
    }
    rows
}

fn row(decision: &Decision) -> TrainingRow {
    let configuration = decision.position().configuration();
    let (players, board) = (configuration.players(), configuration.board());
    let encoder = Encoder::of(board);
    let mut squares = vec![PackedSquare::default(); encoder.area()];
    let mut globals = vec![0.0; GLOBALS];
    encoder.encode_into(decision, &mut squares, &mut globals);
    let mut legal = Vec::new();
    Codec::of(board).encode_all(decision, &mut legal);
    let share = 1.0 / legal.len() as f32;
    let owner = |mask: f32| if mask > 0.0 { 0 } else { ABSENT };
    let rank = |slot: usize| if slot < players { slot as u8 } else { ABSENT };
    TrainingRow {
        squares,
        globals,
        policy: legal.into_iter().map(|action| (action, share)).collect(),
        value: [1.0, 0.0, 0.0, 0.0],
        owner: Frame::of(board).mask().into_iter().map(owner).collect(),
        rank: std::array::from_fn::<_, SEATS, _>(rank),
        scores: [[0.5; 2]; SEATS],
        players,
    }
}
