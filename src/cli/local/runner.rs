//! Runs jobs without a cluster, by building from the command line the assignment that a worker would provide.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::Builder;

use anyhow::Context;
use indicatif::ProgressBar;
use riftmesh_api::payload::Payload;
use riftmesh_base::{BlobHash, ConfigurationName, JobId, Millis, Seed};
use riftmesh_learning::Backend;
use riftmesh_learning::net::checkpoint::Manifest;
use riftmesh_node::runtime::fault::MachineFault;
use riftmesh_selfplay::runner::assignment::{Assignment, JobOutput};
use riftmesh_selfplay::runner::run::{self, ProgressReport};
use riftmesh_selfplay::runner::training::TrainTuning;

use super::LocalArgs;
use super::output_dir::TrainingOutputDir;
use crate::builtin;
use crate::cli::common::files::make_folder;
use crate::cli::common::model_files::{ModelFiles, read_manifest, read_model};
use crate::interrupt::stop_flag;
use crate::output::{counting_bar, eprint_line};

/// The folder of optimiser states next to a model, laid out as on a worker.
const OPTIMIZERS: &str = "optimizers";

/// The checkpoint interval, which bounds the training lost in a crash.
const SAVE_EVERY: Millis = Millis::from_secs(120);

pub struct LocalRunner {
    pub seed: Seed,
    pub device: Backend,
    /// The training overrides for later jobs. They are part of the job id.
    pub tuning: TrainTuning,
    pub configuration: ConfigurationName,
    inputs: BTreeMap<BlobHash, PathBuf>,
    manifests: BTreeMap<BlobHash, PathBuf>,
    /// Copies of the built-in network, because jobs read files.
    unpacked: Vec<tempfile::TempDir>,
    stop: Arc<AtomicBool>,
}

impl LocalRunner {
    /// Creates a runner for one configuration. From now on Ctrl-C stops the work instead of killing the process.
    pub fn new(args: &LocalArgs, configuration: &ConfigurationName) -> anyhow::Result<Self> {
        let device = args.backend()?;
        let stop = stop_flag(|| {
            eprint_line("stopping; finished work is kept (Ctrl-C again to exit immediately)")
        })?;
        Ok(Self {
            seed: Seed(args.seed),
            device,
            tuning: TrainTuning::default(),
            configuration: configuration.clone(),
            inputs: BTreeMap::new(),
            manifests: BTreeMap::new(),
            unpacked: Vec::new(),
            stop,
        })
    }

    /// Adds the model at `path` as an input and returns its hash.
    pub fn add_model(&mut self, path: &Path) -> anyhow::Result<BlobHash> {
        let files = match builtin::is_named(path) {
            true => self.unpack_builtin()?,
            false => ModelFiles::find(path, None)?,
        };
        let hash = read_manifest(&files.manifest)?.weights;
        self.manifests.insert(hash, files.manifest);
        self.inputs.insert(hash, files.weights);
        Ok(hash)
    }

    fn unpack_builtin(&mut self) -> anyhow::Result<ModelFiles> {
        let folder = tempfile::tempdir().context("cannot unpack the built-in network")?;
        let [manifest, weights] = ["manifest", "weights"].map(|name| folder.path().join(name));
        builtin::network((&self.configuration).try_into()?)?.write(&manifest, &weights)?;
        self.unpacked.push(folder);
        Ok(ModelFiles { manifest, weights })
    }

    pub fn manifest(&self, path: &Path) -> anyhow::Result<Manifest> {
        Ok(read_model(path, (&self.configuration).try_into()?)?.manifest)
    }

    /// Adds the file at `path` as an input and returns its hash.
    pub fn add_file(&mut self, path: &Path) -> anyhow::Result<BlobHash> {
        let mut hasher = blake3::Hasher::new();
        let read = fs::File::open(path).and_then(|file| hasher.update_reader(file).map(drop));
        read.with_context(|| path.display().to_string())?;
        let hash = BlobHash(*hasher.finalize().as_bytes());
        self.inputs.insert(hash, path.to_owned());
        Ok(hash)
    }

    /// Copies the optimiser state of the model at `parent`, if any, to `out`, so that training continues with it.
    pub fn take_optimizer(&self, parent: &Path, model: BlobHash, out: &Path) -> anyhow::Result<()> {
        let folder = if parent.is_dir() {
            parent
        } else {
            parent.parent().unwrap_or(Path::new("."))
        };
        let name = format!("{model}.safetensors");
        let (from, to) = (folder.join(OPTIMIZERS).join(&name), out.join(OPTIMIZERS));
        if from.is_file() && folder != out {
            fs::create_dir_all(&to).with_context(|| to.display().to_string())?;
            fs::copy(&from, to.join(&name)).with_context(|| from.display().to_string())?;
        }
        Ok(())
    }

