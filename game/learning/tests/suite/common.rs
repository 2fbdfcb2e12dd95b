//! Small games and networks that several tests share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use riftmesh_base::{JobId, Recipe, Seed};
use riftmesh_learning::games::record::GameRecord;
use riftmesh_learning::games::replay::outline;
use riftmesh_learning::games::segment::SegmentWriter;
use riftmesh_learning::net::compatibility::dims_of;
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::selfplay::{SelfPlayJob, SelfPlaySettings, play};
use riftmesh_learning::train::resume::TrainResumeState;
use riftmesh_learning::train::window::WindowGame;
use riftmesh_learning::train::{
    TrainControl, TrainError, TrainJob, TrainObserver, TrainOutcome, TrainProgress, TrainSettings,
    train_resumable,
};
use riftmesh_learning::{Backend, NetEvaluator, NetShape, Weights};
use riftmesh_rules::{Board, Configuration, RuleOptions};
use riftmesh_search::SearchSettings;

pub fn configuration(board: Board, players: usize) -> Configuration {
    Configuration::new(board, players).unwrap()
}

pub fn hex8() -> Configuration {
    configuration(Board::Hex8, 2)
}

/// The untrained tiny network.
pub fn evaluator(configuration: Configuration, seed: u64) -> NetEvaluator {
    let weights = Weights::fresh(dims_of(NetShape::Tiny, configuration), Seed(seed));
    NetEvaluator::new(&weights, configuration, Backend::Cpu)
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
    games_of(job, || evaluator(job.configuration, 1))
}

pub fn games_of<E: CountingEvaluator>(
    job: &SelfPlayJob,
    evaluator: impl Fn() -> E + Sync,
) -> Vec<GameRecord> {
    let mut games = Vec::new();
    let mut finished = |game| {
        games.push(game);
        Ok(())
    };
    play(
        job,
        Vec::new(),
        1,
        evaluator,
        &mut finished,
        &mut |_| {},
        &AtomicBool::new(false),
    )
    .unwrap();
    games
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
