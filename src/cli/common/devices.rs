//! Prepares and tests the device of a command that computes in its own process.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::ArgMatches;
use riftmesh_learning::device::choice::{Backend, DeviceChoice, DeviceError, Gpu, GpuKind};

use super::cuda_toolkit;
use crate::output::eprint_line;

/// Provides NVIDIA's compiler if the command's `--device` needs it. That starts the process again, so it comes before
/// the command has done anything.
pub fn prepare(matches: &ArgMatches) -> anyhow::Result<()> {
    let choice = match matches.subcommand() {
        // Its workers have runners, and their tasks must not inherit the variables.
        Some(("up", _)) => return Ok(()),
        Some((_, below)) => return prepare(below),
        None => matches.try_get_one("device").ok().flatten().copied(),
    };
    let Some(Ok(Backend::Gpu(gpu))) = choice.map(Backend::resolve) else {
        return Ok(());
    };
    match cache_folder().and_then(|cache| prepare_gpu(gpu, &cache)) {
        Err(error) if choice == Some(DeviceChoice::Auto) => {
            eprint_line(&format!("warning: {error:#}"));
            Ok(())
        }
        prepared => prepared,
    }
}

/// Like [`prepare`], for a process that keeps its kernels in `cache`.
pub fn prepare_gpu(gpu: Gpu, cache: &Path) -> anyhow::Result<()> {
    match gpu.kind {
        GpuKind::Cuda => cuda_toolkit::enter(cache).with_context(|| gpu.to_string()),
        GpuKind::Wgpu | GpuKind::Simulated => Ok(()),
    }
}

fn cache_folder() -> anyhow::Result<PathBuf> {
    let named = env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let named = named.filter(|folder| folder.is_absolute());
    let folder = named.or_else(|| Some(env::home_dir()?.join(".cache")));
    let folder = folder.context("kernels need a folder; set HOME or XDG_CACHE_HOME")?;
    Ok(folder.join("riftmesh"))
}

/// Returns the device once it has passed its self-test. `auto` goes on to the next kind of GPU, and then to the CPU.
pub fn tested(choice: DeviceChoice) -> Result<Backend, DeviceError> {
    if choice != DeviceChoice::Auto {
        return Backend::resolve(choice)?.self_test();
    }
    let kinds = GpuKind::unnamed()
        .iter()
        .copied()
        .filter(|kind| kind.cards() > 0);
    let mut tests = kinds.map(|kind| Backend::Gpu(Gpu::first(kind)).self_test());
    let warn = |error| eprint_line(&format!("warning: {error}; going on without it"));
    let working = tests.find_map(|tested| tested.map_err(warn).ok());
    Ok(working.unwrap_or(Backend::Cpu))
}
