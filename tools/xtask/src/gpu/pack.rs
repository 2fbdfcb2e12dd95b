//! Packs a CUDA build and a benchmark script into an archive for a GPU machine.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::shell;

const FOLDER: &str = "target/gpu";
/// The archive's top-level directory.
const PACKAGE: &str = "riftmesh-gpu";
const SCRIPT: &str = "tools/bench/gpu.sh";
/// The maximum archive size, because uploads to rented machines are often slow.
const BYTES_MAX: u64 = 60 << 20;

/// The arguments of `cargo xtask gpu`.
#[derive(clap::Args)]
pub struct GpuArguments {
    /// Use a CPU build instead and run the benchmark here briefly, as a smoke test
    #[arg(long)]
    cpu: bool,
}

/// Builds and packs, or with `--cpu` builds and measures.
pub fn run(root: &Path, arguments: &GpuArguments) -> anyhow::Result<()> {
    let folder = root.join(FOLDER);
    let package = folder.join(PACKAGE);
    fs::create_dir_all(&package).with_context(|| package.display().to_string())?;
    if arguments.cpu {
        let built = std::env::current_exe()?.with_file_name("riftmesh");
        if !built.is_file() {
            shell::cargo(root, "build --locked --package riftmesh", &[])?;
        }
        fill(root, &package, &built)?;
        let mut bash = shell::command(root, "bash", "");
        bash.arg(package.join("gpu.sh")).env("OUT", &folder);
        return shell::execute(bash.args(["cpu", "--seconds", "0.2"]), "");
    }
    let target = folder.join("build");
    let build = "build --locked --release --package riftmesh --features cuda --target-dir";
    let mut build = shell::command(root, "cargo", build);
    build.env("CARGO_PROFILE_RELEASE_STRIP", "symbols");
    shell::execute(build.arg(&target), "")?;
    fill(root, &package, &target.join("release/riftmesh"))?;
    let archive = folder.join(format!("{PACKAGE}.tar.gz"));
    let mut tar = shell::command(root, "tar", "-czf");
    shell::execute(tar.arg(&archive).arg("-C").arg(folder).arg(PACKAGE), "")?;
    let file = archive.display();
    let size = fs::metadata(&archive)?.len();
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    ensure!(
        size <= BYTES_MAX,
        "{file} has {:.1} MiB, more than {:.0}",
        mib(size),
        mib(BYTES_MAX)
    );
    eprintln!(
        "{file}, {:.1} MiB: unpack it on the GPU machine and run {PACKAGE}/gpu.sh",
        mib(size)
    );
    Ok(())
}

fn fill(root: &Path, package: &Path, program: &Path) -> anyhow::Result<()> {
    let script = root.join(SCRIPT);
    for (from, name) in [(program, "riftmesh"), (script.as_path(), "gpu.sh")] {
        fs::copy(from, package.join(name)).with_context(|| from.display().to_string())?;
    }
    Ok(())
}