    /// Derives a job id. The same payload, number and model give the same id and so the same games. Other jobs get
    /// different ids, so that their games are not mistaken for duplicates.
    pub fn job(&self, order: &Payload, number: u64, model: Option<BlobHash>) -> JobId {
        let start = |hash: BlobHash| u64::from_le_bytes(hash.0.as_chunks().0[0]);
        let configuration = BlobHash::of(self.configuration.as_str().as_bytes());
        let mut seed = self.seed;
        if let Some(rate) = self.tuning.rate {
            seed = seed.derive("rate", rate.to_bits().into());
        }
        if let Some(rows) = self.tuning.window_rows {
            seed = seed.derive("window", rows);
        }
        let seed = seed
            .derive("local job", number)
            .derive("configuration", start(configuration))
            .derive("order", start(BlobHash::of(order.to_json().as_bytes())))
            .derive("model", model.map_or(0, start));
        JobId(seed.0)
    }

    pub fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Runs a job with its files in `out` and reports progress to `listener`. An interrupted run of the same job is
    /// resumed. A trained network replaces an existing network; see [`TrainingOutputDir::check`].
    pub fn run(
        &self,
        job: JobId,
        mut payload: Payload,
        champion: Option<BlobHash>,
        out: &Path,
        listener: &mut dyn run::JobListener,
    ) -> anyhow::Result<JobOutput> {
        let seed = payload.job_seed(job);
        let (place, resume) = match &mut payload {
            Payload::Selfplay { .. } => (None, latest_games(out)),
            Payload::Train(order) => {
                // This comes after the job's id, so that a training that an earlier release began is still resumed.
                order.recipe.get_or_insert_default();
                let place = TrainingOutputDir::new(out, job, seed, order.parent);
                let pause = place.checkpoint();
                (Some(place), pause)
            }
            Payload::Evaluate { .. } => (None, None),
        };
        let work_dir = place.as_ref().map_or(out, |place| place.work_dir.as_path());
        make_folder(work_dir)?;
        let assignment = Assignment {
            job,
            configuration: self.configuration.clone(),
            seed,
            payload,
            champion,
            inputs: self.inputs.clone(),
            manifests: self.manifests.clone(),
            missing: BTreeSet::new(),
            resume,
            out: work_dir.to_owned(),
            optimizers: out.join(OPTIMIZERS),
            device: self.device.to_string(),
            cores: 0,
            save_every: Some(SAVE_EVERY),
            gpu_use: Default::default(),
        };
        let outcome = run::run_tuned(&assignment, self.tuning, listener, &self.stop);
        let outcome = outcome.map_err(|error| match error.cause {
            run::FailureCause::Machine(MachineFault::NoDevice) => anyhow::anyhow!(
                "{:#}; check the GPU's driver and free memory, then run the command again",
                error.error
            ),
            _ => error.error,
        })?;
        match place {
            Some(place) => place.store_outcome(outcome),
            // Self-play resumes from the segment alone, so there is nothing else to keep.
            None => Ok(outcome.made),
        }
    }

    /// Runs jobs of one kind concurrently, one thread each, with a shared progress bar of `total` units. Fails with the
    /// error of the first job that failed.
    pub fn run_all(
        &self,
        unit: &str,
        total: u64,
        jobs: &[(JobId, Payload, PathBuf)],
        champion: Option<BlobHash>,
    ) -> anyhow::Result<Vec<JobOutput>> {
        let bar = Bar::new(unit, total, jobs.len())?;
        // No job begins until all have a thread, so that a lack of threads is reported at once.
        let all_started = OnceLock::<bool>::new();
        let run_one = |number: usize| {
            anyhow::ensure!(*all_started.wait(), "another job has no thread");
            let (job, payload, out) = &jobs[number];
            let mut listener = |advance: ProgressReport| bar.advance(number, advance);
            self.run(*job, payload.clone(), champion, out, &mut listener)
        };
        std::thread::scope(|scope| {
            let start = |number| Builder::new().spawn_scoped(scope, move || run_one(number));
            let threads: std::io::Result<Vec<_>> = (0..jobs.len()).map(start).collect();
            all_started.get_or_init(|| threads.is_ok());
            let advice = || format!("cannot start {} threads; give fewer --workers", jobs.len());
            let threads = threads.with_context(advice)?;
            // All are joined first, because the scope would replace the panic of a thread that is not.
            let ends = Vec::from_iter(threads.into_iter().map(|thread| thread.join()));
            let ends: Result<Vec<_>, _> = ends.into_iter().collect();
            let ends = ends.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            ends.into_iter().collect()
        })
    }
}

