//! Protects the output folder of a training run, whose network may have taken hours to train. Another run's network is
//! replaced only with `--replace`, and only once the new run has finished.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use riftmesh_base::{BlobHash, JobId, Seed};
use riftmesh_learning::net::checkpoint::Manifest;
use riftmesh_selfplay::runner::assignment::JobOutput;
use riftmesh_selfplay::runner::run::{JobOutcome, RemainingWork, ResumePoint};
use riftmesh_selfplay::runner::save::{CHECKPOINT_FILE, latest_checkpoint, write_checkpoint};
use riftmesh_userio::output::{OutputFile, Replace};

use crate::cli::common::model_files::ModelFiles;
use crate::interrupt::uninterruptible;

pub const WEIGHTS: &str = "weights";

pub const MANIFEST: &str = "manifest";

#[derive(Debug)]
pub struct TrainingOutputDir {
    out: PathBuf,
    /// The run's working directory, with its checkpoints. It is named after the job, so that runs do not collide.
    pub work_dir: PathBuf,
    seed: Seed,
    parent: Option<BlobHash>,
}

impl TrainingOutputDir {
    pub fn new(out: &Path, job: JobId, seed: Seed, parent: Option<BlobHash>) -> Self {
        Self {
            out: out.to_owned(),
            work_dir: out.join(job.to_string()),
            seed,
            parent,
        }
    }

    /// Returns the checkpoint to resume from, if the run was interrupted.
    pub fn checkpoint(&self) -> Option<PathBuf> {
        latest_checkpoint(&self.work_dir)
    }

    /// Returns the manifest in the folder, if this run produced it.
    fn own(&self) -> Option<Manifest> {
        let found = ModelFiles::find(&self.out, None).and_then(|files| files.read());
        // Compare the parent too, because a transferred network keeps its parent's seed.
        let own =
            |manifest: &Manifest| manifest.seed == self.seed && manifest.parent == self.parent;
        found.ok().map(|found| found.manifest).filter(own)
    }

    /// Returns the manifest of this run's network, if the run has finished.
    pub fn finished(&self) -> Option<Manifest> {
        self.own().filter(|_| self.checkpoint().is_none())
    }

    /// Fails if the folder holds another run's network and `replace` is false.
    pub fn check(&self, replace: bool) -> anyhow::Result<()> {
        check_free(&self.out, replace || self.own().is_some())
    }

    /// Stores the run's outcome. An unfinished network only ever replaces an earlier network of the same run. After a
    /// failed write the folder is unchanged, and the run can resume from its last checkpoint.
    pub fn store_outcome(&self, outcome: JobOutcome) -> anyhow::Result<JobOutput> {
        let mut made = outcome.made;
        let is_finished = match outcome.left {
            RemainingWork::Nothing => true,
            RemainingWork::Rest(ResumePoint::Training(pause)) => {
                write_checkpoint(&pause, self.work_dir.join(CHECKPOINT_FILE))?;
                if self.check(false).is_err() {
                    return Ok(made);
                }
                false
            }
            // No training step was taken.
            RemainingWork::Rest(ResumePoint::Games(_)) | RemainingWork::All => return Ok(made),
        };
        let read = |name| {
            let file = self.work_dir.join(name);
            fs::read(&file).with_context(|| format!("cannot read {}", file.display()))
        };
        let (weights, manifest) = (read(WEIGHTS)?, read(MANIFEST)?);
        write_network(&self.out, &weights, &manifest, Replace::AnyFile)?;
        if let JobOutput::Model {
            weights, manifest, ..
        } = &mut made
        {
            *weights = self.out.join(WEIGHTS);
            *manifest = self.out.join(MANIFEST);
        }
        if is_finished {
            fs::remove_dir_all(&self.work_dir)
                .with_context(|| format!("cannot remove {}", self.work_dir.display()))?;
        }
        Ok(made)
    }
}

pub fn check_free(out: &Path, replace: bool) -> anyhow::Result<()> {
    let taken = out.join(WEIGHTS).exists() || out.join(MANIFEST).exists();
    anyhow::ensure!(
        replace || !taken,
        "there is another network in {} already: choose another --out, or add --replace to overwrite it",
        out.display()
    );
    Ok(())
}

/// Writes a network into the folder `out`. Neither file appears unless both could be written.
pub fn write_network(
    out: &Path,
    weights: &[u8],
    manifest: &[u8],
    replace: Replace,
) -> anyhow::Result<()> {
    let start = |name: &str, bytes: &[u8]| {
        let mut file = OutputFile::create(&out.join(name), replace)?;
        file.write_all(bytes).map(|()| file)
    };
    let (weights, manifest) = (start(WEIGHTS, weights)?, start(MANIFEST, manifest)?);
    // The manifest comes last, so that a folder with a manifest is complete.
    uninterruptible(|| weights.finish().and_then(|_| manifest.finish()))?;
    Ok(())
}
