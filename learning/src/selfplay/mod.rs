//! Self-play: each thread plays many games at once and evaluates their positions in one batch.
//!
//! Each game has its own random stream, derived from the job's seed and the game's number, and CPU evaluations do not
//! depend on the rest of the batch. So a game is bit-identical at any concurrency, and a single thread always finishes
//! a job's games in the same order.

pub(crate) mod focus;
pub(crate) mod running_game;

use std::collections::BTreeSet;
use std::iter::{from_fn, once};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use riftmesh_base::{BlobHash, Engine, JobId, NetShape, Seed};
use riftmesh_rules::{Board, Configuration};
use riftmesh_search::{Algorithm, SearchSettings, TemperatureSchedule};
use serde::{Deserialize, Serialize};

use crate::device::choice::Backend;
use crate::device::networks::BatchSizes;
use crate::encode::ENCODER_VERSION;
use crate::encode::codec::CODEC_VERSION;
use crate::encode::frame::Frame;
use crate::games::record::{GameRecord, RULES_VERSION, SegmentHeader};
use crate::games::segment::SegmentError;
use crate::net::checkpoint::{Manifest, NetVersion};
use crate::players::engine::Play;
use crate::players::evaluator::{BatchAnswers, CountingEvaluator, EvaluatorCounts};
use crate::players::game_threads;
use crate::selfplay::running_game::{RunningGame, play_batch};

/// Settings of self-play.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SelfPlaySettings {
    /// Games to play.
    pub games: u64,
    /// The number of games played concurrently on each thread.
    pub concurrent: usize,
    /// The engines and the budget of a full search. Decisions made without a search do not become training rows.
    pub play: Play,
    /// Share of decisions that get a full search and become training rows; the others get a quarter of the simulations
    /// and no row. 1 searches every decision fully. [`Self::is_focused`] moves both to where they teach most.
    pub full_share: f64,
    /// True if searches go deep instead of wide, and mostly to positions that are still open; see [`can_focus`]. It
    /// has no effect while every decision gets a full search.
    pub is_focused: bool,
    /// True if a focused game may leave a long race to the bare policy; see [`knows_the_race`].
    pub knows_the_race: bool,
    /// Multiplies the weight of values against the policy in Gumbel search; see [`value_weight`].
    pub value_weight: f64,
    /// The share of a position's value, from 0 to 1, that comes from counting material; see [`material_share`].
    pub material_share: f64,
    /// A game has a random number of random decisions in a row, up to this one; see [`random_decisions_max`].
    pub random_decisions_max: u32,
    /// Temperature with which moves of the opening are sampled.
    pub temperature: TemperatureSchedule,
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
            is_focused: false,
            knows_the_race: false,
            value_weight: 1.0,
            material_share: 0.0,
            random_decisions_max: 0,
            temperature: TemperatureSchedule::default(),
            progress: 0.0,
            swap: false,
        }
    }
}

impl SelfPlaySettings {
    /// True if [`Self::is_focused`] has an effect.
    pub(super) fn focuses(&self) -> bool {
        self.is_focused && self.full_share < 1.0
    }
}

/// The default temperature: 1 for the first 15 decisions on small boards, for the first 40 on large ones.
pub fn opening_temperature(board: Board) -> TemperatureSchedule {
    let until = match board {
        Board::Square8 | Board::Hex8 => 15,
        Board::Square19 | Board::Hexagonal => 40,
    };
    TemperatureSchedule::Step { value: 1.0, until }
}

/// Returns [`SelfPlaySettings::random_decisions_max`] for a network. From the empty board, a good network always runs
/// the same race, which the same seat wins, and forgets everything else. Networks of version 1 get none.
pub fn random_decisions_max(network: &Manifest, board: Board) -> u32 {
    match board {
        _ if NetVersion::of(network.dims) == NetVersion::One || network.steps == 0 => 0,
        Board::Square8 | Board::Hex8 => 12,
        Board::Square19 | Board::Hexagonal => 32,
    }
}

/// True if a network's policy is good enough for a search that tries only its first few moves. Networks of version 1
/// keep the root width of riftmesh 0.1.0.
pub fn has_trusted_policy(network: &Manifest) -> bool {
    const STEPS_MIN: u64 = 300;
    NetVersion::of(network.dims) == NetVersion::Two && network.steps >= STEPS_MIN
}

/// Returns [`SelfPlaySettings::knows_the_race`] for a network. A younger one needs rows from the whole game, or it
/// hardly beats the heuristic player (ADR 0082).
pub fn knows_the_race(network: &Manifest) -> bool {
    const STEPS_MIN: u64 = 3_000;
    // A transferred network has its teacher's steps, but its window has only rows of this configuration.
    const WINDOW_ROWS_MIN: u64 = 30_000;
    network.steps >= STEPS_MIN && network.data.rows >= WINDOW_ROWS_MIN
}