/// Returns the finished or partial segment that an earlier run left in `out`. If both exist the larger has more games,
/// because each run starts by copying the games it found.
fn latest_games(out: &Path) -> Option<PathBuf> {
    let names = ["games.segment", "games.segment.part"].map(|name| out.join(name));
    let sized = |file: PathBuf| Some((file.metadata().ok()?.len(), file));
    let files = names.into_iter().filter_map(sized);
    files.max().map(|(_, file)| file)
}

/// Shows the count, the rate, the remaining time and the jobs' own metrics on stderr, until it is dropped.
pub struct Bar {
    bar: ProgressBar,
    /// The latest progress of each job.
    parts: Mutex<Vec<ProgressReport>>,
}

impl Bar {
    /// Creates a bar for `jobs` jobs that together do `total` units of work, such as games.
    pub fn new(unit: &str, total: u64, jobs: usize) -> anyhow::Result<Self> {
        let none = ProgressReport {
            done: 0,
            total: 0,
            figures: Vec::new(),
        };
        Ok(Self {
            bar: counting_bar(total, &format!("{{pos}}/{{len}} {unit}, {{per_sec}}"))?,
            parts: Mutex::new(vec![none; jobs]),
        })
    }

    pub fn advance(&self, number: usize, advance: ProgressReport) {
        // Poisoning is harmless, because each value is replaced as a whole.
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        if let [_] = parts[..] {
            // A single job may have less to do than was requested.
            self.bar.set_length(advance.total);
        }
        parts[number] = advance;
        self.bar
            .set_position(parts.iter().map(|part| part.done).sum());
        self.bar.set_message(figures(&parts));
    }
}

/// Formats the combined metrics of all jobs: counts are summed and means are averaged.
fn figures(parts: &[ProgressReport]) -> String {
    let mut texts = Vec::new();
    let started: Vec<_> = parts.iter().filter(|part| part.total > 0).collect();
    let names = started.first().map_or(&[][..], |part| &part.figures);
    for (index, (name, _)) in names.iter().enumerate() {
        let values = started.iter().filter_map(|part| part.figures.get(index));
        let sum: f64 = values.map(|(_, value)| value).sum();
        texts.push(match *name {
            "rows" | "evaluations/s" | "wins" | "losses" => format!("{name} {sum:.0}"),
            _ => format!("{name} {:.3}", sum / started.len() as f64),
        });
    }
    texts.join("  ")
}

#[cfg(test)]
mod tests {
    use riftmesh_api::payload::{InitialPlayer, TrainParameters};
    use riftmesh_base::EngineMix;
    use riftmesh_learning::NetShape;
    use riftmesh_learning::games::segment::{Segment, SegmentWriter};
    use riftmesh_selfplay::runner::save::CHECKPOINT_FILE;

    use super::*;

    /// Creates a runner that installs no signal handlers.
    fn runner() -> LocalRunner {
        LocalRunner {
            seed: Seed(1),
            device: Backend::Cpu,
            tuning: TrainTuning::default(),
            configuration: "hex8_2p".parse().unwrap(),
            inputs: BTreeMap::new(),
            manifests: BTreeMap::new(),
            unpacked: Vec::new(),
            stop: Arc::default(),
        }
    }

    fn games(runner: &LocalRunner, out: &Path) -> (PathBuf, u32) {
        let payload = Payload::Selfplay {
            beginner: InitialPlayer::Heuristic,
            seed: runner.seed,
            games: 5,
            simulations: 2,
            full_percent: 100,
            shape: NetShape::Tiny,
            engine: EngineMix::default(),
            temperature: None,
            progress_percent: 0,
            pie_rule: false,
            recipe: None,
        };
        let job = runner.job(&payload, 0, None);
        let mut listener = |_: ProgressReport| {};
        match runner.run(job, payload, None, out, &mut listener).unwrap() {
            JobOutput::Segment { file, earlier, .. } => (file, earlier),
            other => panic!("{other:?}"),
        }
    }

