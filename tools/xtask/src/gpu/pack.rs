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
    let package = root.join(FOLDER).join(PACKAGE);
    fs::create_dir_all(&package).with_context(|| package.display().to_string())?;
    if arguments.cpu {
        let own = std::env::current_exe()?;
        let built = own.parent().context("no folder")?.join("riftmesh");
        let build = ["build", "--locked", "--package", "riftmesh"];
        if !built.is_file() {
            shell::run(root, "cargo", &build, &[], "")?;
        }
        fill(root, &package, &built)?;
        let (script, out) = (text(&package.join("gpu.sh"))?, text(&root.join(FOLDER))?);
        let options = [&script, "cpu", "--seconds", "0.2"];
        return shell::run(root, "bash", &options, &[("OUT", &out)], "");
    }
    let target = text(&root.join(FOLDER).join("build"))?;
    let build = "build --locked --release --package riftmesh --features cuda --target-dir";
    let build: Vec<&str> = build.split(' ').chain([target.as_str()]).collect();
    let strip = [("CARGO_PROFILE_RELEASE_STRIP", "symbols")];
    shell::run(root, "cargo", &build, &strip, "")?;
    fill(root, &package, &Path::new(&target).join("release/riftmesh"))?;
    let archive = root.join(FOLDER).join(format!("{PACKAGE}.tar.gz"));
    let (file, folder) = (text(&archive)?, text(&root.join(FOLDER))?);
    shell::run(
        root,
        "tar",
        &["-czf", &file, "-C", &folder, PACKAGE],
        &[],
        "",
    )?;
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

fn text(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().map(str::to_owned);
    text.with_context(|| format!("{} is not UTF-8", path.display()))
}
