//! Loads and validates the games of a training run.

use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use rayon::prelude::*;
use riftmesh_rules::RuleOptions;

use super::window::WindowGame;
use crate::games::game_validation::{GameValidationReport, GameValidator};
use crate::games::record::GameRecord;
use crate::games::replay::{GameDefect, GameOutline, outline};
use crate::games::segment::{SegmentError, SegmentIndex};
use crate::net::checkpoint::DataRange;

use super::{TrainError, TrainJob};

/// Windows up to this size are always read whole, so that even a short run has enough validation games.
const SAMPLE_ROWS_MIN: f64 = 50_000.0;

/// The games of the window, split into training and validation sets.
pub(super) struct Data {
    pub training: Arc<[WindowGame]>,
    pub validation: Arc<[WindowGame]>,
    pub range: DataRange,
    pub gate: GameValidationReport,
}

/// Returns the number of steps that the row reuse limit allows. Without a parent, all rows count as new.
pub(super) fn planned_steps(job: &TrainJob, data: &Data) -> u64 {
    let Some(reuse) = job.settings.reuse_max else {
        return job.settings.steps_max;
    };
    let seen = job
        .parent
        .as_ref()
        .map_or(0, |parent| parent.manifest.data.rows_available);
    let fresh = data.range.rows_available.saturating_sub(seen);
    let budget = fresh as f64 * reuse / job.settings.batch as f64;
    (budget.ceil() as u64).clamp(1, job.settings.steps_max)
}

/// Returns the share of a window's games that the run can use. A run visits games in random order, so reading a random
/// sample of that size trains on the same distribution, at a cost that does not grow with the window.
fn sampled_share(job: &TrainJob, window_rows: u64) -> f64 {
    let settings = &job.settings;
    let drawn = settings.steps_max as f64 * settings.batch as f64;
    let needed = drawn / (1.0 - settings.validation_share);
    (needed.max(SAMPLE_ROWS_MIN) / window_rows as f64).min(1.0)
}

/// Indexes the intact segments that fit the job's configuration. Damaged ones must not take up room in the window.
fn index(job: &TrainJob, gate: &mut GameValidator) -> Result<Vec<SegmentIndex>, SegmentError> {
    let mut segments = Vec::new();
    for path in &job.segments {
        segments.extend(
            gate.unless_damaged(SegmentIndex::of_file(path))?
                .unwrap_or_default(),
        );
    }
    let checks: Vec<_> = segments.par_iter().map(SegmentIndex::verify).collect();
    let mut intact = Vec::new();
    for (segment, check) in segments.into_iter().zip(checks) {
        if gate.unless_damaged(check)?.is_some()
            && gate
                .admit_segment(&segment.header, segment.games(), job.configuration)
                .is_ok()
        {
            intact.push(segment);
        }
    }
    Ok(intact)
}

/// Reads and validates a random `share` of the window's games, on all cores. The result does not depend on them.
fn read_sample(
    job: &TrainJob,
    window: &[SegmentIndex],
    share: f64,
    gate: &mut GameValidator,
) -> Result<Vec<WindowGame>, SegmentError> {
    let segments = window.par_iter().enumerate();
    let samples: Vec<_> = segments
        .map(|(place, segment)| sample_segment(job, place, segment, share))
        .collect();
    let mut games = Vec::new();
    for (segment, sample) in window.iter().zip(samples) {
        for (record, checked) in gate.unless_damaged(sample)?.unwrap_or_default() {
            if let Ok(outline) = gate.admit_replayed(&segment.header, &record, checked) {
                games.push(WindowGame::new(&segment.header, record, outline));
            }
        }
    }
    Ok(games)
}

/// A game with the result of replaying it.
type CheckedGame = (GameRecord, Result<GameOutline, GameDefect>);

fn sample_segment(
    job: &TrainJob,
    place: usize,
    segment: &SegmentIndex,
    share: f64,
) -> Result<Vec<CheckedGame>, SegmentError> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(job.seed.derive("sample", place as u64).0);
    let options = RuleOptions {
        swap: segment.header.swap,
    };
    let mut games = Vec::new();
    for record in segment.read_games(|_| rng.random_bool(share))? {
        let record = record?;
        let checked = outline(job.configuration, options, &record);
        games.push((record, checked));
    }
    Ok(games)
}

pub(super) fn load_data(job: &TrainJob) -> Result<Data, TrainError> {
    let mut gate = GameValidator::new();
    let segments = index(job, &mut gate).map_err(TrainError::Segment)?;
    let sizes: Vec<u64> = segments.iter().map(|segment| segment.rows).collect();
    let used = match &job.settings.window {
        Some(window) => window.segments(&sizes),
        None => segments.len(),
    };
    let window = &segments[segments.len() - used..];
    let window_rows = window.iter().map(|segment| segment.rows).sum();
    let sampled = sampled_share(job, window_rows);
    let games = read_sample(job, window, sampled, &mut gate).map_err(TrainError::Segment)?;
    let mut range = DataRange {
        segments: used as u64,
        games: games.len() as u64,
        rows: games.iter().map(|game| game.rows() as u64).sum(),
        rows_available: sizes.iter().sum(),
    };
    if sampled < 1.0 {
        // The manifest describes the window. The validation report counts the games that were read.
        range.games = window.iter().map(|segment| segment.games() as u64).sum();
        range.rows = window_rows;
    }
    let share = job.settings.validation_share;
    let (validation, training): (Vec<_>, Vec<_>) =
        games.into_iter().partition(|game| game.is_held_out(share));
    if training.iter().all(|game| game.rows() == 0) {
        return Err(TrainError::NoRows {
            segments: job.segments.len(),
            rejected: gate.rejected,
        });
    }
    Ok(Data {
        training: training.into(),
        validation: validation.into(),
        range,
        gate: gate.report(job.configuration.players()),
    })
}
