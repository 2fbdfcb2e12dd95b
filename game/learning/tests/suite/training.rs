//! Training fits its data, is reproducible, and can resume.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use riftmesh_base::Seed;
use riftmesh_learning::device::DeviceFault;
use riftmesh_learning::net::checkpoint::Checkpoint;
use riftmesh_learning::step::loss::HeadLosses;
use riftmesh_learning::step::optimizer::OptimizerSettings;
use riftmesh_learning::step::optimizer_file::optimizer_from_bytes;
use riftmesh_learning::train::resume::TrainResumeState;
use riftmesh_learning::train::window::WindowSettings;
use riftmesh_learning::train::{
    PIE_RULE_SHARE, TrainControl, TrainError, TrainJob, TrainObserver, TrainOutcome, TrainProgress,
    train_resumable, untrained,
};
use riftmesh_learning::{Backend, NetShape};

use crate::common::{hex8, job, segment, train, train_until};

fn training(segments: Vec<PathBuf>, steps: u64) -> TrainJob {
    crate::common::training(segments, 21, 32, steps)
}

/// A training in small batches that holds half of its `games` out for validation.
fn validated(folder: &Path, games: u64, seed: u64, steps: u64) -> TrainJob {
    let games = segment(&job(hex8(), games, 2, seed), folder, "s");
    let mut spec = training(vec![games], steps);
    (spec.settings.batch, spec.settings.validation_share) = (8, 0.5);
    spec
}

fn run(job: &TrainJob) -> TrainOutcome {
    train(job).unwrap()
}

/// The network memorises four games: the policy loss gets within 0.05 of the target entropy, and the value loss is low.
#[test]
fn network_can_overfit_a_few_games() {
    let folder = tempfile::tempdir().unwrap();
    let games = segment(&job(hex8(), 4, 4, 1), folder.path(), "s");
    let mut job = training(vec![games], 600);
    job.settings.value_target.search_share = 0.0;
    job.settings.optimizer = OptimizerSettings {
        rate: 4e-3,
        warmup_steps: 10,
        decay: 0.0,
        ..OptimizerSettings::default()
    };
    let mut first = None;
    let mut progress = |progress: TrainProgress| {
        first.get_or_insert(progress.losses);
    };
    let outcome = train_until(&job, &mut progress, &AtomicBool::new(false)).unwrap();
    let gap = |losses: HeadLosses| losses.policy - losses.policy_entropy;
    let (before, after) = (gap(first.unwrap()), gap(outcome.training));
    assert!(after < 0.05, "policy gap {before} to {after}");
    assert!(outcome.training.value < 0.2, "{:?}", outcome.training);
}

#[test]
fn training_is_reproducible_and_resumes() {
    let folder = tempfile::tempdir().unwrap();
    let segments = vec![segment(&job(hex8(), 1, 2, 2), folder.path(), "s")];
    let first = run(&training(segments.clone(), 3));
    let again = run(&training(segments.clone(), 3));
    assert_eq!(first.checkpoint, again.checkpoint);
    assert_eq!(first.optimizer, again.optimizer);

    let manifest = first.checkpoint.manifest_bytes();
    let parent = Checkpoint::from_bytes(&manifest, &first.checkpoint.weights_bytes()).unwrap();
    let layout = &parent.weights.layout;
    let state = optimizer_from_bytes(&first.optimizer_bytes(), layout, parent.manifest.weights);
    let mut more = training(segments.clone(), 2);
    more.optimizer = Some(state.unwrap());
    more.parent = Some(parent);
    more.segments
        .push(segment(&job(hex8(), 1, 2, 3), folder.path(), "t"));
    let resumed = run(&more);
    let manifest = &resumed.checkpoint.manifest;
    assert_eq!((manifest.steps, resumed.optimizer.steps), (5, 5));
    assert_eq!(manifest.parent, Some(first.checkpoint.manifest.weights));
    assert_eq!(manifest.data.segments, 2);
    assert_eq!(resumed.checkpoint, run(&more).checkpoint);
}

/// Requests one save after `after` steps.
struct SaveOnce {
    /// The steps that are left before the save.
    after: u64,
    saved: Option<TrainResumeState>,
}

impl SaveOnce {
    fn after(after: u64) -> Self {
        Self { after, saved: None }
    }
}

impl TrainObserver for SaveOnce {
    fn progress(&mut self, _progress: TrainProgress) {}

    fn control(&mut self) -> TrainControl {
        let is_due = self.after == 0 && self.saved.is_none();
        self.after = self.after.saturating_sub(1);
        match is_due {
            true => TrainControl::Save,
            false => TrainControl::Continue,
        }
    }

