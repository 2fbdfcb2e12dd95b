//! A rented machine with one GPU, for the virtual cluster. Its costs are estimates, because no real GPU has been
//! measured.

use std::collections::BTreeSet;

use riftmesh_api::payload::TrainParameters;
use riftmesh_base::{BlobHash, Millis, NetShape};
use riftmesh_learning::train::{TrainSettings, newest_first};
use riftmesh_node::worker::BoundJob;

use super::usage::relative_work;
use super::virtual_cluster::Costs;

/// A link of 1 Gbit/s.
const DOWNLOAD_BYTES_PER_MS: f64 = 110_000.0;
/// A training reads its first sample, uploads the network, and publishes the new one.
const TRAINING_OVERHEAD_MS: f64 = 1_500.0;
/// A new optimiser's steps count for little while its rate rises.
const WARM_UP_STEPS: f64 = 100.0;
pub const ROW_BYTES: u64 = 510;

/// Returns the costs on a GPU that has nothing else to do. With the shape `parity`, it plays 4,400 rows a second at 64
/// simulations and trains on 100,000. Smaller networks and batches gain little, because the host launches the kernels.
pub fn costs(shape: NetShape, batch: u32) -> Costs {
    let work = relative_work(shape, NetShape::Parity);
    let (game_ms, batches) = (1.93 * work.max(0.5), f64::from(batch) / 1_024.0);
    Costs {
        game_ms,
        rows_per_game: 17,
        step_ms: 10.24 * (work * batches).max(0.7) * 64.0 / f64::from(batch),
        match_game_ms: 20.0 * game_ms,
    }
}

#[derive(Debug, Clone, Copy)]
pub struct VirtualSegment {
    pub rows: u64,
    /// The expected share of its rows that no training has read.
    pub unread: f64,
}

/// Returns the index of the first of the newest `segments` that have `rows` in all.
pub fn window_start(segments: &[VirtualSegment], rows: u64) -> usize {
    let mut covered = 0;
    let is_needed = |segment: &&VirtualSegment| {
        covered += segment.rows;
        covered - segment.rows < rows
    };
    segments.len() - segments.iter().rev().take_while(is_needed).count()
}

/// Reads the `window` as a training with these many `draws` does.
pub fn read(window: &mut [VirtualSegment], draws: u64) {
    let sizes = Vec::from_iter(window.iter().map(|segment| segment.rows));
    let eligible = 1.0 - TrainSettings::default().validation_share;
    let share = draws as f64 / eligible / sizes.iter().sum::<u64>() as f64;
    for (segment, share) in window.iter_mut().zip(newest_first(&sizes, share.min(1.0))) {
        segment.unread *= 1.0 - share;
    }
}

#[derive(Debug, Default)]
pub struct VirtualGpu {
    /// The indexes of the segments on its disk.
    held: BTreeSet<usize>,
    /// The networks whose optimisers it has.
    pub trained: BTreeSet<BlobHash>,
    /// Its last training, with the time of its end.
    pub ended: Option<(BoundJob, Millis)>,
    /// The time that its next training takes to compile kernels.
    pub compile_ms: f64,
    /// The time that it has spent on the download that is under way.
    download_ms: f64,
}

impl VirtualGpu {
    /// Returns the milliseconds of a training that are no useful steps. `window` has the segments from `first` on.
    pub fn overhead(
        &mut self,
        order: &TrainParameters,
        (first, window): (usize, &[VirtualSegment]),
        has_checkpoint: bool,
    ) -> f64 {
        let missing = (first..)
            .zip(window)
            .filter(|(index, _)| self.held.insert(*index));
        let download: f64 = missing.map(|(_, segment)| download_ms(segment)).sum();
        let is_warm = has_checkpoint || order.parent.is_some_and(|it| self.trained.contains(&it));
        let step_ms = costs(order.shape, order.batch).step_ms * f64::from(order.batch) / 64.0;
        let warm_up = if is_warm {
            0.0
        } else {
            WARM_UP_STEPS * step_ms
        };
        self.download_ms = 0.0;
        TRAINING_OVERHEAD_MS + download + warm_up + std::mem::take(&mut self.compile_ms)
    }

    /// Downloads new segments for `millis`, as a trainer does beside its steps.
    pub fn download_ahead(&mut self, segments: &[VirtualSegment], millis: f64) {
        self.download_ms += millis;
        let next = self.held.last().map_or(0, |last| last + 1);
        for (index, segment) in segments.iter().enumerate().skip(next) {
            if self.download_ms < download_ms(segment) {
                return;
            }
            self.download_ms -= download_ms(segment);
            self.held.insert(index);
        }
        self.download_ms = 0.0;
    }
}

fn download_ms(segment: &VirtualSegment) -> f64 {
    (segment.rows * ROW_BYTES) as f64 / DOWNLOAD_BYTES_PER_MS
}
