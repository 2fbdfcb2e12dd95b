//! Self-play: each thread plays many games at once and evaluates their positions in one batch.
//!
//! Each game has its own random stream, derived from the job's seed and the game's number, and CPU evaluations do not
//! depend on the rest of the batch. So a game is bit-identical at any concurrency, and a single thread always finishes
//! a job's games in the same order.

pub(crate) mod running_game;

use std::collections::BTreeSet;
use std::iter::{from_fn, once};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use riftmesh_base::{BlobHash, Engine, JobId, Recipe, Seed};
use riftmesh_rules::Configuration;
use riftmesh_search::{Algorithm, SearchSettings, TemperatureSchedule};

use crate::device::choice::Backend;
use crate::device::networks::BatchSizes;
use crate::encode::ENCODER_VERSION;
use crate::encode::codec::CODEC_VERSION;
use crate::encode::frame::Frame;
use crate::games::record::{GameRecord, RULES_VERSION, SegmentHeader};
use crate::games::segment::SegmentError;
use crate::players::engine::Play;
use crate::players::evaluator::{BatchAnswers, CountingEvaluator, EvaluatorCounts};
use crate::players::game_threads;
use crate::selfplay::running_game::{RunningGame, play_batch};

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SelfPlaySettings {
    pub games: u64,
    /// The number of games played concurrently on each thread.
    pub concurrent: usize,
    /// The engines and the budget of a full search. Decisions made without a search do not become training rows.
    pub play: Play,
    /// The share of decisions that get a full search and become training rows. With 1, all but the opening's do.
    pub full_share: f64,
    /// The rules of openings and searches.
    pub recipe: Recipe,
    /// The temperature with which moves are sampled from the search's policy. Without one, the search chooses.
    pub temperature: Option<TemperatureSchedule>,
    /// Progress of the training run, 0 to 1, for schedules that depend on it.
    pub progress: f64,
    /// True if the second player may swap seats (pie rule).
    pub swap: bool,
}

impl Default for SelfPlaySettings {
    fn default() -> Self {
        Self {
            games: 64,
            concurrent: 32,
            play: SearchSettings::gumbel(16).into(),
            full_share: 1.0,
            recipe: Recipe::default(),
            temperature: None,
            progress: 0.0,
            swap: false,
        }
    }
}

/// Returns a low estimate of the positions that a game adds to each request. Gumbel search asks for one under each move
/// that it still considers, but most rounds come late in a search, when few are left.
fn leaves_per_game(play: Play) -> usize {
    let is_gumbel = match play {
        Play::Search(search) => matches!(search.algorithm, Algorithm::Gumbel(_)),
        Play::Mix { engines, .. } => engines.sole() == Some(Engine::Gumbel),
    };
    if is_gumbel {
        (play.simulations() as usize / 8).clamp(1, 2)
    } else {
        1
    }
}

/// Everything that determines the games of a self-play job.
#[derive(Debug, Clone)]
pub struct SelfPlayJob {
    pub configuration: Configuration,
    pub job: JobId,
    pub seed: Seed,
    /// The model that plays, or `None` for an untrained network or the count of material.
    pub model: Option<BlobHash>,
    pub settings: SelfPlaySettings,
}

impl SelfPlayJob {
    /// Returns the number of threads that play on `backend`. For a GPU, it also chooses the games on each that keep it
    /// busy, with the use of `cores` cores, or all if that is zero.
    pub fn spread(&mut self, backend: Backend, cores: usize) -> usize {
        /// One batch is computed, one is uploaded, and the threads prepare the third. More games would only take
        /// longer.
        const BATCHES: usize = 3;
        if backend == Backend::Cpu {
            return 1;
        }
        let (board, play) = (self.configuration.board(), self.settings.play);
        let wanted = BATCHES * BatchSizes::of(Frame::of(board)).full / leaves_per_game(play);
        let games = self.settings.games.min(wanted as u64) as usize;
        let (threads, concurrent) = game_threads::spread(games, cores, board, play.simulations());
        self.settings.concurrent = concurrent;
        threads
    }

