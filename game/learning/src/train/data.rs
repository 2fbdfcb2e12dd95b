//! Loads and validates the games of a training run.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use rayon::prelude::*;
use riftmesh_base::Seed;
use riftmesh_rules::Configuration;

use super::window::WindowGame;
use crate::games::game_validation::{GameValidationReport, GameValidator};
use crate::games::record::GameRecord;
use crate::games::replay::{GameDefect, GameOutline, outline};
use crate::games::segment::{SegmentError, SegmentIndex};
use crate::net::checkpoint::DataRange;

use super::{TrainError, TrainJob, TrainSettings};

/// Windows up to this size are read whole if they fit, so that even a short run has validation games.
const SAMPLE_ROWS_MIN: f64 = 8_000.0;
/// One in this many rows that a run reads is among the window's newest, of which it leaves none out. So the loop
/// misses no row while it makes this many draws for each new one, as far as [`reads_newest_rows`] holds.
pub const DRAWS_PER_NEWEST_ROW: f64 = 2.0;

/// The key of a manifest's metric: the share of the window's rows that come from games with the pie rule.
pub const PIE_RULE_SHARE: &str = "pie_rule_share";

/// True if a run of `draws` rows uses all that it reads. A shorter one draws at random.
pub fn reads_newest_rows(settings: &TrainSettings, draws: f64) -> bool {
    draws / (1.0 - settings.validation_share) >= SAMPLE_ROWS_MIN
}

/// The window, and its first sample.
pub(super) struct Data {
    pub window: SampledWindow,
    pub first: GameSample,
    pub range: DataRange,
    pub gate: GameValidationReport,
}

pub(super) struct GameSample {
    pub training: Arc<[WindowGame]>,
    pub validation: Arc<[WindowGame]>,
}

/// The segments that a run draws from. It reads only random samples, whose cost does not grow with the window.
pub(super) struct SampledWindow {
    configuration: Configuration,
    seed: Seed,
    validation_share: f64,
    /// The number of the job's segments, with those that are damaged or before the window.
    named: usize,
    segments: Vec<SegmentIndex>,
    rows: u64,
    /// The share of each segment's games in a sample.
    shares: Vec<f64>,
    /// The steps after which a sample is replaced.
    pub sample_steps: u64,
}

/// A sample that is being read, and the report on its games.
pub(super) struct SampleReader(
    Receiver<thread::Result<Result<(GameSample, GameValidationReport), TrainError>>>,
);

impl SampleReader {
    pub fn wait(self) -> Result<(GameSample, GameValidationReport), TrainError> {
        match self.0.recv() {
            Ok(read) => read.unwrap_or_else(|panic| resume_unwind(panic)),
            Err(_) => unreachable!("the reader sends its result or its panic"),
        }
    }
}

impl SampledWindow {
    fn new(segments: Vec<SegmentIndex>, job: &TrainJob) -> Self {
        let settings = &job.settings;
        let rows: u64 = segments.iter().map(|segment| segment.rows).sum();
        let rows_per_step = settings.batch as f64 / (1.0 - settings.validation_share);
        let needed = ((settings.steps_max as f64 * rows_per_step).max(SAMPLE_ROWS_MIN)
            / rows as f64)
            .min(1.0);
        let excess = needed * bytes(&segments) as f64 / settings.sample_bytes_max as f64;
        // The next sample is read during the steps, so each may take only half of the memory.
        let samples = if excess > 1.0 {
            (2.0 * excess).ceil()
        } else {
            1.0
        };
        let sample_steps = match excess > 1.0 {
            true => (needed * rows as f64 / rows_per_step / samples).ceil() as u64,
            false => u64::MAX,
        };
        let sizes: Vec<u64> = segments.iter().map(|segment| segment.rows).collect();
        let shares = newest_first(&sizes, needed).into_iter();
        Self {
            configuration: job.configuration,
            seed: job.seed,
            validation_share: settings.validation_share,
            named: job.segments.len(),
            segments,
            rows,
            shares: shares.map(|share| share / samples).collect(),
            sample_steps: sample_steps.max(1),
        }
    }

    /// Returns the value of [`PIE_RULE_SHARE`], unless it is zero.
    pub fn pie_rule_share(&self) -> Option<f64> {
        let segments = self.segments.iter().filter(|segment| segment.header.swap);
        let rows: u64 = segments.map(|segment| segment.rows).sum();
        (rows > 0).then(|| rows as f64 / self.rows as f64)
    }

    /// Begins to read the sample with this `number`, beside the caller's work.
    pub fn start_reading(self: &Arc<Self>, number: u64) -> Result<SampleReader, TrainError> {
        let (window, (sender, receiver)) = (Arc::clone(self), sync_channel(1));
        // The caller may wait on a thread of rayon's global pool, and a step on the CPU needs that pool.
        let threads = rayon::ThreadPoolBuilder::new().num_threads(rayon::current_num_threads());
        threads.build()?.spawn(move || {
            // The validator of an earlier sample would refuse the games that are in both.
            let mut gate = GameValidator::new();
            let read = catch_unwind(AssertUnwindSafe(|| {
                let sample = window.sample(number, &mut gate)?;
                Ok((sample, gate.report(window.configuration.players())))
            }));
            // The run may have stopped meanwhile.
            drop(sender.send(read));
        });
        Ok(SampleReader(receiver))
    }

