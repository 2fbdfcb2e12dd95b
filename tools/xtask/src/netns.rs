//! Tests real nodes in network namespaces: an eight-machine scenario, then the README's walkthrough.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use crate::shell;

/// The arguments of `cargo xtask netns`.
#[derive(clap::Args)]
pub struct NetnsArguments {
    /// The folder with `riftmesh` and `riftmesh-jepsen`, such as `target/release`. Default: that of this program, where
    /// `cargo test` puts them
    #[arg(long)]
    binaries: Option<PathBuf>,
}

/// Runs both tests. Prints a notice and succeeds if this machine does not support namespaces.
pub fn run(root: &Path, arguments: &NetnsArguments) -> anyhow::Result<()> {
    if let Some(reason) = missing(root) {
        eprintln!("SKIPPED: no nodes in network namespaces: {reason}");
        return Ok(());
    }
    let folder = match &arguments.binaries {
        Some(folder) => std::path::absolute(folder)?,
        None => std::env::current_exe()?.with_file_name(""),
    };
    let program = |name: &str| {
        let path = folder.join(name);
        ensure!(
            path.is_file(),
            "{} is not there: run `cargo test` or `cargo build` first, or name another folder with --binaries",
            path.display()
        );
        anyhow::Ok(path)
    };
    let (node, harness) = (program("riftmesh")?, program("riftmesh-jepsen")?);
    let store = std::env::temp_dir().join(format!("riftmesh-netns-{}", std::process::id()));
    eprintln!("== eight machines, one of them behind NAT");
    let mut eight = shell::command(root, harness, "mesh --binary");
    // On failure, the directory is kept for its logs.
    shell::execute(eight.arg(&node).arg("--folder").arg(&store), "")?;
    let removed = std::fs::remove_dir_all(&store);
    removed.with_context(|| format!("cannot remove {}", store.display()))?;
    eprintln!("== four machines, as the setup page has it");
    let mut four = shell::command(root, "bash", "tools/bench/three_machines.sh");
    shell::execute(four.arg(node), "")
}

/// Returns the reason that this machine cannot run the tests, if any.
fn missing(root: &Path) -> Option<String> {
    let tools = [
        ("unshare", "--version", "util-linux"),
        ("ip", "-V", "iproute2"),
        ("nft", "--version", "nftables"),
        ("timeout", "--version", "coreutils"),
        ("python3", "--version", "python3"),
        ("bash", "--version", "bash"),
    ];
    for (tool, question, package) in tools {
        if !shell::succeeds(tool, &[question]) {
            return Some(format!("`{tool}` does not work here (package {package})"));
        }
    }
    let attempt = "--mount --net --pid --fork ip tuntap add dev try0 mode tap";
    let permitted = shell::output(root, "unshare", attempt);
    permitted.err().map(|_| {
        "this process may not make namespaces with TAP devices in them (it needs root and /dev/net/tun)".to_owned()
    })
}
