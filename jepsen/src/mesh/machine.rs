//! A simulated machine: a network namespace in which a node and CLI commands run.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::cluster::spawn_node;
use crate::net::namespace::{self, Namespace};
use crate::reaper::{end_group, kill_group};

pub const PORT: u16 = 7_700;
/// The timeout of a CLI command. Queries normally take under two seconds; the rest is margin for CPU load.
const ANSWER_SECONDS: &str = "10";

/// A network namespace with one node.
pub struct Machine {
    /// The name of the node and its namespace.
    pub name: String,
    pub address: Ipv4Addr,
    /// An unreachable address that the node advertises before its real address.
    pub unreachable_address: Option<Ipv4Addr>,
    namespace: Namespace,
    folder: PathBuf,
    binary: PathBuf,
    child: Option<Child>,
}

impl Machine {
    pub fn new(
        name: &str,
        number: u8,
        namespace: Namespace,
        folder: &Path,
        binary: &Path,
    ) -> anyhow::Result<Self> {
        let folder = folder.join(name);
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(Self {
            name: name.to_owned(),
            address: namespace::address(number),
            unreachable_address: None,
            namespace,
            folder,
            binary: binary.to_owned(),
            child: None,
        })
    }

    /// Starts `node run` with the machine's directory, name and address, plus `options`.
    pub fn start(&mut self, options: &[&str]) -> anyhow::Result<()> {
        let at = |address: Ipv4Addr| format!("{address}:{PORT}");
        let mut command = Command::new(&self.binary);
        command.args(["node", "run", "--dir", "data", "--name", &self.name]);
        if let Some(unreachable) = self.unreachable_address {
            let both = format!("{},{}", at(unreachable), at(self.address));
            command.args(["--listen", &at(Ipv4Addr::UNSPECIFIED), "--advertise", &both]);
        } else {
            command.args(["--listen", &at(self.address)]);
        }
        command.args(options).current_dir(&self.folder);
        let log = self.folder.join("node.log");
        self.child = Some(self.namespace.within(|| spawn_node(&mut command, &log))??);
        Ok(())
    }

    /// Sends SIGKILL to the node and its jobs.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        let mut child = self.child.take().context("the node is not running")?;
        kill_group(child.id())?;
        child.wait()?;
        Ok(())
    }

    pub fn is_at(&self, address: &str) -> bool {
        let advertised = [Some(self.address), self.unreachable_address];
        let mut advertised = advertised.into_iter().flatten();
        advertised.any(|own| format!("{own}:{PORT}") == address)
    }

    pub fn is_running(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Changes the machine's address. The node must then be restarted.
    pub fn move_to(&mut self, address: Ipv4Addr) -> anyhow::Result<()> {
        namespace::replace_address(&self.name, self.address, address)?;
        self.address = address;
        Ok(())
    }

    /// Runs a CLI command and returns its stdout.
    pub fn cli(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.run(arguments)?;
        ensure!(
            output.status.success(),
            "`riftmesh {}` on {}: {} {}",
            arguments.join(" "),
            self.name,
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a CLI command with `--json` and returns the `answer` field. Ignores the exit status, because an unhealthy
    /// cluster also answers.
    pub fn cli_json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let output = self.run(&[arguments, &["--json"]].concat())?;
        let answer: Value = serde_json::from_slice(&output.stdout).with_context(|| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let line = arguments.join(" ");
            format!("`riftmesh {line}` on {}: {stderr}", self.name)
        })?;
        let answer = answer.get("answer").cloned();
        answer.context("the output has no `answer` field")
    }

    fn run(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new("timeout");
        command
            .arg(ANSWER_SECONDS)
            .arg(&self.binary)
            .args(arguments)
            .stdin(Stdio::null());
        let output = self.namespace.within(|| command.output())?;
        output.context("cannot start `timeout` (package coreutils)")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(child) = self.child.take() {
            end_group(child);
        }
    }
}
