//! The checks that must pass before a merge, except for `cargo test`, which `.ci/run` runs itself.

use std::path::Path;

use crate::{features, shell, site, tidy};

/// Runs every check in order of cost and stops at the first that fails.
///
/// # Errors
/// Names the check that failed, or the tool that is missing and how to install it.
pub fn run(root: &Path) -> anyhow::Result<()> {
    step("format");
    let setup = "install it with `rustup component add rustfmt`";
    shell::run(root, "cargo", &["fmt", "--all", "--check"], &[], setup)?;

    step("tidy");
    tidy::run(root)?;

    step("features");
    features::run(root)?;

    step("deny");
    deny(root)?;

    // Before the long checks, so that the tests of the site find its module built.
    step("WebAssembly");
    site::check(root)?;

    lint(root)?;

    check_gpu_code(root)
}

/// Lints the code for GPUs and tests its networks on the CPU. `cargo test` leaves both out, because burn is slow to
/// build.
fn check_gpu_code(root: &Path) -> anyhow::Result<()> {
    let cargo = |line: &str| shell::run(root, "cargo", &Vec::from_iter(line.split(' ')), &[], "");
    step("GPU builds");
    let features = "riftmesh/cuda,riftmesh/wgpu,riftmesh-learning/burn-cpu";
    cargo(&format!(
        "clippy --locked --workspace --all-targets --features {features} -- -D warnings"
    ))?;

    step("burn on the CPU");
    cargo(
        "test --locked -p riftmesh-learning --features burn-cpu --lib --test suite -- burn networks",
    )
}

/// Runs clippy and rustdoc with warnings denied.
///
/// # Errors
/// Names the missing tool or the failed check.
pub fn lint(root: &Path) -> anyhow::Result<()> {
    step("clippy");
    let setup = "install it with `rustup component add clippy`";
    if !shell::succeeds("cargo", &["clippy", "--version"]) {
        anyhow::bail!("clippy is not installed: {setup}");
    }
    let clippy = [
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--",
        "-D",
        "warnings",
    ];
    shell::run(root, "cargo", &clippy, &[], setup)?;

    // Shares the metadata of the dependencies with clippy, so that only this workspace is compiled.
    step("docs");
    let docs = ["doc", "--locked", "--workspace", "--no-deps"];
    shell::run(root, "cargo", &docs, &[("RUSTDOCFLAGS", "-D warnings")], "")?;
    Ok(())
}

/// Checks licences, bans and sources with `cargo-deny`. Skipped if it is not installed, because it is not part of the
/// toolchain. Advisories need a download, so run `cargo deny check advisories` separately.
fn deny(root: &Path) -> anyhow::Result<()> {
    if !shell::succeeds("cargo", &["deny", "--version"]) {
        eprintln!("skipped: cargo-deny is not installed (`cargo install --locked cargo-deny`)");
        return Ok(());
    }
    let arguments = ["deny", "--offline", "check", "bans", "licenses", "sources"];
    shell::run(root, "cargo", &arguments, &[], "")
}

fn step(name: &str) {
    eprintln!("\n== {name}");
}
