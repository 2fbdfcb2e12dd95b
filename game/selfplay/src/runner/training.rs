//! Runs training jobs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use riftmesh_base::BlobHash;
use riftmesh_base::build::name_and_version;
use riftmesh_learning::net::checkpoint::{Checkpoint, write_atomically};
use riftmesh_learning::net::weights::Layout;
use riftmesh_learning::step::optimizer::OptimizerState;
use riftmesh_learning::step::optimizer_file::optimizer_from_bytes;
use riftmesh_learning::train::resume::TrainResumeState;
use riftmesh_learning::train::window::WindowSettings;
use riftmesh_learning::train::{
    TrainError, TrainJob, TrainSettings, train_resumable, trained_dims,
};
use riftmesh_userio::path::if_present;

use super::assignment::JobOutput;
use super::implied::implied_training;
use super::run::{
    JobContext, JobError, JobOutcome, Progress, RemainingWork, ResumePoint, permanent,
    print_warning,
};
use super::save::Saver;
use riftmesh_api::payload::TrainParameters;

/// The number of recent optimiser states that a worker keeps for a configuration.
const OPTIMIZERS_KEPT: usize = 8;

/// Overrides for manual training. The learning loop uses the defaults.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct TrainTuning {
    /// The peak learning rate. `None` uses the default for the network's shape.
    pub rate: Option<f32>,
    /// Limits training to the newest segments with this many rows in total. `None` uses all segments.
    pub window_rows: Option<u64>,
}

impl TrainTuning {
    fn settings(&self, order: &TrainParameters, parent: Option<&Checkpoint>) -> TrainSettings {
        let mut settings = match &order.recipe {
            // The loop draws each row too rarely to need an early stop.
            Some(recipe) => TrainSettings {
                patience: u32::MAX,
                ..TrainSettings::of(order.shape, recipe)
            },
            None => implied_training(order.shape, parent.map(|parent| &parent.manifest)),
        };
        (settings.batch, settings.steps_max) = (order.batch as usize, order.steps);
        settings.window = self.window_rows.map(|floor_rows| WindowSettings {
            floor_rows,
            power: 0.0,
        });
        settings.optimizer.rate = self.rate.or(order.rate).unwrap_or(settings.optimizer.rate);
        settings
    }
}

impl JobContext<'_> {
    pub(super) fn train(
        &self,
        order: &TrainParameters,
        progress: &mut Progress<'_>,
    ) -> Result<JobOutcome, JobError> {
        let named = order.segments.len();
        let missing = self.assignment.missing.len();
        if 2 * missing > named {
            return Err(permanent(anyhow::anyhow!(
                "{missing} of the {named} segments of this training are lost, and it needs at least half of \
                 them; train on newer ones"
            )));
        }
        let parent = order.parent.map(|it| self.checkpoint(&it)).transpose()?;
        let optimizer = parent.as_ref().and_then(|parent| self.optimizer(parent));
        let settings = self.tuning.settings(order, parent.as_ref());
        let segments = order.segments.iter();
        let kept = segments.filter(|hash| !self.assignment.missing.contains(*hash));
        let job = TrainJob {
            configuration: self.configuration,
            shape: order.shape,
            segments: kept.map(|it| self.input(it)).collect::<Result<_, _>>()?,
            parent,
            optimizer,
            seed: self.assignment.seed,
            settings,
            revision: name_and_version(),
        };
        let pause = self.paused_training(&job);
        let mut earlier = pause.as_ref().map_or(0, TrainResumeState::steps);
        let mut follower = Saver::new(progress, self.assignment, order.batch);
        let outcome = match train_resumable(&job, pause, self.backend, &mut follower) {
            Err(error @ TrainError::ResumeMismatch(_)) => {
                print_warning(&format!("{error}; training starts from scratch"));
                earlier = 0;
                train_resumable(&job, None, self.backend, &mut follower)
            }
            outcome => outcome,
        };
        let mut outcome = outcome.context("training")?;
        let manifest = &mut outcome.checkpoint.manifest;
        manifest.recipe = order.recipe;
        if missing > 0 {
            let name = "missing_segments".to_owned();
            manifest.metrics.insert(name, missing as f64);
        }
        let [weights, manifest] = ["weights", "manifest"].map(|it| self.assignment.out.join(it));
        let network = &outcome.checkpoint;
        network.write(&manifest, &weights).context("checkpoint")?;
        self.keep_optimizer(network.manifest.weights, &outcome.optimizer_bytes())?;
        let made = JobOutput::Model {
            weights,
            manifest,
            steps: network.manifest.steps,
            earlier,
            missing,
            gate: outcome.gate,
        };
        let left = match outcome.pause.take() {
            None => RemainingWork::Nothing,
            Some(pause) if pause.steps() == 0 => RemainingWork::All,
            Some(pause) => RemainingWork::Rest(ResumePoint::Training(Box::new(pause))),
        };
        Ok(JobOutcome { made, left })
    }

    /// Loads the checkpoint of an earlier attempt, if there is one.
    fn paused_training(&self, job: &TrainJob) -> Option<TrainResumeState> {
        let path = self.assignment.resume.as_ref()?;
        let layout = Layout::new(trained_dims(job));
        let pause = fs::read(path)
            .map_err(anyhow::Error::from)
            .and_then(|bytes| Ok(TrainResumeState::from_bytes(&bytes, &layout)?));
        if let Err(error) = &pause {
            print_warning(&format!(
                "the checkpoint cannot be read: {error:#}; training starts from scratch"
            ));
        }
        pause.ok()
    }

    /// Loads the parent's optimiser state, if the parent was trained on this worker. Otherwise the optimiser is reset,
    /// which only costs some steps.
    fn optimizer(&self, parent: &Checkpoint) -> Option<OptimizerState> {
        let model = parent.manifest.weights;
        let bytes = fs::read(self.optimizer_path(model)).ok()?;
        let state = optimizer_from_bytes(&bytes, &parent.weights.layout, model);
        state
            .map_err(|error| print_warning(&format!("the optimiser starts from scratch: {error}")))
            .ok()
    }

    fn keep_optimizer(&self, model: BlobHash, bytes: &[u8]) -> Result<(), JobError> {
        let dir = &self.assignment.optimizers;
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        write_atomically(&self.optimizer_path(model), bytes).context("optimiser state")?;
        Ok(forget_old(dir).with_context(|| format!("cannot tidy {}", dir.display()))?)
    }

    fn optimizer_path(&self, model: BlobHash) -> PathBuf {
        let name = format!("{model}.safetensors");
        self.assignment.optimizers.join(name)
    }
}

