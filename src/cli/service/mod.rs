//! `service`: runs this machine's node under systemd.

mod install;

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::Subcommand;

use crate::cli::Exit;
use crate::output::eprint_line;

const SETTINGS: &str = "/etc/riftmesh";
const UNIT_FOLDER: &str = "/etc/systemd/system";
const UNITS: [(&str, &str); 2] = [
    (
        "riftmesh.service",
        include_str!("../../../deploy/systemd/riftmesh.service"),
    ),
    (
        "riftmesh-gpu.service",
        include_str!("../../../deploy/systemd/riftmesh-gpu.service"),
    ),
];

#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Turn the options of `node run` into a running systemd service
    Install(install::InstallArgs),
    /// Stop the service and remove it; its data and options stay
    #[command(after_help = "\
Example:
  sudo riftmesh service uninstall
`riftmesh node retire` also takes the node out of its cluster.")]
    Uninstall,
}

pub fn run(command: &ServiceCommand) -> anyhow::Result<Exit> {
    match command {
        ServiceCommand::Install(args) => install::run(args)?,
        ServiceCommand::Uninstall => uninstall()?,
    }
    Ok(Exit::Ok)
}

fn require_systemd() -> anyhow::Result<()> {
    ensure!(
        Path::new("/run/systemd/system").is_dir(),
        "systemd does not run here; `riftmesh node run` takes the same options"
    );
    ensure!(
        rustix::process::geteuid().is_root(),
        "only root can change a service; run this with sudo"
    );
    Ok(())
}

/// Runs a program of the system, whose words have no spaces, and returns its output.
fn system(line: &str) -> anyhow::Result<String> {
    let mut words = line.split(' ');
    let output = Command::new(words.next().unwrap_or_default())
        .args(words)
        .stdin(Stdio::null())
        .output();
    let output = output.with_context(|| format!("cannot run `{line}`"))?;
    ensure!(
        output.status.success(),
        "`{line}` failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn uninstall() -> anyhow::Result<()> {
    require_systemd()?;
    system("systemctl disable --now riftmesh")?;
    for (name, _) in UNITS {
        install::retire(&Path::new(UNIT_FOLDER).join(name))?;
    }
    system("systemctl daemon-reload")?;
    eprint_line(&format!(
        "the service is gone; /var/lib/riftmesh and {SETTINGS} stay"
    ));
    Ok(())
}
