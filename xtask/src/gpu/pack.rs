//! Packs a CUDA build and a benchmark script into an archive for a GPU machine.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use toml::{Table, Value};

use crate::shell;

/// The output directory, relative to the repository root.
const FOLDER: &str = "target/gpu";
/// The archive's top-level directory.
const PACKAGE: &str = "riftmesh-gpu";
/// The benchmark script, relative to the repository root.
const SCRIPT: &str = "bench/gpu.sh";
/// The maximum archive size, because uploads to rented machines are often slow.
const BYTES_MAX: u64 = 60 << 20;

/// The arguments of `cargo xtask gpu`.
#[derive(clap::Args)]
pub struct GpuArguments {
    /// Use a CPU build instead and run the benchmark here briefly, as a smoke test
    #[arg(long)]
    cpu: bool,
    /// A stub package that replaces `cubecl-llvm`, for machines that cannot download LLVM. Its code never runs, because
    /// CUDA's own compiler builds the kernels
    #[arg(long, value_name = "DIR", conflicts_with = "cpu")]
    llvm_stand_in: Option<PathBuf>,
}

/// Builds and packs, or with `--cpu` builds and measures.
///
/// # Errors
/// The build fails, the archive is too large, or the measuring program finds something wrong.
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
    let source = match &arguments.llvm_stand_in {
        Some(folder) => patched_copy(root, folder)?,
        None => root.to_path_buf(),
    };
    let target = text(&root.join(FOLDER).join("build"))?;
    let build = "build --release --package riftmesh --features cuda --target-dir";
    let mut build: Vec<&str> = build.split(' ').chain([target.as_str()]).collect();
    if arguments.llvm_stand_in.is_none() {
        build.push("--locked");
    }
    let strip = [("CARGO_PROFILE_RELEASE_STRIP", "symbols")];
    shell::run(&source, "cargo", &build, &strip, "")?;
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

/// Copies the sources and patches the copy to need no LLVM. The repository's manifests are not changed.
fn patched_copy(root: &Path, stand_in: &Path) -> anyhow::Result<PathBuf> {
    let stand_in = text(&std::path::absolute(stand_in)?)?;
    let copy = root.join(FOLDER).join("source");
    let listed = [
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ];
    let files = shell::capture(root, "git", &listed)?;
    for file in files.split('\0').filter(|file| !file.is_empty()) {
        let bytes = fs::read(root.join(file)).with_context(|| file.to_owned())?;
        write_changed(&copy.join(file), &bytes)?;
    }
    change(&copy.join("Cargo.toml"), |manifest| {
        replace_llvm(manifest, &stand_in)
    })?;
    Ok(copy)
}

/// Adds a `[patch]` that replaces `cubecl-llvm` with the package in `folder`.
fn replace_llvm(manifest: &mut Table, folder: &str) -> anyhow::Result<()> {
    let package = table([("cubecl-llvm", table([("path", folder.into())]))]);
    let replaced = manifest.insert("patch".to_owned(), table([("crates-io", package)]));
    ensure!(replaced.is_none(), "there are patches already");
    Ok(())
}

fn table<const N: usize>(entries: [(&str, Value); N]) -> Value {
    let entries = entries.into_iter();
    Value::Table(
        entries
            .map(|(key, value)| (key.to_owned(), value))
            .collect(),
    )
}

fn change(path: &Path, act: impl FnOnce(&mut Table) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let context = || path.display().to_string();
    let mut manifest: Table = fs::read_to_string(path).with_context(context)?.parse()?;
    act(&mut manifest).with_context(context)?;
    write_changed(path, toml::to_string(&manifest)?.as_bytes())
}

/// Writes the file only if its contents differ, because a new modification time makes cargo rebuild.
fn write_changed(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let context = || path.display().to_string();
    if fs::read(path).is_ok_and(|known| known == bytes) {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).with_context(context)?;
    }
    fs::write(path, bytes).with_context(context)
}

fn text(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().map(str::to_owned);
    text.with_context(|| format!("{} is not UTF-8", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The real manifest can be patched, and `cubecl-llvm` is still a dependency.
    #[test]
    fn llvm_can_be_replaced() {
        let mut workspace: Table = include_str!("../../Cargo.toml").parse().unwrap();
        replace_llvm(&mut workspace, "elsewhere").unwrap();
        let patch = &workspace["patch"]["crates-io"]["cubecl-llvm"];
        assert_eq!(patch["path"].as_str(), Some("elsewhere"));
        let lock = include_str!("../../Cargo.lock");
        assert!(lock.contains("name = \"cubecl-llvm\""));
    }
}
