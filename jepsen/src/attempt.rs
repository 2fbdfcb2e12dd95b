//! Executes each run in its own process, so that anything a run leaks is released when it exits.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::Context;

use crate::cluster::Binaries;
use crate::plan::RunPlan;
use crate::reaper::Reaper;
use crate::report::run_folders;
use crate::verdict::Validity;

/// Starts runs. The current run is killed if this process is killed.
pub struct Runner {
    program: PathBuf,
    binaries: Binaries,
    pub store: PathBuf,
    reaper: Reaper,
    /// The planted bug to enable, for a binary built with the `mutants` feature.
    pub mutant: Option<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The name of the run's folder in the store, or `None` if the run failed before creating it.
    pub folder: Option<String>,
    /// The verdict, or `None` if the harness failed.
    pub validity: Option<Validity>,
}

impl Runner {
    pub fn new(binaries: &Binaries, store: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(store)
            .with_context(|| format!("cannot create {}", store.display()))?;
        let program = std::env::current_exe()?;
        Ok(Self {
            reaper: Reaper::start(&program)?,
            program,
            binaries: binaries.clone(),
            store: store.to_owned(),
            mutant: None,
        })
    }

    pub fn attempt(&self, plan: &RunPlan) -> anyhow::Result<Attempt> {
        let before = run_folders(&self.store)?;
        let (other, old) = (self.binaries.other.clone(), self.binaries.old.clone());
        let plan = RunPlan {
            other: other.or_else(|| plan.other.clone()),
            old: old.or_else(|| plan.old.clone()),
            ..plan.clone()
        };
        let mut command = Command::new(&self.program);
        command.args(plan.arguments());
        command.arg("--binary").arg(&self.binaries.tested);
        command
            .arg("--store")
            .arg(&self.store)
            .stdin(Stdio::null())
            // The run also writes its findings to its folder.
            .stdout(Stdio::null())
            .process_group(0);
        if let Some(mutant) = self.mutant {
            command.env("RIFTMESH_MUTANT", mutant);
        }
        let mut child = command
            .spawn()
            .with_context(|| format!("cannot start {}", self.program.display()))?;
        self.reaper.adopt(child.id())?;
        let status = child.wait()?;
        self.reaper.release(child.id())?;
        let after = run_folders(&self.store)?;
        Ok(Attempt {
            folder: newest(&before, &after),
            validity: validity_of(status),
        })
    }
}

/// Maps a run's exit status to its verdict. Returns `None` after a harness error, panic or signal.
fn validity_of(status: ExitStatus) -> Option<Validity> {
    match status.code() {
        Some(0) => Some(Validity::Valid),
        Some(1) => Some(Validity::Invalid),
        Some(2) => Some(Validity::Unknown),
        Some(3) => None,
        _ => {
            tracing::error!(%status, "run exited with an unexpected status");
            None
        }
    }
}

fn newest(before: &BTreeSet<String>, after: &BTreeSet<String>) -> Option<String> {
    after.difference(before).last().cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A killed or panicked run is not an error, so later runs can continue.
    #[test]
    fn a_run_that_was_killed_has_no_verdict() {
        use std::os::unix::process::ExitStatusExt as _;
        for status in [9, 101 << 8, 3 << 8] {
            assert_eq!(validity_of(ExitStatus::from_raw(status)), None);
        }
        let one = ExitStatus::from_raw(1 << 8);
        assert_eq!(validity_of(one), Some(Validity::Invalid));
    }

    /// A run that failed before creating its folder must not be given the previous run's folder.
    #[test]
    fn a_run_has_its_own_folder_or_none() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let (one, two) = (names(&["00001-a"]), names(&["00001-a", "00002-b"]));
        assert_eq!(newest(&one, &two).as_deref(), Some("00002-b"));
        assert_eq!(newest(&two, &two), None);
    }
}
