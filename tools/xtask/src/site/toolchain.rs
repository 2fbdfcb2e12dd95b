//! Finds a Rust toolchain that builds WebAssembly, which the ordinary build does not need.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::shell;

pub const TARGET: &str = "wasm32-unknown-unknown";
/// The newest Rust for which conda-forge has [`TARGET`], and so the `rust-version` of the site's crates.
const CONDA_VERSION: &str = "1.96.0";
/// `tests/interop/test_site.py` looks for the first words.
pub const MISSING: &str = "no Rust toolchain for WebAssembly: run `rustup target add wasm32-unknown-unknown`, or install \
    micromamba, with which this task gets one from conda-forge";

/// A toolchain that has [`TARGET`].
pub struct WasmToolchain {
    /// The folder of its programs, unless they are those on `PATH`.
    programs: Option<PathBuf>,
}

impl WasmToolchain {
    /// Returns the toolchain in use if it has the target, or else conda-forge's, which is installed once. Returns
    /// `None` if that needs micromamba and there is none.
    pub fn find(root: &Path) -> anyhow::Result<Option<Self>> {
        let libraries = format!("--print target-libdir --target {TARGET}");
        if Path::new(shell::output(root, "rustc", &libraries)?.trim()).is_dir() {
            return Ok(Some(Self { programs: None }));
        }
        let tools = root.join("target/tools");
        std::fs::create_dir_all(&tools)?;
        // The lint and the tests of the site may both come here first.
        let installing = std::fs::File::create(tools.join("rust.lock"))?;
        installing.lock()?;
        let prefix = tools.join(format!("rust-{CONDA_VERSION}"));
        let finished = prefix.join("installed");
        if !finished.exists() {
            if shell::output(root, "micromamba", "--version").is_err() {
                return Ok(None);
            }
            // An interrupted installation leaves a folder that micromamba may refuse.
            if prefix.exists() {
                std::fs::remove_dir_all(&prefix)?;
            }
            install(root, &prefix).context("cannot install Rust from conda-forge")?;
            std::fs::write(finished, "")?;
        }
        Ok(Some(Self {
            programs: Some(prefix.join("bin")),
        }))
    }

    /// Runs cargo's `command` on the site's module. It builds in [`build_folder`].
    pub fn cargo(&self, root: &Path, command: &str, options: &[&str]) -> anyhow::Result<()> {
        let module =
            format!("{command} --locked --package riftmesh-site --target {TARGET} --profile site");
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let folders = self.programs.iter().cloned();
        let path = std::env::join_paths(folders.chain(std::env::split_paths(&inherited)))?;
        // Cargo would look for `cargo clippy` beside rustup first.
        let program = if command == "clippy" {
            "cargo-clippy"
        } else {
            "cargo"
        };
        let mut cargo = shell::command(root, program, &module);
        cargo.env("CARGO_TARGET_DIR", build_folder(root));
        // Clippy starts the cargo that this names.
        cargo.env("CARGO", "cargo");
        shell::execute(cargo.env("PATH", path).args(options), "")
    }
}

/// WebAssembly is built in a folder of its own, because two versions of Rust would replace each other's build scripts.
pub fn build_folder(root: &Path) -> PathBuf {
    root.join("target/wasm")
}

fn install(root: &Path, prefix: &Path) -> anyhow::Result<()> {
    let host = shell::output(root, "rustc", "--print host-tuple")?;
    let packages = [
        "rust".to_owned(),
        format!("rust-std-{}", host.trim()),
        format!("rust-std-{TARGET}"),
    ];
    let packages = packages.map(|name| format!("{name}={CONDA_VERSION}"));
    // Their other dependency is a C compiler, which the ordinary build needs too.
    let create =
        "create --yes --quiet --no-deps --override-channels --channel conda-forge --prefix";
    let mut create = shell::command(root, "micromamba", create);
    shell::execute(create.arg(prefix).args(packages), "install it")
}
