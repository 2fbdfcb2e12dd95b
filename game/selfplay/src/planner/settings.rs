//! The parameters of the learning loop, and their presets.

use riftmesh_base::{ConfigurationName, EngineMix, Millis, NetShape, Recipe, Seed};
use riftmesh_learning::train::window::WindowSettings;
use riftmesh_rules::{Board, Configuration};
use riftmesh_search::TemperatureSchedule;
use riftmesh_statemachine::job::JobKind;
use serde::{Deserialize, Serialize};

use super::effort::EffortRules;
use crate::promotion::baseline::BaselineRequirement;
use riftmesh_api::payload::{InitialPlayer, Payload, TrainParameters};

/// Games on a large board take so much longer that a job has only one in this many.
const LARGE_BOARD_GAME_COST: u32 = 16;

#[derive(Debug, Clone, PartialEq)]
pub struct LoopSettings {
    pub configuration: ConfigurationName,
    pub seed: Seed,
    /// The network architecture. A new shape starts its own lineage, from a smaller champion if it can.
    pub shape: NetShape,
    pub recipe: Recipe,
    /// True if jobs carry the recipe. Without it, they mean what they meant to 47a9616.
    pub sends_recipe: bool,
    /// True if the share of material falls as the run matures.
    pub outgrows_material: bool,
    /// True if the loop may raise the values that nobody has set.
    pub grows: bool,
    /// True if budget and batch begin small, and so double as the run matures.
    pub starts_small: bool,
    pub effort: EffortRules,
    pub selfplay_device: DevicePolicy,
    pub train_device: DevicePolicy,
    pub match_device: DevicePolicy,
    /// True if the champion of two players, or of the small board, is entered as a candidate.
    pub transfer: bool,
    pub engines: EngineMix,
    /// The temperature in self-play. `None` uses the default schedule.
    pub temperature: Option<TemperatureSchedule>,
    /// True if two-player self-play offers the swap after the first turn.
    pub pie_rule: bool,
    /// The peak learning rate. `None` uses the shape's default.
    pub rate: Option<f32>,
    /// The self-play player until there is a champion.
    pub beginner: InitialPlayer,
    /// Games of one self-play job. `None` sizes jobs by their measured speed.
    pub games_per_job: Option<u32>,
    /// The time that a job should take. `None` chooses it by the size of the cluster.
    pub job_time: Option<Millis>,
    /// Games of a self-play job on a CPU, until its speed is known.
    pub first_games: u32,
    /// Games of a self-play job on a GPU until its speed is known, and the fewest at the usual budget.
    pub first_games_gpu: u32,
    /// The fewest games of such a job at a raised budget. The jobs of one GPU then just fill its batches.
    pub fewest_games_gpu: u32,
    /// Simulations per decision in self-play.
    pub selfplay_simulations: u32,
    /// True if self-play searches deeper while the trainer cannot keep up with it.
    pub raises_budget: bool,
    /// Simulations per decision in the matches that decide promotion.
    pub match_simulations: u32,
    /// The most games of an evaluation job, and the fewest that settle a baseline. Must be even.
    pub games_per_match: u32,
    /// Rows in the ledger before the first training.
    pub rows_first: u64,
    /// New rows before each further training.
    pub rows_step: u64,
    /// New rows between two evaluated candidates. Networks in between are used without a verdict.
    pub rows_judged: u64,
    /// True if `rows_judged` is raised where verdicts are expensive.
    pub spaces_verdicts: bool,
    /// The percentage of decisions that get the full budget and become rows. The rows of a game have similar values, so
    /// the value head learns more from many games with few rows each.
    pub full_percent: u32,
    /// Rows trained on per hundred new rows.
    pub reuse_percent: u64,
    /// The maximum optimiser steps per training job while the window is small, which keeps rounds short.
    pub steps_max: u64,
    pub batch: u32,
    /// The window never shrinks below this many rows.
    pub window_floor: u64,
    /// The size of all listed games beyond which those before the window are retired.
    pub keep_games_mib: u64,
    /// The size of all weights beyond which old networks are retired.
    pub keep_networks_mib: u64,
    /// Games that each new champion plays against random without search.
    pub bare_games: u32,
    /// Minimum win rates, which become binding for candidates once the champion clears them.
    pub baselines: Vec<BaselineRequirement>,
}

/// The choice of workers for one kind of job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DevicePolicy {
    /// Self-play runs on both kinds of device, sized for each. Other jobs get a GPU if there is one.
    Auto,
    /// Any free slot.
    Any,
    /// Only a GPU.
    Cuda,
}

/// Names of presets for `--preset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// The tiny network: learns hex8 and square8 on two CPU cores. A count of material plays the first games.
    Tiny,
    /// As tiny, but from nothing: it counts no material, and the untrained network plays the first games.
    Scratch,
    /// As tiny, but the 96x6 network with 64 simulations, in rounds of thousands of games. Only GPUs train it.
    Gpu,
    /// As scratch, but in very short rounds with very few simulations: for trying things and for tests.
    Smoke,
}