/// Returns [`SelfPlaySettings::is_focused`] for a network, whose policy and values must be worth following. A GPU needs
/// wide searches to fill its batches.
pub fn can_focus(network: &Manifest, backend: Backend) -> bool {
    matches!(backend, Backend::Cpu)
        && has_trusted_policy(network)
        // A transferred network has its teacher's steps, but has seen none of these games.
        && network.data.games > 0
}

/// Returns [`SelfPlaySettings::value_weight`] for a network. A tiny network's values differ so little between moves
/// that the root's noise would drown them. A larger one may have grown from it, so it keeps that weight on a CPU. On a
/// GPU it has the usual weight, like the preset `gpu`. An untrained network's values are noise themselves.
pub fn value_weight(network: &Manifest, backend: Backend) -> f64 {
    match (network.shape == NetShape::Tiny && network.steps > 0) || can_focus(network, backend) {
        true => 3.0,
        false => 1.0,
    }
}

/// Returns [`SelfPlaySettings::material_share`] for a network. A few thousand outcomes of long games do not show what
/// one move is worth, and a search that follows such values trains their noise into the policy (ADR 0076). The share
/// falls as the network's window gains games. Networks of version 1 count no material.
pub fn material_share(network: &Manifest, board: Board) -> f64 {
    const FIRST_SHARE: f64 = 0.7;
    const HALVING_GAMES: f64 = 2_000.0;
    match board {
        _ if NetVersion::of(network.dims) == NetVersion::One => 0.0,
        Board::Square8 | Board::Hex8 => 0.0,
        Board::Square19 | Board::Hexagonal => {
            FIRST_SHARE / (1.0 + network.data.games as f64 / HALVING_GAMES)
        }
    }
}

/// Chooses the threads and the games on each that keep a GPU busy, with the use of `cores` cores, or all if that is
/// zero. Returns the adjusted job and the thread count.
pub fn spread_for_gpu(mut job: SelfPlayJob, cores: usize) -> (SelfPlayJob, usize) {
    /// One batch is computed, one is uploaded, and the threads prepare the third. More games would only take longer.
    const BATCHES: usize = 3;
    let (board, play) = (job.configuration.board(), job.settings.play);
    let wanted = BATCHES * BatchSizes::of(Frame::of(board)).full / leaves_per_game(play);
    let games = job.settings.games.min(wanted as u64) as usize;
    let threads;
    (threads, job.settings.concurrent) =
        game_threads::spread(games, cores, board, play.simulations());
    (job, threads)
}

/// Returns a low estimate of the positions that a game adds to each request. Gumbel search asks for one under each move
/// that it still considers, but most rounds come late in a search, when few are left.
fn leaves_per_game(play: Play) -> usize {
    let is_gumbel = match play {
        Play::Search(search) => matches!(search.algorithm, Algorithm::Gumbel(_)),
        Play::Mix { engines, .. } => engines.sole() == Some(Engine::Gumbel),
    };
    match is_gumbel {
        true => (play.simulations() as usize / 8).clamp(1, 2),
        false => 1,
    }
}

/// Everything that determines the games of a self-play job.
#[derive(Debug, Clone)]
pub struct SelfPlayJob {
    /// Board and number of players.
    pub configuration: Configuration,
    /// The job the games belong to.
    pub job: JobId,
    /// Seed of the job.
    pub seed: Seed,
    /// The model that plays, or `None` for an untrained network or the count of material.
    pub model: Option<BlobHash>,
    /// The number of games and their search settings.
    pub settings: SelfPlaySettings,
}

impl SelfPlayJob {
    /// Returns the header for the job's segment.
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

/// The cumulative counters of a running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SelfPlayProgress {
    /// The number of finished games.
    pub games: u64,
    /// Games to play.
    pub games_planned: u64,
    /// Decisions made, those of unfinished games included.
    pub decisions: u64,
    /// Training rows in finished games.
    pub rows: u64,
    /// Counters of the evaluator.
    pub evaluator: EvaluatorCounts,
}

/// Plays the job's games and hands each to `finished` when it is over. Stops early, dropping unfinished games, when
/// `stop` is set. `progress` is called after every batch.
///
/// # Errors
/// Passes on the error of `finished`.
pub fn play(
    job: &SelfPlayJob,
    evaluator: &mut dyn CountingEvaluator,
    finished: &mut dyn FnMut(GameRecord) -> Result<(), SegmentError>,
    progress: &mut dyn FnMut(SelfPlayProgress),
    stop: &AtomicBool,
) -> Result<SelfPlayProgress, SegmentError> {
    play_remaining(job, Vec::new(), evaluator, finished, progress, stop)
}

/// Like [`play`], but resumes after the games that an earlier attempt finished. These are counted and passed to
/// `finished` first. Games with a duplicate or out-of-range number are ignored.
///
/// # Errors
/// Returns any error from `finished`.
pub fn play_remaining(
    job: &SelfPlayJob,
    earlier: Vec<GameRecord>,
    evaluator: &mut dyn CountingEvaluator,
    finished: &mut dyn FnMut(GameRecord) -> Result<(), SegmentError>,
    progress: &mut dyn FnMut(SelfPlayProgress),
    stop: &AtomicBool,
) -> Result<SelfPlayProgress, SegmentError> {
    let mut tally = Tally::new(job, 1, finished, progress);
    let left = tally.take_earlier(earlier);
    if tally.failure.is_none() {
        play_numbers(
            job,
            &mut left.into_iter(),
            evaluator,
            &mut |event| tally.handle(0, event),
            stop,
        );
    }
    tally.result()
}

