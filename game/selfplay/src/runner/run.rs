//! The three runners: self-play, training, evaluation. Each turns an assignment into calls of the learning crate and
//! its result into files.

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::Context;
use riftmesh_base::build::name_and_version;
use riftmesh_base::{BlobHash, Seed};
use riftmesh_learning::CheckpointError;
use riftmesh_learning::device::choice::{Backend, Gpu, panic_text};
use riftmesh_learning::device::{DeviceFault, fault_of};
use riftmesh_learning::games::segment::SegmentError;
use riftmesh_learning::net::checkpoint::Checkpoint;
use riftmesh_learning::net::weights::NetShape;
use riftmesh_learning::players::engine::Play;
use riftmesh_learning::selfplay::SelfPlaySettings;
use riftmesh_learning::train::resume::TrainResumeState;
use riftmesh_learning::train::{TrainError, untrained};
use riftmesh_rules::Configuration;
use riftmesh_search::TemperatureSchedule;

use super::assignment::{Assignment, JobOutput};
use super::implied::imply_recipe;
use super::training::TrainTuning;
use riftmesh_api::payload::Payload;
use riftmesh_node::runtime::fault::MachineFault;
use riftmesh_node::worker::wire::{ChildLine, Saved};

/// Games in play at a time: one batch of the evaluator.
pub const CONCURRENT: usize = 32;
/// The minimum interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between heartbeats when there is no progress to report.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct JobError {
    pub error: anyhow::Error,
    pub cause: FailureCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureCause {
    /// The cause is unknown, so a retry may help.
    Unknown,
    /// The job itself is invalid, so a retry cannot help.
    Job,
    /// This machine cannot run the job. The job is released without using up an attempt.
    Machine(MachineFault),
}

impl JobError {
    /// Returns the line that tells the node of this error.
    pub(super) fn line(&self) -> ChildLine {
        ChildLine::Failed {
            error: format!("{:#}", self.error),
            retry: self.cause != FailureCause::Job,
            machine: match self.cause {
                FailureCause::Machine(fault) => Some(fault),
                FailureCause::Unknown | FailureCause::Job => None,
            },
        }
    }

    /// True if the GPU has failed, and so cannot be trusted with any job.
    pub(super) fn is_of_gpu(&self) -> bool {
        use MachineFault::{NoDevice, NoGpuMemory};
        matches!(self.cause, FailureCause::Machine(NoDevice | NoGpuMemory))
    }
}

impl From<anyhow::Error> for JobError {
    fn from(error: anyhow::Error) -> Self {
        let cause = machine_fault(&error).map_or(FailureCause::Unknown, FailureCause::Machine);
        Self { error, cause }
    }
}

/// Marks an error as not retryable.
pub(super) fn permanent(error: impl Into<anyhow::Error>) -> JobError {
    let (error, cause) = (error.into(), FailureCause::Job);
    JobError { error, cause }
}

pub(super) fn no_device(error: anyhow::Error) -> JobError {
    let cause = FailureCause::Machine(MachineFault::NoDevice);
    JobError { error, cause }
}

/// Describes the failure of a GPU in the words of its driver.
pub(super) fn gpu_failure(gpu: Gpu, fault: &DeviceFault) -> JobError {
    match fault.is_lack_of_memory() {
        true => JobError {
            error: anyhow::anyhow!("a job did not fit the memory of {gpu}: {}", fault.reason),
            cause: FailureCause::Machine(MachineFault::NoGpuMemory),
        },
        false => no_device(anyhow::anyhow!("{gpu} failed: {}", fault.reason)),
    }
}

/// Replaces an error with the failure of the GPU, if that is its cause.
fn blame_gpu(error: JobError, backend: Backend) -> JobError {
    let Backend::Gpu(gpu) = backend else {
        return error;
    };
    let mut causes = error.error.chain();
    let named = causes.find_map(|cause| match cause.downcast_ref() {
        Some(TrainError::Device(fault)) => Some(fault),
        _ => cause.downcast_ref::<DeviceFault>(),
    });
    let fault = named.cloned().or_else(|| fault_of(gpu));
    fault.map_or(error, |fault| gpu_failure(gpu, &fault))
}

fn panicked(text: &str) -> JobError {
    JobError {
        error: anyhow::anyhow!("the job panicked: {text}"),
        cause: MachineFault::of_panic(text).map_or(FailureCause::Unknown, FailureCause::Machine),
    }
}

