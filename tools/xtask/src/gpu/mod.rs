//! The tasks about GPUs. `gpu-check` runs the GPU code on a machine without one, and `gpu` packs it for a machine with
//! one.

mod costs;
mod node;
pub mod pack;
mod simulation;
mod stand_in;
mod stand_in_log;
mod vulkan;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;

use crate::shell;

/// A part of `gpu-check`.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum GpuCheckPart {
    /// Agreement with the reference on software Vulkan
    Agreement,
    /// The learning loop on software Vulkan, up to a champion
    Learning,
    /// NVIDIA's compiler for compute capability 8.9, with TF32
    Sm89,
    /// NVIDIA's compiler for compute capability 9.0, with bfloat16
    Sm90,
    /// A cache of kernels that comes from another card
    ChangedCard,
    /// A broken toolkit, a lack of memory and a lost device
    Faults,
    /// The utilisation of a simulated GPU in a cluster; needs quiet cores
    Simulation,
    /// Processor time per evaluation; needs quiet cores
    HostCost,
}

/// The arguments of `cargo xtask gpu-check`.
#[derive(clap::Args)]
pub struct GpuCheckArguments {
    /// The parts to run [default: all]
    parts: Vec<GpuCheckPart>,
    /// A binary with the features `cuda` and `wgpu` to check, instead of building one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The length of the simulation
    #[arg(long, default_value_t = 10)]
    minutes: u64,
}

/// Builds the binary with both kinds of GPU and runs the parts. The files of parts that failed stay in
/// `target/gpu-check/runs`.
pub fn check(root: &Path, arguments: &GpuCheckArguments) -> anyhow::Result<()> {
    let binary = match &arguments.binary {
        Some(binary) => std::path::absolute(binary)?,
        None => {
            let build = "build --locked --profile gpu-check --package riftmesh --features cuda,wgpu --target-dir target";
            shell::cargo(root, build, &[])?;
            root.join("target/gpu-check/riftmesh")
        }
    };
    let scratch = root.join("target/gpu-check/runs");
    let parts = match &arguments.parts[..] {
        [] => GpuCheckPart::value_variants(),
        parts => parts,
    };
    let mut failed = Vec::new();
    for part in parts {
        eprintln!("\n== {part:?}");
        let (begin, time) = (Instant::now(), Duration::from_secs(60 * arguments.minutes));
        let outcome = match part {
            GpuCheckPart::Agreement => vulkan::agreement(&binary, &scratch),
            GpuCheckPart::Learning => vulkan::learning(&binary, &scratch),
            GpuCheckPart::Sm89 => stand_in::kernels(root, &binary, &scratch, 89, "cuda:0"),
            GpuCheckPart::Sm90 => stand_in::kernels(root, &binary, &scratch, 90, "cuda:0:bf16"),
            GpuCheckPart::ChangedCard => stand_in::changed_card(root, &binary, &scratch),
            GpuCheckPart::Faults => stand_in::faults(root, &binary, &scratch),
            GpuCheckPart::HostCost => costs::host_cost(&binary, &scratch),
            GpuCheckPart::Simulation => simulation::run(&binary, &scratch, time),
        };
        match outcome {
            Ok(()) => eprintln!("{part:?} passed in {} s", begin.elapsed().as_secs()),
            Err(error) => {
                eprintln!("{part:?} failed: {error:#}");
                failed.push(part);
            }
        }
    }
    ensure!(failed.is_empty(), "these parts failed: {failed:?}");
    Ok(())
}
