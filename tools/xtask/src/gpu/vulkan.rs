//! Runs burn's GPU kernels for real on `wgpu:0`. Without a GPU that is lavapipe, Mesa's software Vulkan driver.

use std::path::Path;

use anyhow::ensure;

use super::node::{CheckedNode, Riftmesh};
use crate::shell;

/// The largest difference from the reference. `measure` itself allows ten times as much.
const DIFFERENCE_MAX: f64 = 1e-4;

/// Installs lavapipe, unless it is there.
fn install(scratch: &Path) -> anyhow::Result<()> {
    let drivers = std::fs::read_dir("/usr/share/vulkan/icd.d");
    let mut drivers = drivers.into_iter().flatten().flatten();
    if drivers.any(|driver| driver.file_name().to_string_lossy().starts_with("lvp_")) {
        return Ok(());
    }
    let setup = "install Mesa's Vulkan drivers and the Vulkan loader with your package manager";
    let packages = ["install", "-qq", "mesa-vulkan-drivers", "libvulkan1"];
    shell::run(scratch, "apt-get", &["update", "-qq"], &[], setup)?;
    shell::run(scratch, "apt-get", &packages, &[], setup)
}

/// Compares the forward pass, the gradient and 40 steps of SOAP with the reference, on both forms of board.
pub fn agreement(binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("agreement"))?;
    install(&program.folder)?;
    for configuration in ["square8_2p", "hex8_2p"] {
        let sizes = "--shapes tiny --batches 4 --training-batch 32";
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

/// Runs `up` until it has played, trained, judged and promoted. Its only worker runs every job in its GPU's runner.
pub fn learning(binary: &Path, scratch: &Path) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("learning"))?;
    install(&program.folder)?;
    let cluster = CheckedNode::up(&program, "--preset smoke --device wgpu:0")?;
    let champion = cluster.wait_for_champion()?;
    eprintln!("champion: {}", champion["entry"]["verdict"]);
    for kind in ["selfplay", "train", "evaluate"] {
        let jobs = cluster.list(&format!("/v1/jobs?kind={kind}&state=done&limit=1000"))?;
        eprintln!("{} {kind} jobs are done", jobs.len());
        ensure!(!jobs.is_empty(), "no {kind} job is done");
    }
    let log = std::fs::read_to_string(program.folder.join("cluster/nodes/w1.log"))?;
    let grants = Vec::from_iter(log.lines().filter(|line| line.contains("granted")));
    let on_gpu = !grants.is_empty() && grants.iter().all(|line| line.contains("wgpu:0"));
    ensure!(on_gpu, "not every job ran on the GPU");
    Ok(())
}
