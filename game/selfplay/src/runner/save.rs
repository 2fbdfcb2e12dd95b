//! Periodic training checkpoints, so that a crash loses only minutes of work.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use riftmesh_learning::net::checkpoint::write_atomically;
use riftmesh_learning::train::resume::TrainResumeState;
use riftmesh_learning::train::{TrainControl, TrainObserver, TrainProgress};

use super::assignment::Assignment;
use super::run::Progress;
use riftmesh_node::worker::wire::Saved;

/// The checkpoint file of a run that was asked to stop.
pub const CHECKPOINT_FILE: &str = "pause";
/// Periodic checkpoints alternate between two files, because the node may still be reading the previous one.
const SAVES: [&str; 2] = ["save-0", "save-1"];

/// Returns the newest checkpoint that a standalone training run has left in `folder`.
pub fn latest_checkpoint(folder: &Path) -> Option<PathBuf> {
    let names = [CHECKPOINT_FILE].into_iter().chain(SAVES);
    let files = names
        .map(|name| folder.join(name))
        .filter_map(|file| Some((file.metadata().ok()?.modified().ok()?, file)));
    files.max().map(|(_, file)| file)
}

/// Reports training progress and writes periodic checkpoints.
pub(super) struct Saver<'a, 'b> {
    progress: &'a mut Progress<'b>,
    folder: &'a Path,
    every: Option<Duration>,
    last: Instant,
    written: usize,
    batch: u32,
}

impl<'a, 'b> Saver<'a, 'b> {
    pub(super) fn new(
        progress: &'a mut Progress<'b>,
        assignment: &'a Assignment,
        batch: u32,
    ) -> Self {
        Self {
            progress,
            folder: &assignment.out,
            every: assignment.save_every.map(|every| every.duration()),
            last: Instant::now(),
            written: 0,
            batch,
        }
    }
}

impl TrainObserver for Saver<'_, '_> {
    fn progress(&mut self, progress: TrainProgress) {
        let figures = progress.losses.named();
        let figures = figures.map(|(name, loss)| (name, f64::from(loss)));
        self.progress
            .report(progress.steps, progress.steps_planned, &figures);
    }

    fn control(&mut self) -> TrainControl {
        if self.progress.stop.load(Ordering::Relaxed) {
            return TrainControl::Stop;
        }
        self.progress.listener.trains_on(self.batch);
        match self.every {
            Some(every) if self.last.elapsed() >= every => TrainControl::Save,
            _ => {
                // Twenty steps of a large network can take longer than the stall timeout.
                self.progress.working();
                TrainControl::Continue
            }
        }
    }

    fn save(&mut self, pause: TrainResumeState) {
        self.last = Instant::now();
        self.written += 1;
        let file = self.folder.join(SAVES[self.written % SAVES.len()]);
        match write_checkpoint(&pause, file) {
            Ok(saved) => self.progress.listener.saved(saved),
            Err(error) => {
                super::run::print_warning(&format!("cannot write a checkpoint: {error:#}"))
            }
        }
    }
}

pub fn write_checkpoint(pause: &TrainResumeState, file: PathBuf) -> anyhow::Result<Saved> {
    write_atomically(&file, &pause.to_bytes()).context("checkpoint")?;
    let done = pause.steps();
    Ok(Saved { file, done })
}