/// The progress of a job, in games or training steps.
#[derive(Debug, Clone, PartialEq)]
pub struct ProgressReport {
    pub done: u64,
    pub total: u64,
    /// Named statistics, such as training losses, self-play rows or match wins.
    pub figures: Vec<(&'static str, f64)>,
}

pub trait JobListener {
    fn advance(&mut self, advance: ProgressReport);
    fn saved(&mut self, saved: Saved);
    /// Called as a heartbeat when there is no progress to report.
    fn working(&mut self) {}
    /// Called before each step of a training.
    fn trains_on(&mut self, _rows: u32) {}
}

/// For jobs that are not asked to save; see [`Assignment::save_every`].
impl<F: FnMut(ProgressReport)> JobListener for F {
    fn advance(&mut self, advance: ProgressReport) {
        self(advance);
    }

    fn saved(&mut self, _saved: Saved) {}
}

/// Rate-limits the reports to a [`JobListener`].
pub(super) struct Progress<'a> {
    pub(super) listener: &'a mut dyn JobListener,
    last_report: Option<Instant>,
    /// The time of the last report or heartbeat.
    last_heartbeat: Instant,
    pub(super) stop: &'a AtomicBool,
}

impl Progress<'_> {
    /// Sends a rate-limited heartbeat. Call it during work that can take minutes between progress reports.
    pub(super) fn working(&mut self) {
        if self.last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
            self.last_heartbeat = Instant::now();
            self.listener.working();
        }
    }

    pub(super) fn report(&mut self, done: u64, total: u64, figures: &[(&'static str, f64)]) {
        let is_due = |last: Instant| last.elapsed() >= REPORT_INTERVAL;
        if done == total || self.last_report.is_none_or(is_due) {
            self.last_heartbeat = Instant::now();
            self.last_report = Some(self.last_heartbeat);
            let figures = figures.to_vec();
            self.listener.advance(ProgressReport {
                done,
                total,
                figures,
            });
        }
    }
}

pub(super) struct JobContext<'a> {
    pub(super) assignment: &'a Assignment,
    pub(super) configuration: Configuration,
    pub(super) backend: Backend,
    pub(super) tuning: TrainTuning,
}

#[derive(Debug)]
pub struct JobOutcome {
    /// The output, which is partial if the job was stopped.
    pub made: JobOutput,
    pub left: RemainingWork,
}

#[derive(Debug)]
pub enum RemainingWork {
    /// The job is complete.
    Nothing,
    /// Another attempt can resume from this point.
    Rest(ResumePoint),
    /// Another attempt must start from scratch.
    All,
}

#[derive(Debug)]
pub enum ResumePoint {
    /// The output segment holds this many finished games.
    Games(u64),
    /// A training run between two steps.
    Training(Box<TrainResumeState>),
}

/// Runs an assignment. When `stop` is set, returns soon with the partial output: finished games, the current network,
/// or finished pairs of match games.
///
/// A panic becomes a [`JobError`]. After a failure, files may be left in the scratch directory.
pub fn run(
    assignment: &Assignment,
    listener: &mut dyn JobListener,
    stop: &AtomicBool,
) -> Result<JobOutcome, JobError> {
    run_tuned(assignment, TrainTuning::default(), listener, stop)
}

pub fn run_tuned(
    assignment: &Assignment,
    tuning: TrainTuning,
    listener: &mut dyn JobListener,
    stop: &AtomicBool,
) -> Result<JobOutcome, JobError> {
    // The node has chosen the device, and the caller has run its self-test.
    let device = || Ok(Backend::resolve(assignment.device.parse()?)?);
    let backend = caught(|| device().map_err(no_device))?;
    let work = || {
        let configuration =
            Configuration::try_from(&assignment.configuration).map_err(permanent)?;
        let context = JobContext {
            assignment,
            configuration,
            backend,
            tuning,
        };
        context.run(&mut Progress {
            listener,
            last_report: None,
            last_heartbeat: Instant::now(),
            stop,
        })
    };
    caught(work).map_err(|error| blame_gpu(error, backend))
}

fn caught<T>(work: impl FnOnce() -> Result<T, JobError>) -> Result<T, JobError> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| panicked(&panic_text(panic.as_ref())))?
}