    /// Reads and validates the sample with this `number`, on all cores. The result does not depend on them.
    fn sample(&self, number: u64, gate: &mut GameValidator) -> Result<GameSample, TrainError> {
        let segments = self.segments.par_iter().enumerate();
        let samples: Vec<_> = segments
            .map(|(place, segment)| {
                let seed = self.seed.derive("sample", place as u64);
                let is_wanted = game_filter(seed, self.shares[place], number);
                sample_segment(self.configuration, segment, is_wanted)
            })
            .collect();
        let (mut training, mut validation) = (Vec::new(), Vec::new());
        for (segment, sample) in self.segments.iter().zip(samples) {
            let sample = gate.unless_damaged(sample).map_err(TrainError::Segment)?;
            for (record, checked) in sample.unwrap_or_default() {
                if let Ok(outline) = gate.admit_replayed(&segment.header, &record, checked) {
                    let game = WindowGame::new(&segment.header, record, outline);
                    match game.is_held_out(self.validation_share) {
                        true => validation.push(game),
                        false => training.push(game),
                    }
                }
            }
        }
        if training.iter().all(|game| game.rows() == 0) {
            return Err(TrainError::NoRows {
                segments: self.named,
                rejected: gate.rejected.clone(),
            });
        }
        Ok(GameSample {
            training: training.into(),
            validation: validation.into(),
        })
    }
}

/// Returns the share of each segment in a sample with this `share` of all rows. `sizes` has their rows, oldest first.
pub fn newest_first(sizes: &[u64], share: f64) -> Vec<f64> {
    let part = share / DRAWS_PER_NEWEST_ROW;
    let skipped = (1.0 - share) / (1.0 - part);
    let mut older = (1.0 - part) * sizes.iter().sum::<u64>() as f64;
    let share_of = |&rows: &u64| {
        let own = older.min(rows as f64);
        older -= own;
        1.0 - skipped * own / rows.max(1) as f64
    };
    sizes.iter().map(share_of).collect()
}

fn bytes(segments: &[SegmentIndex]) -> u64 {
    segments.iter().map(SegmentIndex::bytes).sum()
}

/// Indexes the segments that fit the job's configuration. Those found damaged take up no room in the window.
fn index(job: &TrainJob, gate: &mut GameValidator) -> Result<Vec<SegmentIndex>, SegmentError> {
    let segments = gate.index(&job.segments)?;
    // Hashing a large window would take longer than the training. Each game that is read has a checksum of its own.
    let is_small = bytes(&segments) <= job.settings.sample_bytes_max;
    let verify = |segment: &SegmentIndex| if is_small { segment.verify() } else { Ok(()) };
    let checks: Vec<_> = segments.par_iter().map(verify).collect();
    let mut intact = Vec::new();
    for (segment, check) in segments.into_iter().zip(checks) {
        let (header, games) = (&segment.header, segment.games());
        if gate.unless_damaged(check)?.is_some()
            && gate.admit_segment(header, games, job.configuration).is_ok()
        {
            intact.push(segment);
        }
    }
    Ok(intact)
}

type CheckedGame = (GameRecord, Result<GameOutline, GameDefect>);

/// Returns a function that says of one game after another whether it is in the sample with this `number`. Each game has
/// a random point on a circle, and the samples are consecutive arcs, so none is read twice before all were read.
fn game_filter(seed: Seed, share: f64, number: u64) -> impl FnMut() -> bool {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed.0);
    move || (rng.random::<f64>() - number as f64 * share).rem_euclid(1.0) < share
}

fn sample_segment(
    configuration: Configuration,
    segment: &SegmentIndex,
    mut is_wanted: impl FnMut() -> bool,
) -> Result<Vec<CheckedGame>, SegmentError> {
    let mut games = Vec::new();
    for record in segment.read_games(|_| is_wanted())? {
        let record = record?;
        let checked = outline(configuration, segment.header.options(), &record);
        games.push((record, checked));
    }
    Ok(games)
}

pub(super) fn load_data(job: &TrainJob) -> Result<Data, TrainError> {
    let mut gate = GameValidator::new();
    let mut segments = index(job, &mut gate).map_err(TrainError::Segment)?;
    let sizes: Vec<u64> = segments.iter().map(|segment| segment.rows).collect();
    let used = match &job.settings.window {
        Some(window) => window.segments(&sizes),
        None => segments.len(),
    };
    let window = SampledWindow::new(segments.split_off(sizes.len() - used), job);
    let first = window.sample(0, &mut gate)?;
    let games = || first.training.iter().chain(&*first.validation);
    let mut range = DataRange {
        segments: used as u64,
        games: games().count() as u64,
        rows: games().map(|game| game.rows() as u64).sum(),
        rows_available: sizes.iter().sum(),
    };
    if window.shares.iter().any(|share| *share < 1.0) {
        // The manifest describes the window. The validation report counts the games that were read.
        let games = window.segments.iter().map(SegmentIndex::games);
        range.games = games.sum::<usize>() as u64;
        range.rows = window.rows;
    }
    Ok(Data {
        window,
        first,
        range,
        gate: gate.report(job.configuration.players()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_all_of_the_newest_rows_and_as_many_older_ones() {
        let sizes = [500, 0, 250, 100, 150];
        let shares = newest_first(&sizes, 0.4);
        let rows = sizes.iter().zip(shares);
        let rows = rows.map(|(&size, share)| (2.0 * size as f64 * share).round() / 2.0);
        assert_eq!(rows.collect::<Vec<_>>(), [125.0, 0.0, 62.5, 62.5, 150.0]);
        assert_eq!(newest_first(&sizes, 1.0), [1.0; 5]);
    }

    #[test]
    fn samples_cover_the_window_before_they_repeat_a_game() {
        let mut samples: Vec<_> = (0..4).map(|n| game_filter(Seed(1), 0.3, n)).collect();
        for _ in 0..1_000 {
            let reads: Vec<_> = samples.iter_mut().map(|is_wanted| is_wanted()).collect();
            assert!(reads.contains(&true));
            assert!(reads[..3].iter().filter(|is_read| **is_read).count() <= 1);
        }
    }
}
