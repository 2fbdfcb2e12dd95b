//! Runs a node from a copy of another node's data directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;

use anyhow::{Context, ensure};

use super::{Cluster, exit_message_in, spawn_node};
use crate::net::namespace::Namespace;
use crate::reaper::end_group;

/// The copy's QUIC and HTTP port, distinct from the ports of the voter whose namespace it shares.
const PORT: u16 = 7_799;

pub struct CopiedNode {
    namespace: Arc<Namespace>,
    command: Command,
    log: PathBuf,
    child: Option<Child>,
}

impl Cluster {
    /// Copies the data directory of the stopped node `number`, to be run in the namespace of node `host`.
    pub fn copy(&self, number: usize, host: usize) -> anyhow::Result<CopiedNode> {
        ensure!(!self.is_running(number), "cannot copy a running node");
        let plan = &self.nodes()[host];
        let namespace = plan.namespace.clone();
        let namespace = namespace.context("the nodes are on one machine")?;
        let (from, to) = (self.directory(number), self.harness_file(number, "copy"));
        if to.exists() {
            fs::remove_dir_all(&to)?;
        }
        copy_all(&from, &to).with_context(|| format!("cannot copy {}", from.display()))?;
        let mut arguments = self.arguments(number);
        for (option, value) in [
            ("--dir", to.display().to_string()),
            ("--listen", format!("{}:{PORT}", plan.listen.ip())),
            ("--http", format!("{}:{PORT}", plan.http.ip())),
        ] {
            let at = arguments.iter().position(|argument| argument == option);
            arguments[at.context("an argument is missing")? + 1] = value;
        }
        let mut command = Command::new(&self.binaries.tested);
        command.args(arguments);
        Ok(CopiedNode {
            namespace,
            command,
            log: self.harness_file(number, "copy.log"),
            child: None,
        })
    }
}

impl CopiedNode {
    pub fn start(&mut self) -> anyhow::Result<()> {
        File::create(&self.log)?;
        let spawn = || spawn_node(&mut self.command, &self.log);
        self.child = Some(self.namespace.within(spawn)??);
        Ok(())
    }

    pub fn has_ended(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))))
    }

    pub fn exit_message(&self) -> String {
        exit_message_in(&self.log)
    }
}

impl Drop for CopiedNode {
    fn drop(&mut self) {
        if let Some(child) = self.child.take() {
            end_group(child);
        }
    }
}

fn copy_all(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_all(&entry.path(), &target)?
        } else {
            fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}