    pub fn header(&self) -> SegmentHeader {
        SegmentHeader {
            rules: RULES_VERSION,
            codec: CODEC_VERSION,
            encoder: ENCODER_VERSION,
            configuration: self.configuration.into(),
            swap: self.settings.swap,
            model: self.model,
            job: self.job,
            seed: self.seed,
            simulations: self.settings.play.simulations(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SelfPlayProgress {
    pub games: u64,
    /// Decisions made, those of unfinished games included.
    pub decisions: u64,
    /// Training rows in finished games.
    pub rows: u64,
    pub evaluator: EvaluatorCounts,
}

impl SelfPlayProgress {
    fn count(&mut self, game: &GameRecord) {
        self.games += 1;
        self.rows += game.rows() as u64;
    }
}

/// Plays the job's games on `threads` threads, each with its own evaluator, and hands each game to `finished` when it
/// is over. The number of threads changes no game. `progress` is called after every batch. If `stop` is set, the
/// unfinished games are dropped.
///
/// The games of an `earlier` attempt are counted and passed to `finished` first, unless their number is repeated or out
/// of range.
pub fn play<E: CountingEvaluator>(
    job: &SelfPlayJob,
    earlier: Vec<GameRecord>,
    threads: usize,
    evaluator: impl Fn() -> E + Sync,
    finished: &mut dyn FnMut(GameRecord) -> Result<(), SegmentError>,
    progress: &mut dyn FnMut(SelfPlayProgress),
    stop: &AtomicBool,
) -> Result<SelfPlayProgress, SegmentError> {
    let mut done = SelfPlayProgress::default();
    let mut played = BTreeSet::new();
    for game in earlier {
        if game.number < job.settings.games && played.insert(game.number) {
            done.count(&game);
            finished(game)?;
        }
    }
    let left: Vec<_> = (0..job.settings.games)
        .filter(|number| !played.contains(number))
        .collect();
    let (mut counts, mut failure) = (vec![EvaluatorCounts::default(); threads], None);
    let next = AtomicUsize::new(0);
    game_threads::run(
        threads,
        |emit| {
            let take = || left.get(next.fetch_add(1, Ordering::Relaxed)).copied();
            play_numbers(job, &mut from_fn(take), &mut evaluator(), emit, stop);
        },
        |thread, event| {
            match event {
                PlayEvent::Game(game) => {
                    done.count(&game);
                    if let Err(error) = finished(game) {
                        failure = Some(error);
                        return ControlFlow::Break(());
                    }
                }
                PlayEvent::Batch(decisions, evaluator) => {
                    done.decisions += decisions;
                    counts[thread] = evaluator;
                    done.evaluator = counts.iter().copied().sum();
                    progress(done);
                }
            }
            ControlFlow::Continue(())
        },
    );
    failure.map_or(Ok(done), Err)
}

enum PlayEvent {
    Game(GameRecord),
    /// A batch was evaluated. It has the number of decisions since the previous one, and the thread's totals.
    Batch(u64, EvaluatorCounts),
}

/// Plays the games with these `numbers` until all are over, `stop` is set or `emit` returns `Break`.
fn play_numbers(
    job: &SelfPlayJob,
    numbers: &mut dyn Iterator<Item = u64>,
    evaluator: &mut dyn CountingEvaluator,
    emit: &mut dyn FnMut(PlayEvent) -> ControlFlow<()>,
    stop: &AtomicBool,
) {
    let mut running: Vec<RunningGame> = Vec::new();
    let mut answers: BatchAnswers = Box::new(|_| {});
    while !stop.load(Ordering::Relaxed) {
        let free = job.settings.concurrent.max(1) - running.len();
        let start = |number| RunningGame::new(job, number);
        running.extend(numbers.take(free).map(start));
        if running.is_empty() {
            return;
        }
        let decisions = play_batch(&mut running, job, &mut answers, evaluator);
        for game in running.extract_if(.., |game| game.is_over()) {
            if emit(PlayEvent::Game(game.into_record())).is_break() {
                return;
            }
        }
        if emit(PlayEvent::Batch(decisions, evaluator.counts())).is_break() {
            return;
        }
    }
}

/// Plays only game `number` of the job. Returns `None` if `stop` is set first. With a new CPU evaluator and the same
/// model, the result is bit-identical to the game from [`play`], unless the machine is faulty.
pub fn play_single_game(
    job: &SelfPlayJob,
    number: u64,
    evaluator: &mut dyn CountingEvaluator,
    stop: &AtomicBool,
) -> Option<GameRecord> {
    let mut played = None;
    let mut emit = |event| {
        if let PlayEvent::Game(game) = event {
            played = Some(game);
        }
        ControlFlow::Continue(())
    };
    play_numbers(job, &mut once(number), evaluator, &mut emit, stop);
    played
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::choice::{Gpu, GpuKind};

    fn spread(configuration: &str, games: u64, play: Play, cores: usize) -> (usize, usize) {
        let mut job = SelfPlayJob {
            configuration: configuration.parse().unwrap(),
            job: JobId(1),
            seed: Seed(1),
            model: None,
            settings: SelfPlaySettings {
                games,
                play,
                ..SelfPlaySettings::default()
            },
        };
        let threads = job.spread(Backend::Gpu(Gpu::first(GpuKind::Simulated)), cores);
        (threads, job.settings.concurrent)
    }

    /// The learning loop's jobs of 32 games need several threads. With one thread, CPU and GPU would wait for each
    /// other.
    #[test]
    fn small_gpu_job_uses_several_threads() {
        let spread =
            |games, cores| spread("hex8_2p", games, SearchSettings::gumbel(16).into(), cores);
        assert_eq!(spread(32, 16), (4, 8));
        assert_eq!(spread(32, 1), (3, 11));
        assert_eq!((spread(2, 16), spread(0, 16)), ((2, 1), (1, 1)));
    }

    #[test]
    fn large_gpu_job_fills_three_batches_unless_memory_forbids_it() {
        let (gumbel, puct) = (SearchSettings::gumbel(64), SearchSettings::puct(64));
        assert_eq!(spread("hex8_2p", 10_000, gumbel.into(), 16), (16, 48));
        assert_eq!(spread("hex8_2p", 10_000, puct.into(), 2), (3, 512));
        assert_eq!(spread("square19_2p", 10_000, gumbel.into(), 4), (4, 48));
        let deep = SearchSettings::puct(512);
        assert_eq!(spread("hexagonal_2p", 10_000, deep.into(), 4), (4, 16));
    }
}
