//! The tasks about GPUs. `gpu-check` runs the GPU code on a machine without one, and `gpu` packs it for a machine with
//! one.

mod costs;
mod fleet;
mod node;
pub mod pack;
mod simulation;
mod stand_in;
mod stand_in_log;
mod toolkit;
mod vulkan;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;

use self::toolkit::{Compiler, StandIn};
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
    /// An old card, no compiler, a lack of memory and a lost device
    Faults,
    /// The utilisation of a simulated GPU in a cluster; needs quiet cores
    Simulation,
    /// Four workers with simulated GPUs, whose trainer is stopped; needs quiet cores
    Fleet,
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
    /// The versions of NVIDIA's compiler for `sm89` and `sm90`; the other parts take the first
    #[arg(long, value_delimiter = ',', default_value = "12,13")]
    compilers: Vec<Compiler>,
    /// The length of `simulation` and `fleet`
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
    let stand_ins = arguments.compilers.iter().map(|&compiler| StandIn {
        root,
        binary: &binary,
        scratch: &scratch,
        compiler,
    });
    let stand_ins = Vec::from_iter(stand_ins);
    let kernels = |capability, device| {
        let mut all = stand_ins.iter();
        all.try_for_each(|stand_in| stand_in::kernels(*stand_in, capability, device))
    };
    let mut failed = Vec::new();
    for part in parts {
        eprintln!("\n== {part:?}");
        let (begin, time) = (Instant::now(), Duration::from_secs(60 * arguments.minutes));
        let outcome = match part {
            GpuCheckPart::Agreement => vulkan::agreement(&binary, &scratch),
            GpuCheckPart::Learning => vulkan::learning(&binary, &scratch),
            GpuCheckPart::Sm89 => kernels(89, "cuda:0"),
            GpuCheckPart::Sm90 => kernels(90, "cuda:0:bf16"),
            GpuCheckPart::ChangedCard => stand_in::changed_card(stand_ins[0]),
            GpuCheckPart::Faults => stand_in::faults(stand_ins[0]),
            GpuCheckPart::HostCost => costs::host_cost(&binary, &scratch),
            GpuCheckPart::Fleet => fleet::run(&binary, &scratch, time),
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
