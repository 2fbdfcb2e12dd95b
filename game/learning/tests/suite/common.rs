//! Small games and networks that several tests share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::{JobId, Recipe, Seed};
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::replay::outline;
use riftmesh_learning::games::segment::SegmentWriter;
use riftmesh_learning::net::compatibility::dims_of;
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::selfplay::{SelfPlayJob, SelfPlayProgress, SelfPlaySettings, play};
use riftmesh_learning::train::resume::TrainResumeState;
use riftmesh_learning::train::window::WindowGame;
use riftmesh_learning::train::{
    TrainControl, TrainError, TrainJob, TrainObserver, TrainOutcome, TrainProgress, TrainSettings,
    train_resumable, untrained,
};
use riftmesh_learning::{Backend, Checkpoint, NetEvaluator, NetShape, Weights};
use riftmesh_rules::{Board, Configuration, RuleOptions};
use riftmesh_search::SearchSettings;

pub fn configuration(board: Board, players: usize) -> Configuration {
    Configuration::new(board, players).unwrap()
}

pub fn hex8() -> Configuration {
    configuration(Board::Hex8, 2)
}

pub fn model() -> Checkpoint {
    untrained(hex8(), NetShape::Tiny, Seed(4), "test")
}

pub fn tiny_weights(configuration: Configuration, seed: u64) -> Weights {
    Weights::fresh(dims_of(NetShape::Tiny, configuration), Seed(seed))
}

/// Returns weights with added noise, so that biases and near-zero layers also affect the result.
pub fn noisy_weights(of: Configuration, channels: usize, blocks: usize, seed: u64) -> Weights {
    let mut dims = dims_of(NetShape::Tiny, of);
    (dims.channels, dims.blocks) = (channels, blocks);
    let mut weights = Weights::fresh(dims, Seed(seed));
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(6);
    for value in &mut weights.values {
        *value += rng.random_range(-0.03..0.03);
    }
    weights
}

/// The untrained tiny network.
pub fn evaluator(configuration: Configuration) -> NetEvaluator {
    NetEvaluator::new(&tiny_weights(configuration, 1), configuration, Backend::Cpu)
}

pub fn job(configuration: Configuration, games: u64, simulations: u32, seed: u64) -> SelfPlayJob {
    SelfPlayJob {
        configuration,
        job: JobId(seed),
        seed: Seed(seed),
        model: None,
        settings: SelfPlaySettings {
            games,
            concurrent: 4,
            play: SearchSettings::gumbel(simulations).into(),
            // Every decision is a row, unless a test asks for an opening.
            recipe: Recipe {
                opening: 0,
                ..Recipe::default()
            },
            ..SelfPlaySettings::default()
        },
    }
}

/// Games of the untrained network.
pub fn games(job: &SelfPlayJob) -> Vec<GameRecord> {
    games_of(job, || evaluator(job.configuration))
}

pub fn games_of<E: CountingEvaluator>(
    job: &SelfPlayJob,
    evaluator: impl Fn() -> E + Sync,
) -> Vec<GameRecord> {
    resumed_games(job, Vec::new(), 1, evaluator, u64::MAX).0
}

/// Plays on from the `earlier` games, and stops after `most`. Also returns the last progress.
pub fn resumed_games<E: CountingEvaluator>(
    job: &SelfPlayJob,
    earlier: Vec<GameRecord>,
    threads: usize,
    evaluator: impl Fn() -> E + Sync,
    most: u64,
) -> (Vec<GameRecord>, SelfPlayProgress) {
    let (mut games, mut last) = (Vec::new(), SelfPlayProgress::default());
    let stop = AtomicBool::new(false);
    let finished = &mut |game| {
        games.push(game);
        Ok(())
    };
    let progress = &mut |done: SelfPlayProgress| {
        last = done;
        stop.store(done.games >= most, Ordering::Relaxed);
    };
    let done = play(job, earlier, threads, evaluator, finished, progress, &stop).unwrap();
    assert_eq!((done, done.games), (last, games.len() as u64));
    (games, done)
}

/// Validates `games` of `job` for training.
pub fn window(job: &SelfPlayJob, games: Vec<GameRecord>) -> Arc<[WindowGame]> {
    let options = RuleOptions {
        swap: job.settings.swap,
    };
    let validated = |game| {
        let outline = outline(job.configuration, options, &game).unwrap();
        WindowGame::new(&job.header(), game, outline)
    };
    games.into_iter().map(validated).collect()
}

/// A finished segment with the games of `job`.
pub fn segment(job: &SelfPlayJob, folder: &Path, name: &str) -> PathBuf {
    let path = folder.join(name);
    let mut writer = SegmentWriter::create(&path, &job.header()).unwrap();
    for game in games(job) {
        writer.push(&game).unwrap();
    }
    writer.finish().unwrap();
    path
}

/// A tiny network from random weights, which holds no games out for validation.
pub fn training(segments: Vec<PathBuf>, seed: u64, batch: usize, steps_max: u64) -> TrainJob {
    TrainJob {
        configuration: hex8(),
        shape: NetShape::Tiny,
        segments,
        parent: None,
        optimizer: None,
        seed: Seed(seed),
        settings: TrainSettings {
            batch,
            steps_max,
            validation_share: 0.0,
            ..TrainSettings::default()
        },
        revision: "test".to_owned(),
    }
}

struct Callbacks<'a> {
    progress: &'a mut dyn FnMut(TrainProgress),
    stop: &'a AtomicBool,
}

impl TrainObserver for Callbacks<'_> {
    fn progress(&mut self, progress: TrainProgress) {
        (self.progress)(progress);
    }

    fn control(&mut self) -> TrainControl {
        if self.stop.load(Ordering::Relaxed) {
            TrainControl::Stop
        } else {
            TrainControl::Continue
        }
    }

    fn save(&mut self, _pause: TrainResumeState) {}
}

/// Trains on the CPU from the start, until `stop` is set at the latest.
pub fn train_until(
    job: &TrainJob,
    progress: &mut dyn FnMut(TrainProgress),
    stop: &AtomicBool,
) -> Result<TrainOutcome, TrainError> {
    train_resumable(job, None, Backend::Cpu, &mut Callbacks { progress, stop })
}

pub fn train(job: &TrainJob) -> Result<TrainOutcome, TrainError> {
    train_until(job, &mut |_| {}, &AtomicBool::new(false))
}