    fn save(&mut self, pause: TrainResumeState) {
        self.saved = Some(pause);
    }
}

/// A stopped or saved run resumes to the same network, optimiser state and metrics as an uninterrupted run. Resuming
/// with different data fails.
#[test]
fn resumed_run_matches_uninterrupted_run() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = validated(folder.path(), 6, 4, 24);
    (spec.settings.validate_every, spec.settings.patience) = (7, 2);
    let whole = run(&spec);
    assert!(!whole.waited_for_rows.is_zero());

    let stop = AtomicBool::new(false);
    let mut reports = |_| stop.store(true, Ordering::Relaxed);
    let part = train_until(&spec, &mut reports, &stop).unwrap();
    let pause = part.pause.unwrap();
    assert_eq!((part.steps, pause.steps()), (20, 20));
    let bytes = pause.to_bytes();
    let layout = &part.checkpoint.weights.layout;
    let pause = TrainResumeState::from_bytes(&bytes, layout).unwrap();
    let mut saving = SaveOnce::after(9);
    let saved = train_resumable(&spec, None, Backend::Cpu, &mut saving).unwrap();
    assert_eq!(saved.checkpoint, whole.checkpoint);
    assert_eq!(saved.pause, None);
    let save = saving.saved.clone().unwrap();
    assert_eq!(save.steps(), 9);
    let rest = train_resumable(&spec, Some(save), Backend::Cpu, &mut saving).unwrap();
    assert_eq!(rest.checkpoint, whole.checkpoint);

    let mut resume =
        |spec: &TrainJob| train_resumable(spec, Some(pause.clone()), Backend::Cpu, &mut saving);
    let rest = resume(&spec).unwrap();
    assert_eq!(rest.checkpoint, whole.checkpoint);
    assert_eq!(rest.optimizer, whole.optimizer);
    assert_eq!((rest.steps, rest.pause), (24, None));

    spec.segments
        .push(segment(&job(hex8(), 1, 2, 5), folder.path(), "t"));
    assert_matches!(resume(&spec), Err(TrainError::ResumeMismatch("data")));
    for cut in [0, 7, bytes.len() / 2, bytes.len() - 1] {
        assert!(TrainResumeState::from_bytes(&bytes[..cut], layout).is_err());
    }
    let larger = untrained(hex8(), NetShape::Small, Seed(1), "test").weights;
    assert!(TrainResumeState::from_bytes(&bytes, &larger.layout).is_err());
}

#[test]
fn a_window_beyond_the_memory_is_read_in_samples_and_resumes_in_any() {
    let folder = tempfile::tempdir().unwrap();
    let path = segment(&job(hex8(), 24, 2, 4), folder.path(), "s");
    let mut spec = training(vec![path.clone()], 9);
    spec.settings.batch = 128;
    spec.settings.sample_bytes_max = std::fs::metadata(&path).unwrap().len() / 4;
    let whole = run(&spec);
    assert_eq!((whole.steps, whole.checkpoint.manifest.data.games), (9, 24));
    assert!(whole.gate.is_clean(), "{}", whole.gate);
    for after in 2..=5 {
        let mut saving = SaveOnce::after(after);
        train_resumable(&spec, None, Backend::Cpu, &mut saving).unwrap();
        let rest = train_resumable(&spec, saving.saved.clone(), Backend::Cpu, &mut saving).unwrap();
        assert_eq!(rest.checkpoint, whole.checkpoint, "after {after} steps");
    }

    spec.settings.steps_max = 1;
    let in_first = run(&spec).gate.accepted;
    assert!(in_first < 12 && in_first < whole.gate.accepted);

    // Only a run that reads again can miss the file.
    spec.settings.steps_max = 30;
    let mut remove = |_| drop(std::fs::remove_file(&path));
    let cut = train_until(&spec, &mut remove, &AtomicBool::new(false));
    assert_matches!(cut, Err(TrainError::Segment(_)));
}

#[test]
fn the_manifest_tells_of_games_with_the_pie_rule() {
    let share = |swap| {
        let (folder, mut games) = (tempfile::tempdir().unwrap(), job(hex8(), 1, 2, 4));
        games.settings.swap = swap;
        let outcome = run(&training(vec![segment(&games, folder.path(), "s")], 1));
        let metrics = outcome.checkpoint.manifest.metrics;
        metrics.get(PIE_RULE_SHARE).copied()
    };
    assert_eq!([share(false), share(true)], [None, Some(1.0)]);
}