impl JobContext<'_> {
    fn run(&self, progress: &mut Progress<'_>) -> Result<JobOutcome, JobError> {
        let configuration = self.configuration;
        match &self.assignment.payload {
            Payload::Selfplay {
                beginner,
                seed,
                games,
                simulations,
                full_percent,
                shape,
                engine,
                temperature,
                progress_percent,
                pie_rule,
                recipe,
            } => {
                let player = self.player(*beginner, *shape, *seed)?;
                let mut settings = SelfPlaySettings {
                    games: (*games).into(),
                    concurrent: CONCURRENT.min(*games as usize),
                    play: Play::Mix {
                        engines: *engine,
                        simulations: *simulations,
                    },
                    full_share: f64::from(*full_percent) / 100.0,
                    recipe: recipe.unwrap_or_default(),
                    temperature: *temperature,
                    progress: f64::from((*progress_percent).min(100)) / 100.0,
                    swap: *pie_rule && configuration.players() == 2,
                };
                if recipe.is_none() {
                    let network = player.as_ref().map(|network| &network.manifest);
                    imply_recipe(&mut settings, configuration.board(), *beginner, network);
                }
                let until = settings.recipe.opening;
                let during_opening = TemperatureSchedule::Step { value: 1.0, until };
                settings.temperature.get_or_insert(during_opening);
                if self.assignment.champion.is_none() {
                    // A beginner's policy is too poor for a narrow root, and its values too rough to outweigh it.
                    let recipe = &mut settings.recipe;
                    (recipe.opening, recipe.root_visits, recipe.value_weight) = (0, 1, 1);
                    recipe.material_percent = 0;
                }
                self.selfplay(player.as_ref(), settings, progress)
            }
            Payload::Train(order) => self.train(order, progress),
            Payload::Evaluate {
                seed,
                shape,
                candidate,
                opponent,
                games,
            } => {
                let untrained = |draw| self.untrained(*shape, *seed, draw);
                self.judge([candidate, opponent], *games, &untrained, progress)
            }
        }
    }

    pub(super) fn untrained(&self, shape: NetShape, run_seed: Seed, draw: u64) -> Checkpoint {
        let seed = run_seed.derive("untrained", draw);
        untrained(self.configuration, shape, seed, &name_and_version())
    }

    pub(super) fn checkpoint(&self, model: &BlobHash) -> Result<Checkpoint, JobError> {
        let (manifest, name) = (self.assignment.manifests.get(model), model.short());
        let manifest = manifest.with_context(|| format!("model {name} has no manifest"))?;
        let checkpoint = Checkpoint::read(manifest, &self.input(model)?);
        Ok(checkpoint.with_context(|| format!("model {name}"))?)
    }

    pub(super) fn input(&self, hash: &BlobHash) -> Result<PathBuf, JobError> {
        let path = self.assignment.inputs.get(hash).cloned();
        Ok(path.with_context(|| format!("the job is missing its input {}", hash.short()))?)
    }
}

/// Writes a line to stderr. The parent node includes the end of stderr in its error if this process crashes.
pub(super) fn print_warning(text: &str) {
    if let Err(error) = writeln!(std::io::stderr(), "{text}") {
        tracing::debug!(%error, "stderr");
    }
}

/// Returns the fault behind an error, if it is the machine's and not the job's. The errors of the learning crate keep
/// their causes to themselves, so they are opened here.
fn machine_fault(error: &anyhow::Error) -> Option<MachineFault> {
    let io = error.chain().find_map(|cause| {
        let segment = match cause.downcast_ref() {
            Some(TrainError::Segment(error)) => Some(error),
            _ => cause.downcast_ref(),
        };
        match (segment, cause.downcast_ref()) {
            (Some(SegmentError::Io { reason, .. }), _)
            | (_, Some(CheckpointError::Io { reason, .. })) => Some(reason),
            _ => None,
        }
    });
    io.map_or_else(|| MachineFault::of(error), MachineFault::of_io)
}

#[cfg(test)]
mod tests {
    use riftmesh_learning::device::choice::GpuKind;
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_fault_of_the_gpu_is_blamed_on_it() {
        let backend = Backend::Gpu(Gpu {
            number: 902,
            ..Gpu::first(GpuKind::Simulated)
        });
        let reason = "an illegal memory access".to_owned();
        let training = anyhow::Error::from(TrainError::Device(DeviceFault { reason }));
        let blamed = blame_gpu(permanent(training.context("training")), backend);
        assert_eq!(blamed.cause, FailureCause::Machine(MachineFault::NoDevice));
        assert_eq!(
            blamed.error.to_string(),
            "simulated:902 failed: an illegal memory access"
        );
        let other = blame_gpu(panicked("index out of bounds"), backend);
        assert_eq!(other.cause, FailureCause::Unknown);
    }

    #[test]
    fn disk_errors_and_limits_in_files_of_games_are_machine_faults() {
        let os = |errno: Errno| std::io::Error::from_raw_os_error(errno.raw_os_error());
        let games = SegmentError::Io {
            act: "write",
            path: PathBuf::from("games"),
            reason: os(Errno::NOSPC),
        };
        let games = anyhow::Error::from(games).context("self-play");
        assert_eq!(machine_fault(&games), Some(MachineFault::NoSpace));
        let unread = TrainError::Segment(SegmentError::Io {
            act: "read",
            path: PathBuf::from("games"),
            reason: os(Errno::MFILE),
        });
        let unread = anyhow::Error::from(unread).context("training");
        assert_eq!(machine_fault(&unread), Some(MachineFault::CannotStart));
    }
}