impl LoopSettings {
    /// Returns the parameters of `preset`, adjusted to the board.
    pub fn preset(preset: Preset, configuration: ConfigurationName, seed: Seed) -> Self {
        let known = Configuration::try_from(&configuration).ok();
        let mut settings = Self::for_any_board(preset, configuration, seed);
        let board = known.map(Configuration::board);
        if matches!(board, Some(Board::Square19 | Board::Hexagonal)) && preset != Preset::Smoke {
            settings.outgrows_material = settings.beginner == InitialPlayer::Heuristic;
            for games in [
                &mut settings.first_games,
                &mut settings.first_games_gpu,
                &mut settings.fewest_games_gpu,
            ] {
                *games = games.div_ceil(LARGE_BOARD_GAME_COST);
            }
        }
        settings
    }

    pub fn selfplay(&self, games: u32, simulations: u32) -> Payload {
        let has_two_players =
            Configuration::try_from(&self.configuration).is_ok_and(|known| known.players() == 2);
        Payload::Selfplay {
            beginner: self.beginner,
            seed: self.seed,
            games,
            simulations,
            full_percent: self.full_percent,
            shape: self.shape,
            engine: self.engines,
            temperature: self.temperature,
            progress_percent: 0,
            pie_rule: self.pie_rule && has_two_players,
            recipe: self.sends_recipe.then_some(self.recipe),
        }
    }

    /// Returns a training without a parent or segments, when the run has this many `rows`.
    pub fn training(&self, steps: u64, rows: u64) -> TrainParameters {
        TrainParameters {
            seed: self.seed,
            shape: self.shape,
            parent: None,
            segments: Vec::new(),
            list: None,
            rate: self.rate,
            steps,
            batch: self.batch,
            rows,
            recipe: self.sends_recipe.then_some(self.recipe),
        }
    }

    /// Returns the newest rows that the loop needs, of `rows` in all: the window, or those that a training waits for.
    pub fn rows_needed(&self, rows: u64) -> u64 {
        self.window(rows).max(self.rows_first).max(self.rows_step)
    }

    pub fn device(&self, kind: JobKind) -> DevicePolicy {
        match kind {
            JobKind::Selfplay => self.selfplay_device,
            JobKind::Train => self.train_device,
            JobKind::Evaluate => self.match_device,
        }
    }

    pub(super) fn for_any_board(
        preset: Preset,
        configuration: ConfigurationName,
        seed: Seed,
    ) -> Self {
        // No games are played for an unknown configuration, so it needs no baselines.
        let known = configuration.as_str().parse().ok();
        let baselines =
            known.map(|known: Configuration| BaselineRequirement::defaults(known.players()));
        let tiny = Self {
            configuration,
            seed,
            shape: NetShape::Tiny,
            recipe: Recipe::default(),
            sends_recipe: true,
            outgrows_material: false,
            grows: preset != Preset::Smoke,
            starts_small: preset != Preset::Gpu,
            effort: EffortRules::default(),
            selfplay_device: DevicePolicy::Auto,
            train_device: DevicePolicy::Auto,
            match_device: DevicePolicy::Auto,
            transfer: matches!(preset, Preset::Tiny | Preset::Gpu),
            keep_games_mib: 32 << 10,
            keep_networks_mib: 4 << 10,
            engines: EngineMix::default(),
            temperature: None,
            pie_rule: false,
            rate: None,
            beginner: InitialPlayer::Heuristic,
            games_per_job: None,
            job_time: None,
            first_games: 32,
            first_games_gpu: 1_024,
            fewest_games_gpu: 512,
            selfplay_simulations: 32,
            raises_budget: true,
            match_simulations: 16,
            games_per_match: 40,
            rows_first: 8_000,
            rows_step: 4_000,
            rows_judged: 24_000,
            spaces_verdicts: true,
            full_percent: 15,
            reuse_percent: 300,
            steps_max: 3_000,
            batch: 64,
            window_floor: 10_000,
            bare_games: 40,
            baselines: baselines.unwrap_or_default(),
        };
        let short = |baseline: &BaselineRequirement| BaselineRequirement {
            games_max: 10,
            ..baseline.clone()
        };
        match preset {
            Preset::Tiny => tiny,
            Preset::Scratch => Self {
                beginner: InitialPlayer::Untrained,
                ..tiny
            },
            // One job has enough games to keep a GPU busy.
            Preset::Gpu => Self {
                shape: NetShape::Parity,
                train_device: DevicePolicy::Cuda,
                first_games: 2,
                first_games_gpu: 2_048,
                selfplay_simulations: 64,
                match_simulations: 64,
                games_per_match: 120,
                rows_first: 140_000,
                rows_step: 140_000,
                rows_judged: 560_000,
                steps_max: 1_000,
                batch: 1_024,
                window_floor: 250_000,
                bare_games: 120,
                ..tiny
            },
            Preset::Smoke => Self {
                beginner: InitialPlayer::Untrained,
                games_per_job: Some(2),
                selfplay_simulations: 4,
                raises_budget: false,
                match_simulations: 2,
                games_per_match: 10,
                rows_first: 60,
                rows_step: 100,
                rows_judged: 100,
                spaces_verdicts: false,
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
        self.window_rule().rows(rows)
    }

    pub(crate) fn window_rule(&self) -> WindowSettings {
        WindowSettings {
            floor_rows: self.window_floor,
            ..WindowSettings::default()
        }
    }
}
