//! The parameters of the learning loop, and their presets.

use riftmesh_base::{ConfigurationName, NetShape, Seed};
use riftmesh_learning::window::WindowSettings;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::job::DeviceNeed;
use serde::{Deserialize, Serialize};

use crate::leader::promotion::baseline::BaselineRequirement;
use riftmesh_api::payload::InitialPlayer;

/// The parameters of one configuration's learning loop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoopSettings {
    /// The board and number of players.
    pub configuration: ConfigurationName,
    /// The run's seed.
    pub seed: Seed,
    /// The network architecture. A new shape starts its own lineage from random weights and the existing games.
    pub shape: NetShape,
    /// The device that the loop's jobs require.
    pub device: DeviceNeed,
    /// The self-play player until there is a champion.
    pub beginner: InitialPlayer,
    /// Games of one self-play job.
    pub games_per_job: u32,
    /// Simulations per decision in self-play.
    pub selfplay_simulations: u32,
    /// Simulations per decision in the matches that decide promotion.
    pub match_simulations: u32,
    /// Games per evaluation job. Must be even.
    pub games_per_match: u32,
    /// Rows in the ledger before the first training.
    pub rows_first: u64,
    /// New rows before each further training.
    pub rows_step: u64,
    /// New rows between two evaluated candidates. Networks in between are used without a verdict.
    pub rows_judged: u64,
    /// The percentage of decisions that get the full budget and become rows; the others get a quarter of the budget.
    /// All rows of a game share one outcome, so the value head learns more from many games with few rows each.
    pub full_percent: u32,
    /// Rows trained on per hundred new rows. On hex8 the held-out value loss rises once a game has been sampled about
    /// 50 times (`cargo run --example fit`).
    pub reuse_percent: u64,
    /// The maximum optimiser steps per training job, which keeps rounds short even after many new rows.
    pub steps_max: u64,
    /// Rows in one optimiser step.
    pub batch: u32,
    /// The window never shrinks below this many rows.
    pub window_floor: u64,
    /// Games that each new champion plays against random without search.
    pub bare_games: u32,
    /// Minimum win rates, which become binding for candidates once the champion clears them.
    #[serde(rename = "floors")]
    pub baselines: Vec<BaselineRequirement>,
}

/// Names of presets for `--preset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// The tiny network: learns hex8 and square8 on two CPU cores. Search over a heuristic plays the first games.
    Tiny,
    /// As tiny, but from nothing: the untrained network plays the first games.
    Scratch,
    /// The 96x6 network with 64 simulations, in rounds of thousands of games, from nothing. Its jobs are only given to
    /// workers with a CUDA device.
    Gpu,
    /// The tiny network in very short rounds with very few simulations: for trying things and for tests.
    Smoke,
}

impl LoopSettings {
    /// Returns the parameters of `preset`.
    pub fn preset(preset: Preset, configuration: ConfigurationName, seed: Seed) -> Self {
        // No games are played for an unknown configuration, so it needs no baselines.
        let known = configuration.as_str().parse().ok();
        let baselines =
            known.map(|known: Configuration| BaselineRequirement::defaults(known.players()));
        let tiny = Self {
            configuration,
            seed,
            shape: NetShape::Tiny,
            device: DeviceNeed::Any,
            beginner: InitialPlayer::Heuristic,
            games_per_job: 32,
            selfplay_simulations: 16,
            match_simulations: 16,
            games_per_match: 40,
            rows_first: 14_000,
            rows_step: 12_000,
            rows_judged: 48_000,
            full_percent: 25,
            reuse_percent: 300,
            steps_max: 3_000,
            batch: 64,
            window_floor: 20_000,
            bare_games: 40,
            baselines: baselines.unwrap_or_default(),
        };
        let short = |baseline: &BaselineRequirement| BaselineRequirement {
            games_max: 10,
            ..*baseline
        };
        match preset {
            Preset::Tiny => tiny,
            Preset::Scratch => Self {
                beginner: InitialPlayer::Untrained,
                ..tiny
            },
            // One job has enough games to keep a GPU busy, at about 70 rows each on hex8. The untrained network plays
            // first, because heuristic search would run on a single CPU thread.
            Preset::Gpu => Self {
                shape: NetShape::Parity,
                device: DeviceNeed::Cuda,
                beginner: InitialPlayer::Untrained,
                games_per_job: 2_048,
                selfplay_simulations: 64,
                match_simulations: 64,
                games_per_match: 120,
                rows_first: 140_000,
                rows_step: 140_000,
                rows_judged: 560_000,
                reuse_percent: 200,
                steps_max: 1_000,
                batch: 1_024,
                window_floor: 250_000,
                bare_games: 120,
                ..tiny
            },
            Preset::Smoke => Self {
                beginner: InitialPlayer::Untrained,
                games_per_job: 2,
                selfplay_simulations: 4,
                match_simulations: 2,
                games_per_match: 10,
                rows_first: 60,
                rows_step: 100,
                rows_judged: 100,
                full_percent: 100,
                reuse_percent: 200,
                steps_max: 20,
                batch: 32,
                window_floor: 500,
                bare_games: 4,
                // Only the first, which is random play.
                baselines: tiny.baselines.iter().take(1).map(short).collect(),
                ..tiny
            },
        }
    }

    /// Returns the size of the training window for a ledger of `rows` rows. Floating point is safe here, because only
    /// the leader computes it and the job lists the resulting segments.
    pub fn window(&self, rows: u64) -> u64 {
        let window = WindowSettings {
            floor_rows: self.window_floor,
            ..WindowSettings::default()
        };
        window.rows(rows)
    }
}
