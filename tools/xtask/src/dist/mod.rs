//! Builds the packages of a release: for each architecture a tarball, a `.deb` and a wheel, with checksums.

mod binary;
mod deb;
mod tree;
mod wheel;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

use self::binary::LinuxBinary;
use self::tree::PackageTree;
use crate::shell;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The arguments of `cargo xtask dist`.
#[derive(clap::Args)]
pub struct DistArguments {
    /// Build only for this machine's architecture
    #[arg(long)]
    native: bool,
    /// Pack these binaries instead of building any. The first must run on this machine
    #[arg(long, value_name = "FILE", conflicts_with = "native")]
    binary: Vec<PathBuf>,
    /// The folder for the packages
    #[arg(long, default_value = "target/dist")]
    out: PathBuf,
}

struct Release<'a> {
    root: &'a Path,
    out: PathBuf,
    /// The commit's time in seconds, which all files get, so that a binary always gives the same packages.
    date: String,
    /// Completions and man pages, below an installation's prefix.
    help: PackageTree,
}

pub fn run(root: &Path, arguments: &DistArguments) -> anyhow::Result<()> {
    anyhow::ensure!(
        shell::succeeds("dpkg-deb", &["--version"]),
        "install dpkg, which packs the .deb"
    );
    let files = match arguments.binary.as_slice() {
        [] => binary::build(root, arguments.native)?,
        given => given
            .iter()
            .map(std::path::absolute)
            .collect::<Result<_, _>>()?,
    };
    let date = shell::output(root, "git", "log -1 --format=%ct")?;
    let release = Release {
        root,
        out: std::path::absolute(&arguments.out)?,
        date: date.trim().to_owned(),
        help: help_files(root, &files[0].to_string_lossy())?,
    };
    fs::create_dir_all(&release.out)?;
    let mut sums = String::new();
    for file in files {
        let binary = LinuxBinary::read(root, &file).with_context(|| file.display().to_string())?;
        for pack in [tarball, deb::pack, wheel::pack] {
            let name = pack(&release, &binary)?;
            let sum = digest(&SHA256, &fs::read(release.out.join(&name))?);
            sums += &format!("{}  {name}\n", HEXLOWER.encode(sum.as_ref()));
        }
    }
    fs::write(release.out.join("SHA256SUMS"), &sums)?;
    eprint!("in {}:\n{sums}", release.out.display());
    Ok(())
}

fn help_files(root: &Path, program: &str) -> anyhow::Result<PackageTree> {
    let mut tree = PackageTree::default();
    for (shell_name, path) in [
        ("bash", "share/bash-completion/completions/riftmesh"),
        ("zsh", "share/zsh/vendor-completions/_riftmesh"),
        ("fish", "share/fish/vendor_completions.d/riftmesh.fish"),
    ] {
        let words = format!("completions {shell_name}");
        tree.add(path, shell::output(root, program, &words)?);
    }
    let pages = tempfile::tempdir()?;
    shell::capture(shell::command(root, program, "manual").arg(pages.path()))?;
    for (name, page) in tree::files_in(pages.path())? {
        tree.add_compressed(&format!("share/man/man1/{name}.gz"), &page)?;
    }
    Ok(tree)
}

/// Writes the tarball, whose top folder is laid out like `/usr/local`, and returns its name.
fn tarball(release: &Release, binary: &LinuxBinary) -> anyhow::Result<String> {
    let mut tree = release.help.clone();
    tree.add_program("bin/riftmesh", binary.bytes.clone());
    for name in ["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"] {
        let text = fs::read(release.root.join(name))?;
        tree.add(format!("share/doc/riftmesh/{name}"), text);
    }
    for (name, unit) in tree::files_in(&release.root.join("deploy/systemd"))? {
        tree.add(format!("share/doc/riftmesh/systemd/{name}"), unit);
    }
    let top = format!("riftmesh-{VERSION}-linux-{}", binary.architecture.debian);
    let (name, stage) = (format!("{top}.tar.gz"), tree.below(&top).stage()?);
    let date = &release.date;
    let options = format!("--sort=name --owner=0 --group=0 --mtime=@{date} -czf");
    let mut tar = shell::command(stage.path(), "tar", &options);
    shell::capture(tar.arg(release.out.join(&name)).arg(top))?;
    Ok(name)
}