/// Like [`play_remaining`], but on threads that each have their own evaluator, and take the next game when they have
/// room. The games are the same as on one thread, and are passed to `finished` in order of completion.
///
/// # Errors
/// Returns any error from `finished`.
pub fn play_on_threads<E: CountingEvaluator>(
    job: &SelfPlayJob,
    earlier: Vec<GameRecord>,
    threads: usize,
    evaluator: impl Fn() -> E + Sync,
    finished: &mut dyn FnMut(GameRecord) -> Result<(), SegmentError>,
    progress: &mut dyn FnMut(SelfPlayProgress),
    stop: &AtomicBool,
) -> Result<SelfPlayProgress, SegmentError> {
    let mut tally = Tally::new(job, threads, finished, progress);
    let left = tally.take_earlier(earlier);
    if tally.failure.is_some() {
        return tally.result();
    }
    let next = AtomicUsize::new(0);
    game_threads::run(
        threads,
        |emit| {
            let take = || left.get(next.fetch_add(1, Ordering::Relaxed)).copied();
            play_numbers(job, &mut from_fn(take), &mut evaluator(), emit, stop);
        },
        |thread, event| tally.handle(thread, event),
    );
    tally.result()
}

/// An event from a self-play thread.
enum PlayEvent {
    /// A game is over.
    Game(GameRecord),
    /// A batch was evaluated.
    Batch {
        /// The number of decisions made since the previous batch.
        decisions: u64,
        evaluator: EvaluatorCounts,
    },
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
        running.extend(
            numbers
                .take(free)
                .map(|number| RunningGame::new(job, number)),
        );
        if running.is_empty() {
            return;
        }
        let decisions = play_batch(&mut running, job, &mut answers, evaluator);
        for game in running.extract_if(.., |game| game.is_over()) {
            if emit(PlayEvent::Game(game.into_record())).is_break() {
                return;
            }
        }
        let evaluator = evaluator.counts();
        let event = PlayEvent::Batch {
            decisions,
            evaluator,
        };
        if emit(event).is_break() {
            return;
        }
    }
}

/// Aggregates the events of all threads and calls the callbacks.
struct Tally<'a> {
    done: SelfPlayProgress,
    /// Counters of each thread's evaluator.
    evaluators: Vec<EvaluatorCounts>,
    finished: &'a mut dyn FnMut(GameRecord) -> Result<(), SegmentError>,
    progress: &'a mut dyn FnMut(SelfPlayProgress),
    failure: Option<SegmentError>,
}

impl<'a> Tally<'a> {
    fn new(
        job: &SelfPlayJob,
        threads: usize,
        finished: &'a mut dyn FnMut(GameRecord) -> Result<(), SegmentError>,
        progress: &'a mut dyn FnMut(SelfPlayProgress),
    ) -> Self {
        Self {
            done: SelfPlayProgress {
                games_planned: job.settings.games,
                ..SelfPlayProgress::default()
            },
            evaluators: vec![EvaluatorCounts::default(); threads],
            finished,
            progress,
            failure: None,
        }
    }

    /// Passes the already finished games to `finished`. Returns the numbers of the games left to play.
    fn take_earlier(&mut self, earlier: Vec<GameRecord>) -> Vec<u64> {
        let planned = self.done.games_planned;
        let mut played = BTreeSet::new();
        for game in earlier {
            if game.number < planned
                && played.insert(game.number)
                && self.handle(0, PlayEvent::Game(game)).is_break()
            {
                break;
            }
        }
        (0..planned)
            .filter(|number| !played.contains(number))
            .collect()
    }

    fn handle(&mut self, thread: usize, event: PlayEvent) -> ControlFlow<()> {
        match event {
            PlayEvent::Game(game) => {
                self.done.games += 1;
                self.done.rows += game.rows() as u64;
                if let Err(error) = (self.finished)(game) {
                    self.failure = Some(error);
                    return ControlFlow::Break(());
                }
            }
            PlayEvent::Batch {
                decisions,
                evaluator,
            } => {
                self.done.decisions += decisions;
                self.evaluators[thread] = evaluator;
                self.done.evaluator = self.evaluators.iter().copied().sum();
                (self.progress)(self.done);
            }
        }
        ControlFlow::Continue(())
    }

    fn result(self) -> Result<SelfPlayProgress, SegmentError> {
        self.failure.map_or(Ok(self.done), Err)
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

    fn spread(configuration: &str, games: u64, play: Play, cores: usize) -> (usize, usize) {
        let job = SelfPlayJob {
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
        let (job, threads) = spread_for_gpu(job, cores);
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
