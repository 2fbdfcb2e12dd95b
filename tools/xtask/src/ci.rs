//! The checks that must pass before a merge, except for `cargo test`. `.ci/run` runs them all.

use std::path::Path;

use anyhow::Context;

use crate::{features, shell, site, tidy};

/// Clippy runs once, with all of these features. The code for builds without them is checked by the lint for
/// WebAssembly.
const BURN_FEATURES: &str = "riftmesh/cuda,riftmesh/wgpu,riftmesh-learning/burn-cpu";

/// The first two turn `cargo check` into `cargo clippy -- -Dwarnings`. With them, `cargo doc` reuses clippy's output
/// instead of checking every crate of the workspace again.
const LINT_VARIABLES: &[(&str, &str)] = &[
    ("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"),
    ("CLIPPY_ARGS", "-Dwarnings"),
    ("RUSTDOCFLAGS", "-Dwarnings"),
];

/// Runs every check that is no test, and stops at the first that fails.
pub fn run(root: &Path) -> anyhow::Result<()> {
    step("format");
    let setup = "install it with `rustup component add rustfmt`";
    shell::run(root, "cargo", &["fmt", "--all", "--check"], &[], setup)?;

    step("tidy");
    tidy::run(root, false)?;

    step("features");
    features::run(root)?;

    step("deny");
    deny(root)?;

    step("WebAssembly");
    site::check(root)?;

    lint(root, BURN_FEATURES)
}

/// Runs the tests that `cargo test` leaves out, because burn is slow to build.
pub fn compare_with_burn(root: &Path) -> anyhow::Result<()> {
    let test = "test --locked --profile burn-check -p riftmesh-learning --features burn-cpu --lib --test suite -- burn";
    shell::cargo(root, test, &[])
}

/// Runs clippy and rustdoc with the comma-separated `features`, and with warnings denied.
pub fn lint(root: &Path, features: &str) -> anyhow::Result<()> {
    step("clippy");
    let setup = "install it with `rustup component add clippy`";
    if !shell::succeeds("cargo", &["clippy", "--version"]) {
        anyhow::bail!("clippy is not installed: {setup}");
    }
    let packages = format!("--locked --workspace --features={features}");
    let clippy = format!("check {packages} --all-targets");
    shell::cargo(root, &clippy, LINT_VARIABLES)
        .context("clippy failed; `cargo xtask lint` repeats it without the GPU features")?;

    // With the examples, cargo resolves the same features as for clippy, and does not check the dependencies again.
    step("docs");
    let targets = "--lib --examples --bin riftmesh-bench --bin riftmesh-xtask";
    let docs = format!("doc {packages} {targets} --no-deps");
    shell::cargo(root, &docs, LINT_VARIABLES)
}

/// Checks licences, bans and sources with `cargo-deny`. Skipped if it is not installed, because it is not part of the
/// toolchain. Advisories need a download, so run `cargo deny check advisories` separately.
fn deny(root: &Path) -> anyhow::Result<()> {
    if !shell::succeeds("cargo", &["deny", "--version"]) {
        eprintln!("skipped: cargo-deny is not installed (`cargo install --locked cargo-deny`)");
        return Ok(());
    }
    shell::cargo(root, "deny --offline check bans licenses sources", &[])
}

fn step(name: &str) {
    eprintln!("\n== {name}");
}
