//! Runs burn's GPU kernels for real on `wgpu:0`. Without a GPU that is lavapipe, Mesa's software Vulkan driver.

use std::path::Path;

use anyhow::ensure;

use super::node::{CheckedNode, Riftmesh};
use crate::shell;

/// The largest difference from the reference. `measure` itself allows ten times as much.
const DIFFERENCE_MAX: f64 = 1e-4;

/// Installs lavapipe, unless it is there.
fn install(scratch: &Path) -> anyhow::Result<()> {
    let drivers = std::fs::read_dir("/usr/share/vulkan/icd.d")
        .into_iter()
        .flatten()
        .flatten();
    if drivers
        .map(|driver| driver.file_name())
        .any(|name| name.to_string_lossy().starts_with("lvp_"))
    {
        return Ok(());
    }
    let setup = "install Mesa's Vulkan drivers and the Vulkan loader with your package manager";
    let packages = ["install", "-qq", "mesa-vulkan-drivers", "libvulkan1"];
    shell::run(scratch, "apt-get", &["update", "-qq"], &[], setup)?;
    shell::run(scratch, "apt-get", &packages, &[], setup)
}

/// Compares the forward pass, the gradient and 20 optimiser steps with the reference, on both forms of board.
pub fn agreement(binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("agreement"))?;
    install(&program.folder)?;
    for configuration in ["square8_2p", "hex8_2p"] {
        let sizes = "--shapes tiny --batches 4 --training-batch 4";
        let apart = program.measure(&format!(
            "--device wgpu:0 --only difference {sizes} --configurations {configuration}"
        ))?;
        eprintln!("{configuration}: {apart}");
        for name in ["logits", "values", "gradient", "steps"] {
            let is_close = apart[name]
                .as_f64()
                .is_some_and(|apart| apart <= DIFFERENCE_MAX);
            ensure!(is_close, "{name} differs by more than {DIFFERENCE_MAX}");
        }
    }
    Ok(())
}

/// Runs `up` until it has played, trained, judged and promoted. Every job must have run on the GPU.
///
/// The promotion rule needs dozens of wins, and lavapipe would take hours to train a network that gets them. So the
/// candidate that wins is trained on the CPU and imported, while the loop's own networks stay weak.
pub fn learning(binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("learning"))?;
    install(&program.folder)?;
    program.run(
        "selfplay hex8_2p --device cpu --games 100 --full-percent 100 --simulations 8 --out games",
    )?;
    program.run("train games --device cpu --steps 500 --batch 32 --out candidate")?;
    let cluster = CheckedNode::up(&program, "--preset smoke --device wgpu:0 --voters 1")?;
    let jobs = |kind: &str| cluster.list(&format!("/v1/jobs?kind={kind}&limit=1000"));
    cluster.wait_for("the first job", || jobs("selfplay").ok()?.pop())?;
    program.run(&format!(
        "model import candidate --addr {}",
        cluster.address
    ))?;
    cluster.wait_for("a training", || {
        jobs("train")
            .ok()?
            .into_iter()
            .find(|job| job["state"] == "done")
    })?;
    // Further trainings would take the device from the matches.
    program.run(&format!(
        "learn set all training-rows 900000 --addr {}",
        cluster.address
    ))?;
    let champion = cluster.wait_for("a champion", || {
        let models = cluster.list("/v1/models").ok()?;
        models.into_iter().find(|model| model["champion"] == true)
    })?;
    eprintln!("champion: {}", champion["entry"]["verdict"]);
    for kind in ["selfplay", "train", "evaluate"] {
        let mut jobs = jobs(kind)?;
        jobs.retain(|job| job["state"] == "done");
        eprintln!("{} {kind} jobs are done", jobs.len());
        let on_gpu = jobs
            .iter()
            .all(|job| job["spec"]["needs"]["device"] == "cuda");
        ensure!(
            on_gpu && !jobs.is_empty(),
            "not every {kind} job ran on the GPU"
        );
    }
    Ok(())
}