    /// A rerun plays only the missing games, whether or not the interrupted run closed its segment.
    #[test]
    fn interrupted_self_play_resumes() {
        let work_dir = tempfile::tempdir().unwrap();
        let (work_dir, runner) = (work_dir.path(), runner());
        let (whole, earlier) = games(&runner, &work_dir.join("whole"));
        assert_eq!(earlier, 0);
        let whole = Segment::read(&whole).unwrap();
        let part = |name: &str, count: usize| {
            fs::create_dir_all(work_dir.join(name)).unwrap();
            let file = work_dir.join(name).join("games.segment");
            let mut writer = SegmentWriter::create(&file, &whole.header).unwrap();
            whole.games[..count]
                .iter()
                .for_each(|game| writer.push(game).unwrap());
            writer
        };
        part("stopped", 2).finish().unwrap();
        part("killed", 1).finish().unwrap();
        drop(part("killed", 3));
        for (name, had) in [("stopped", 2), ("killed", 3), ("whole", 5)] {
            let (file, earlier) = games(&runner, &work_dir.join(name));
            assert_eq!(earlier, had, "{name}");
            let mut games = Segment::read(&file).unwrap().games;
            games.sort_by_key(|game| game.number);
            let mut expected = whole.games.clone();
            expected.sort_by_key(|game| game.number);
            assert_eq!(games, expected, "{name}");
        }
    }

    /// Resumed training produces the same network as uninterrupted training. A different learning rate starts a new
    /// run, which replaces the existing network only once it completes.
    #[test]
    fn interrupted_training_resumes() {
        let work_dir = tempfile::tempdir().unwrap();
        let (work_dir, mut runner) = (work_dir.path(), runner());
        let (file, _) = games(&runner, &work_dir.join("games"));
        let segment = runner.add_file(&file).unwrap();
        let train = |runner: &LocalRunner, out: &str, stop: Stop| {
            let payload = Payload::Train(TrainParameters {
                seed: runner.seed,
                shape: NetShape::Tiny,
                parent: None,
                segments: vec![segment],
                list: None,
                rate: None,
                steps: 30,
                batch: 8,
                rows: 0,
                recipe: None,
            });
            runner.stop.store(stop == Stop::AtOnce, Ordering::Relaxed);
            // The first report comes after twenty steps.
            let mut listener =
                |_: ProgressReport| runner.stop.store(stop != Stop::Never, Ordering::Relaxed);
            let job = runner.job(&payload, 0, None);
            match runner.run(job, payload, None, &work_dir.join(out), &mut listener) {
                Ok(JobOutput::Model {
                    weights,
                    steps,
                    earlier,
                    ..
                }) => (fs::read(weights).unwrap(), steps, earlier),
                other => panic!("{other:?}"),
            }
        };
        let paused = || {
            let folders = fs::read_dir(work_dir.join("part")).unwrap().flatten();
            folders
                .filter(|one| one.path().join(CHECKPOINT_FILE).exists())
                .count()
        };
        let kept = || fs::read(work_dir.join("part/weights")).unwrap();
        let whole = train(&runner, "whole", Stop::Never);
        let part = train(&runner, "part", Stop::Reported);
        assert_eq!((part.1, part.2, paused()), (20, 0, 1));
        assert!(kept() == part.0, "the network as it was then is not there");
        let rest = train(&runner, "part", Stop::Never);
        assert_eq!((rest.1, rest.2, paused()), (30, 20, 0));
        assert!(rest.0 == whole.0, "the weights differ");
        runner.tuning.rate = Some(1e-3);
        for (stop, steps) in [(Stop::AtOnce, 0), (Stop::Reported, 20)] {
            let other = train(&runner, "part", stop);
            assert_eq!((other.1, other.2), (steps, 0));
            assert!(kept() == whole.0, "replaced after {steps} steps of 30");
        }
        let other = train(&runner, "part", Stop::Never);
        assert_eq!((other.1, other.2), (30, 20));
        assert!(other.0 != whole.0, "the learning rate changed nothing");
        assert!(kept() == other.0, "the new network is not there");
    }

    #[derive(Clone, Copy, PartialEq)]
    enum Stop {
        Never,
        AtOnce,
        /// At the first progress report.
        Reported,
    }

    #[test]
    fn counts_are_summed_and_means_averaged() {
        let part = |rows, batch| ProgressReport {
            done: 1,
            total: 4,
            figures: vec![("rows", rows), ("batch", batch)],
        };
        assert_eq!(
            figures(&[part(10.0, 4.0), part(20.0, 2.0)]),
            "rows 30  batch 3.000"
        );
        assert_eq!(figures(&[]), "");
    }
}
