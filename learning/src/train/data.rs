//! Loads and validates the games of a training run.

use crate::checkpoint::DataRange;
use crate::game_validation::{GameValidationReport, GameValidator};
use crate::replay::GameDefect;
use crate::segment::Segment;
use crate::window::WindowGame;

use super::{TrainError, TrainJob};

/// The games of the window, split into training and validation sets.
pub(super) struct Data {
    pub training: Vec<WindowGame>,
    pub validation: Vec<WindowGame>,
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

pub(super) fn load_data(job: &TrainJob) -> Result<Data, TrainError> {
    let mut gate = GameValidator::new();
    let mut segments = Vec::new();
    for path in &job.segments {
        match Segment::read(path) {
            Ok(segment) => {
                if gate
                    .admit_segment(&segment.header, job.configuration)
                    .is_ok()
                {
                    segments.push(segment);
                }
            }
            Err(error) if error.is_damage() => gate.count(GameDefect::Damaged),
            Err(error) => return Err(TrainError::Segment(error)),
        }
    }
    let sizes: Vec<u64> = segments
        .iter()
        .map(|segment| segment.rows() as u64)
        .collect();
    let used = match &job.settings.window {
        Some(window) => window.segments(&sizes),
        None => segments.len(),
    };
    let window = segments.split_off(segments.len() - used);
    let mut games = Vec::new();
    for segment in window {
        for record in segment.games {
            if gate
                .admit_game(&segment.header, job.configuration, &record)
                .is_ok()
            {
                games.push(WindowGame::new(&segment.header, record));
            }
        }
    }
    let range = DataRange {
        segments: used as u64,
        games: games.len() as u64,
        rows: games.iter().map(|game| game.record.rows() as u64).sum(),
        rows_available: sizes.iter().sum(),
    };
    let share = job.settings.validation_share;
    let (validation, training): (Vec<_>, Vec<_>) =
        games.into_iter().partition(|game| game.is_held_out(share));
    if training.iter().all(|game| game.record.rows() == 0) {
        return Err(TrainError::NoRows {
            segments: job.segments.len(),
            rejected: gate.rejected,
        });
    }
    Ok(Data {
        training,
        validation,
        range,
        gate: gate.report(job.configuration.players()),
    })
}
