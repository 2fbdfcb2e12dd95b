//! Builds the binaries of a release, and reads what they need of a system.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use crate::shell;

/// A processor architecture, as several tools call it.
#[derive(Clone, Copy)]
pub struct Architecture {
    pub gnu: &'static str,
    pub debian: &'static str,
    readelf: &'static str,
}

const ARCHITECTURES: [Architecture; 2] = [
    Architecture {
        gnu: "x86_64",
        debian: "amd64",
        readelf: "X86-64",
    },
    Architecture {
        gnu: "aarch64",
        debian: "arm64",
        readelf: "AArch64",
    },
];

impl Architecture {
    fn is_native(self) -> bool {
        self.gnu == std::env::consts::ARCH
    }

    fn tool(self, name: &str) -> String {
        if self.is_native() {
            name.to_owned()
        } else {
            format!("{}-linux-gnu-{name}", self.gnu)
        }
    }

    fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.gnu)
    }

    fn check_tools(self, root: &Path) -> anyhow::Result<()> {
        let (target, gcc) = (self.target(), self.tool("gcc"));
        let libraries = shell::output(
            root,
            "rustc",
            &format!("--print target-libdir --target {target}"),
        )?;
        ensure!(
            Path::new(libraries.trim()).is_dir() && shell::succeeds(&gcc, &["--version"]),
            "the {} packages need `rustup target add {target}` and {gcc}; --native leaves them out",
            self.debian
        );
        Ok(())
    }
}

/// Returns the built files, the native one first.
pub fn build(root: &Path, only_native: bool) -> anyhow::Result<Vec<PathBuf>> {
    let foreign = ARCHITECTURES
        .into_iter()
        .filter(|it| !only_native && !it.is_native());
    foreign.clone().try_for_each(|it| it.check_tools(root))?;
    let changes = shell::output(root, "git", "status --porcelain --untracked-files=no")?;
    ensure!(
        changes.is_empty(),
        "the packages would name a revision that they are not; commit these first:\n{changes}"
    );
    let folder = root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let cargo = "build --locked --release --package riftmesh --features cuda,wgpu";
    shell::cargo(root, cargo, &[])?;
    let mut files = vec![folder.join("release/riftmesh")];
    for architecture in foreign {
        let target = architecture.target();
        let linker = format!("target.{target}.linker='{}'", architecture.tool("gcc"));
        let build = format!("{cargo} --target {target} --config {linker}");
        shell::cargo(root, &build, &[])?;
        files.push(folder.join(target).join("release/riftmesh"));
    }
    Ok(files)
}

/// A stripped binary.
pub struct LinuxBinary {
    pub bytes: Vec<u8>,
    pub architecture: Architecture,
    /// The binary needs at least glibc `2.{glibc_minor}`.
    pub glibc_minor: u32,
}

impl LinuxBinary {
    pub fn read(root: &Path, file: &Path) -> anyhow::Result<Self> {
        let mut readelf = shell::command(root, "readelf", "--file-header --version-info --wide");
        let facts = shell::capture(readelf.arg(file))?;
        let architecture = ARCHITECTURES
            .into_iter()
            .find(|it| facts.contains(it.readelf));
        let architecture = architecture.context("it is for neither x86-64 nor 64-bit ARM")?;
        let versions = facts.split("GLIBC_2.").skip(1);
        let minors = versions.filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
        let glibc_minor = minors.filter_map(|minor| minor.parse().ok()).max();
        let glibc_minor = glibc_minor.context("it does not use glibc")?;
        let stripped = tempfile::NamedTempFile::new()?.into_temp_path();
        let strip = architecture.tool("strip");
        let mut strip = shell::command(root, strip, "--remove-section=.comment -o");
        shell::capture(strip.arg(&stripped).arg(file))?;
        Ok(Self {
            bytes: std::fs::read(stripped)?,
            architecture,
            glibc_minor,
        })
    }
}