/// A save from a build that drew other validation rows holds a best loss that later losses cannot be compared with.
#[test]
fn resuming_measures_the_best_weights_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = validated(folder.path(), 6, 4, 6);
    (spec.settings.validate_every, spec.settings.patience) = (3, 1);
    let saved = |rows, pause: Option<TrainResumeState>| {
        let mut spec = spec.clone();
        spec.settings.validation_rows_max = rows;
        let mut saving = SaveOnce::after(if pause.is_some() { 0 } else { 4 });
        train_resumable(&spec, pause, Backend::Cpu, &mut saving).unwrap();
        saving.saved
    };
    let (other, own) = (saved(4, None), saved(16, None));
    assert!(other != own);
    assert!(saved(16, other) == own);
}

/// A worker looks for the fault among the causes of a job's error.
#[test]
fn a_device_fault_is_the_source_of_its_error() {
    let reason = "out of memory".to_owned();
    let error = TrainError::from(DeviceFault { reason });
    let source = std::error::Error::source(&error).unwrap();
    assert!(source.is::<DeviceFault>());
}

#[test]
fn early_stopping_restores_best_weights() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = validated(folder.path(), 12, 6, 400);
    // The network soon knows the winners of so few games by heart.
    spec.settings.value_target.search_share = 0.0;
    (spec.settings.validate_every, spec.settings.patience) = (4, 2);
    spec.settings.optimizer = OptimizerSettings {
        rate: 5e-3,
        warmup_steps: 1,
        ..OptimizerSettings::default()
    };
    let stopped = run(&spec);
    assert!(stopped.steps < 400, "it never got worse");
    spec.settings.patience = u32::MAX;
    let is_earlier = (1..stopped.steps / 4 - 1).rev().any(|checks| {
        spec.settings.steps_max = 4 * checks;
        let earlier = run(&spec);
        let weights = spec.settings.loss.for_validation();
        let loss = |losses: Option<HeadLosses>| losses.unwrap().total(&weights);
        assert!(loss(stopped.validation) <= loss(earlier.validation));
        stopped.checkpoint.weights == earlier.checkpoint.weights
    });
    assert!(is_earlier);
}

#[test]
fn a_flat_validation_loss_does_not_end_a_training() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = validated(folder.path(), 6, 6, 12);
    (spec.settings.validate_every, spec.settings.patience) = (1, 2);
    spec.settings.optimizer.rate = 0.0;
    let outcome = run(&spec);
    assert_eq!((outcome.steps, outcome.validation.is_some()), (12, true));
}

#[test]
fn a_parent_of_a_larger_shape_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let segments = vec![segment(&job(hex8(), 1, 2, 7), folder.path(), "s")];
    let mut spec = training(segments, 1);
    spec.parent = Some(untrained(hex8(), NetShape::Small, Seed(1), "test"));
    let refused = train(&spec);
    assert_matches!(refused, Err(TrainError::LargerParent(_)));
}

/// The worker may still have the parent's optimiser, which does not fit.
#[test]
fn a_larger_shape_trains_on_from_a_smaller_parent() {
    let folder = tempfile::tempdir().unwrap();
    let segments = vec![segment(&job(hex8(), 1, 2, 7), folder.path(), "s")];
    let first = run(&training(segments.clone(), 2));
    let mut spec = training(segments, 1);
    (spec.shape, spec.parent) = (NetShape::Small, Some(first.checkpoint.clone()));
    spec.optimizer = Some(first.optimizer);
    let manifest = run(&spec).checkpoint.manifest;
    assert_eq!(manifest.parent, Some(first.checkpoint.manifest.weights));
    assert_eq!((manifest.dims.channels, manifest.steps), (64, 3));
}

#[test]
fn all_segments_are_used_without_window_settings() {
    let folder = tempfile::tempdir().unwrap();
    let segments = ["a", "b"].map(|name| {
        let seed = u64::from(name.as_bytes()[0]);
        segment(&job(hex8(), 1, 2, seed), folder.path(), name)
    });
    let mut spec = training(segments.to_vec(), 1);
    let segments_used = |spec: &TrainJob| run(spec).checkpoint.manifest.data.segments;
    spec.settings.window = Some(WindowSettings {
        floor_rows: 1,
        power: 0.0,
    });
    assert_eq!(segments_used(&spec), 1);
    spec.settings.window = None;
    assert_eq!(segments_used(&spec), 2);
}

#[test]
fn training_without_valid_rows_fails() {
    let folder = tempfile::tempdir().unwrap();
    let path = segment(&job(hex8(), 1, 2, 4), folder.path(), "s");
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let job = training(vec![path], 1);
    let error = train(&job).unwrap_err();
    assert_matches!(error, TrainError::NoRows { .. }, "{error}");
    assert!(error.to_string().contains("Damaged"), "{error}");
}
