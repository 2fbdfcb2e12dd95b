//! Runs self-play and training as jobs do, for a given time.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use riftmesh_base::{JobId, Seed};
use riftmesh_search::SearchSettings;

use super::NetBenchmark;
use crate::device::choice::Backend;
use crate::device::load::{EvaluatorStats, LoadMeter};
use crate::device::load_network;
use crate::device::networks::BatchSizes;
use crate::device::{DeviceFault, catch_fault};
use crate::games::record::GameRecord;
use crate::games::segment::{SegmentError, SegmentSummary, SegmentWriter};
use crate::net::cpu::CpuPrecision;
use crate::players::evaluator::NetEvaluator;
use crate::players::heuristic_evaluator::HeuristicEvaluator;
use crate::selfplay::{SelfPlayJob, SelfPlayProgress, SelfPlaySettings, play};
use crate::step::optimizer::OptimizerSettings;
use crate::train::resume::TrainResumeState;
use crate::train::{
    TrainControl, TrainError, TrainJob, TrainObserver, TrainProgress, TrainSettings,
    train_resumable,
};

const TRAINING_GAMES_MIN: usize = 16;
/// The most games. They fill a block of rows on every board.
const TRAINING_GAMES_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SelfPlayRate {
    pub threads: usize,
    pub concurrent: usize,
    /// Decisions per second.
    pub decisions: f64,
    /// Games per second, estimated from the mean length of finished games. `None` if no game finished.
    pub games: Option<f64>,
    /// The processor time of the whole process, divided by the time that passed.
    pub cores_used: f64,
    pub evaluator: EvaluatorStats,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TrainingRate {
    /// Rows trained on per second.
    pub rows: f64,
    /// The fraction of the time for which the steps waited for their rows.
    pub waiting: f64,
}

impl NetBenchmark {
    /// Lets the network play against itself. `processor_time` returns the processor time of this process.
    pub fn self_play(
        &self,
        simulations: u32,
        time: Duration,
        processor_time: impl Fn() -> Duration,
    ) -> Result<SelfPlayRate, DeviceFault> {
        // More games than any device can finish, so the time limit ends the run.
        let mut job = self.selfplay_job(1 << 20, simulations);
        let threads = job.spread(self.backend, 0);
        if let Backend::Gpu(gpu) = self.backend {
            let mut net = load_network(&self.weights, self.frame, self.backend, CpuPrecision::Int8);
            for size in BatchSizes::on(gpu, self.frame).all() {
                catch_fault(|| net.infer(&self.inputs(size)))?;
            }
        }
        let (stop, meter) = (AtomicBool::new(false), LoadMeter::start(self.backend));
        let (mut ended, mut lengths, mut decisions) = (0_u64, 0_u64, 0);
        let (begin, used) = (Instant::now(), processor_time());
        let net =
            || NetEvaluator::new(&self.weights, self.configuration, self.backend).metered(&meter);
        let count = &mut |game: GameRecord| {
            (ended, lengths) = (ended + 1, lengths + game.decisions.len() as u64);
            Ok(())
        };
        let report = &mut |progress: SelfPlayProgress| {
            decisions = progress.decisions;
            stop.store(begin.elapsed() >= time, Ordering::Relaxed);
        };
        let played = catch_fault(|| play(&job, Vec::new(), threads, net, count, report, &stop))?;
        debug_assert!(played.is_ok(), "the games are only counted");
        let seconds = begin.elapsed().as_secs_f64();
        let decisions = decisions as f64 / seconds;
        Ok(SelfPlayRate {
            threads,
            concurrent: threads * job.settings.concurrent,
            decisions,
            games: (ended > 0).then(|| decisions * ended as f64 / lengths as f64),
            cores_used: (processor_time() - used).as_secs_f64() / seconds,
            evaluator: meter.figures(),
        })
    }

    /// Trains in batches of `batch` on a few games, which it writes into the folder `scratch`.
    pub fn training(
        &self,
        batch: usize,
        time: Duration,
        scratch: &Path,
    ) -> Result<TrainingRate, TrainError> {
        let segment = scratch.join("games.segment");
        self.write_games(&segment, batch)
            .map_err(TrainError::Segment)?;
        let job = TrainJob {
            configuration: self.configuration,
            shape: self.shape,
            segments: vec![segment],
            parent: None,
            optimizer: None,
            seed: Seed(1),
            settings: TrainSettings {
                batch,
                steps_max: u32::MAX.into(),
                optimizer: OptimizerSettings::of(self.shape),
                validation_share: 0.2,
                patience: u32::MAX,
                ..TrainSettings::default()
            },
            revision: String::new(),
        };
        let run = |time| {
            let mut timer = Timer {
                time,
                begin: None,
                passed: Duration::ZERO,
            };
            let outcome = train_resumable(&job, None, self.backend, &mut timer)?;
            let seconds = timer.passed.as_secs_f64();
            Ok(TrainingRate {
                rows: outcome.steps as f64 * batch as f64 / seconds,
                waiting: outcome.waited_for_rows.as_secs_f64() / seconds,
            })
        };
        if self.backend != Backend::Cpu {
            run(Duration::ZERO)?;
        }
        run(time)
    }

    /// Writes the rows of several batches. At most one pass is drawn ahead, so with fewer rows every step would wait.
    fn write_games(&self, path: &Path, batch: usize) -> Result<SegmentSummary, SegmentError> {
        // A game has about one row for six cells.
        let games = 4 * batch / (self.configuration.board().cells() / 6);
        let games = games.clamp(TRAINING_GAMES_MIN, TRAINING_GAMES_MAX);
        let job = self.selfplay_job(games as u64, 2);
        let mut writer = SegmentWriter::create(path, &job.header())?;
        let (stop, heuristic) = (AtomicBool::new(false), HeuristicEvaluator::default);
        let write = &mut |game| writer.push(&game);
        play(&job, Vec::new(), 1, heuristic, write, &mut |_| {}, &stop)?;
        writer.finish()
    }

    fn selfplay_job(&self, games: u64, simulations: u32) -> SelfPlayJob {
        SelfPlayJob {
            configuration: self.configuration,
            job: JobId(1),
            seed: Seed(1),
            model: None,
            settings: SelfPlaySettings {
                games,
                // As in `riftmesh selfplay`.
                full_share: 0.25,
                play: SearchSettings::gumbel(simulations).into(),
                ..SelfPlaySettings::default()
            },
        }
    }
}

/// Stops a training run `time` after its first step began, and after that step at the earliest.
struct Timer {
    time: Duration,
    begin: Option<Instant>,
    /// The time up to the newest step, which leaves out the making of the checkpoint.
    passed: Duration,
}

impl TrainObserver for Timer {
    fn progress(&mut self, _progress: TrainProgress) {}

    fn control(&mut self) -> TrainControl {
        let has_begun = self.begin.is_some();
        self.passed = self.begin.get_or_insert_with(Instant::now).elapsed();
        if has_begun && self.passed >= self.time {
            TrainControl::Stop
        } else {
            TrainControl::Continue
        }
    }

    fn save(&mut self, _pause: TrainResumeState) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NetShape;

    #[test]
    fn a_training_has_the_rows_of_several_batches() {
        let subject = NetBenchmark::new("hex8_2p".parse().unwrap(), NetShape::Tiny, Backend::Cpu);
        let folder = tempfile::tempdir().unwrap();
        let written = subject.write_games(&folder.path().join("games"), 256);
        assert!(written.unwrap().rows >= 4 * 256);
    }
}