/// Removes all but the newest states. The node's other trainings rename and remove files there at any time.
fn forget_old(dir: &Path) -> std::io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some(metadata) = if_present(fs::metadata(&path))? {
            files.push((metadata.modified()?, path));
        }
    }
    files.sort();
    for (_, path) in files.iter().rev().skip(OPTIMIZERS_KEPT) {
        if_present(fs::remove_file(path))?;
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::atomic::AtomicBool;

    use riftmesh_api::payload::{InitialPlayer, Payload};
    use riftmesh_base::{EngineMix, JobId, NetShape, OptimizerKind, Recipe, Seed};
    use riftmesh_learning::games::segment::Segment;
    use riftmesh_rules::Configuration;

    use riftmesh_learning::train::untrained;

    use super::*;
    use crate::runner::assignment::Assignment;
    use crate::runner::run::{FailureCause, ProgressReport, run};

    pub fn assignment(out: &Path, payload: Payload) -> Assignment {
        Assignment {
            job: JobId(1),
            configuration: "hex8_2p".parse().unwrap(),
            payload,
            seed: Seed(2),
            champion: None,
            inputs: BTreeMap::new(),
            manifests: BTreeMap::new(),
            missing: BTreeSet::new(),
            resume: None,
            out: out.to_owned(),
            optimizers: out.join("optimizers"),
            device: "cpu".to_owned(),
            cores: 0,
            save_every: None,
            gpu_use: Default::default(),
        }
    }

    fn made(assignment: &Assignment) -> Result<JobOutput, JobError> {
        let stop = AtomicBool::new(false);
        let outcome = run(assignment, &mut |_: ProgressReport| {}, &stop);
        outcome.map(|outcome| outcome.made)
    }

    #[test]
    fn trainings_can_forget_old_states_together() {
        let folder = tempfile::tempdir().unwrap();
        for number in 0..2_000 {
            fs::write(folder.path().join(number.to_string()), "").unwrap();
        }
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| forget_old(folder.path()).unwrap());
            }
        });
        let left = fs::read_dir(folder.path()).unwrap();
        assert_eq!(left.count(), OPTIMIZERS_KEPT);
    }

    fn some_games(folder: &Path) -> PathBuf {
        let games = Payload::Selfplay {
            beginner: InitialPlayer::Heuristic,
            seed: Seed(7),
            games: 8,
            simulations: 4,
            full_percent: 100,
            shape: NetShape::Tiny,
            engine: EngineMix::default(),
            temperature: None,
            progress_percent: 0,
            pie_rule: false,
            recipe: None,
        };
        let JobOutput::Segment { file, .. } = made(&assignment(folder, games)).unwrap() else {
            panic!("no games");
        };
        file
    }

    fn training_on(segments: Vec<BlobHash>, steps: u64) -> Payload {
        Payload::Train(TrainParameters {
            list: None,
            rate: None,
            seed: Seed(7),
            shape: NetShape::Tiny,
            parent: None,
            segments,
            steps,
            batch: 4,
            rows: 1,
            recipe: None,
        })
    }

    #[test]
    fn a_manifest_records_the_recipe_that_its_job_carried() {
        let folder = tempfile::tempdir().unwrap();
        let (games, file) = (BlobHash::of(b"games"), some_games(folder.path()));
        let train = |recipe| {
            let mut order = assignment(folder.path(), training_on(vec![games], 3));
            order.inputs.insert(games, file.clone());
            if let Payload::Train(order) = &mut order.payload {
                order.recipe = recipe;
            }
            made(&order).unwrap();
            let path = |name| folder.path().join(name);
            Checkpoint::read(&path("manifest"), &path("weights"))
                .unwrap()
                .manifest
        };
        let adamw = Recipe {
            optimizer: OptimizerKind::Adamw,
            ..Recipe::default()
        };
        let [unnamed, usual, other] = [None, Some(Recipe::default()), Some(adamw)].map(train);
        assert_eq!((unnamed.recipe, other.recipe), (None, Some(adamw)));
        assert_eq!(unnamed.weights, usual.weights);
        assert_ne!(usual.weights, other.weights);
        // Stored jobs and manifests hold these bytes.
        let stored = r#"{"opening":15,"root_visits":4,"value_weight":3,"tactics":"off","quick_percent":25,"material_percent":0,"search_target_percent":85,"side_heads_percent":100,"optimizer":"soap"}"#;
        assert_eq!(serde_json::to_string(&usual.recipe).unwrap(), stored);
    }

    /// The hashes are those of `riftmesh selfplay` of 47a9616.
    #[test]
    fn a_stored_job_without_a_recipe_plays_the_games_of_its_release() {
        let folder = tempfile::tempdir().unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let of_version_2 = "tools/bench/frozen/hex8_2p-10";
        let of_version_1 = "tools/bench/frozen/hex8_2p-5";
        let stored = r#"{"do":"selfplay","beginner":"heuristic","seed":7,"games":2,"simulations":8,"shape":"tiny"}"#;
        for (job, network, expected) in [
            (718_057_418_983_688, of_version_2, "d0b0d0cebc8d1655"),
            (12_397_075_216_552_803_894, of_version_1, "2be07d381bafc50d"),
        ] {
            let mut order = assignment(folder.path(), Payload::from_json(stored).unwrap());
            (order.job, order.seed) = (JobId(job), order.payload.job_seed(JobId(job)));
            let network = root.join(network);
            let model = BlobHash::of(&fs::read(network.join("weights")).unwrap());
            order.champion = Some(model);
            order.inputs.insert(model, network.join("weights"));
            order.manifests.insert(model, network.join("manifest"));
            made(&order).unwrap();
            let games = BlobHash::of(&fs::read(folder.path().join("games.segment")).unwrap());
            assert_eq!(&games.to_string()[..16], expected);
        }
    }

    #[test]
    fn a_job_plays_the_same_games_on_the_cpu_and_on_a_simulated_gpu() {
        let folder = tempfile::tempdir().unwrap();
        let payload = r#"{"do":"selfplay","seed":7,"shape":"tiny","games":2,"simulations":4,"full_percent":15,
            "recipe":{"material_percent":70}}"#;
        for configuration in Configuration::ALL {
            // Without a champion, the beginner would play.
            let champion = untrained(configuration, NetShape::Tiny, Seed(1), "");
            let [manifest, weights] = ["manifest", "weights"].map(|name| folder.path().join(name));
            champion.write(&manifest, &weights).unwrap();
            let model = champion.manifest.weights;
            let [on_cpu, on_gpu] = ["cpu", "simulated:40"].map(|device| {
                let mut order = assignment(folder.path(), Payload::from_json(payload).unwrap());
                (order.configuration, order.device) = (configuration.into(), device.to_owned());
                order.champion = Some(model);
                order.inputs.insert(model, weights.clone());
                order.manifests.insert(model, manifest.clone());
                made(&order).unwrap();
                let file = folder.path().join("games.segment");
                let mut games = Segment::read(&file).unwrap().games;
                games.sort_by_key(|game| game.number);
                games
            });
            assert!(on_cpu.len() == 2 && on_cpu == on_gpu, "{configuration}");
        }
    }

    /// Training tolerates lost segments as long as at least half remain.
    #[test]
    fn training_skips_lost_segments() {
        let folder = tempfile::tempdir().unwrap();
        let file = some_games(folder.path());
        let [kept, lost, also] =
            ["kept", "lost", "also lost"].map(|name| BlobHash::of(name.as_bytes()));
        let train = |missing: &[BlobHash]| {
            let mut segments = vec![kept];
            segments.extend(missing);
            let mut assignment = assignment(folder.path(), training_on(segments, 2));
            assignment.inputs.insert(kept, file.clone());
            assignment.missing.extend(missing);
            made(&assignment)
        };
        let JobOutput::Model {
            missing, manifest, ..
        } = train(&[lost]).unwrap()
        else {
            panic!("no model");
        };
        assert_eq!(missing, 1);
        let manifest = fs::read_to_string(manifest).unwrap();
        assert!(manifest.contains("missing_segments"), "{manifest}");
        let refused = train(&[lost, also]).unwrap_err();
        assert_eq!(refused.cause, FailureCause::Job);
        let why = refused.error.to_string();
        assert!(why.starts_with("2 of the 3 segments"), "{why}");
    }
}
