//! Manages the node processes of a run: start, kill, pause, wipe and copy.

pub mod copied;

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::disk::NodeDisk;
use crate::edn::Edn;
use crate::launch_mode::LaunchMode;
use crate::net::namespace::Namespace;
use crate::net::wire::Wire;
use crate::phase::lock;
use crate::reaper::{Reaper, end_group, kill_group};

/// The silence after which a worker treats a job as hung. Must be shorter than the `hang-job` fault.
const JOB_SILENCE: &str = "10s";

#[derive(Debug, Clone)]
pub struct NodePlan {
    pub name: String,
    pub voter: bool,
    /// The QUIC address advertised to other nodes.
    pub mesh: SocketAddr,
    pub listen: SocketAddr,
    /// The HTTP address for clients, on the loopback interface of the node's namespace.
    pub http: SocketAddr,
    /// The node's network namespace, or `None` if it shares the harness's.
    pub namespace: Option<Arc<Namespace>>,
    /// The dedicated disk for the data directory, if any.
    pub disk: Option<NodeDisk>,
}

impl NodePlan {
    /// Returns the argument of an operation that only names this node.
    pub fn to_edn(&self) -> Edn {
        self.with([])
    }

    /// Returns the result of an operation that names this node.
    pub fn with<const N: usize>(&self, fields: [(&str, Edn); N]) -> Edn {
        let fields = [("node", Edn::from(self.name.as_str()))]
            .into_iter()
            .chain(fields);
        Edn::Map(
            fields
                .map(|(name, value)| (Edn::keyword(name), value))
                .collect(),
        )
    }

    pub fn within<T: Send>(&self, act: impl FnOnce() -> T + Send) -> std::io::Result<T> {
        match &self.namespace {
            Some(namespace) => namespace.within(act),
            None => Ok(act()),
        }
    }
}

pub struct Site {
    /// The nodes, voters first.
    pub plans: Vec<NodePlan>,
    /// The network between the nodes.
    pub wire: Wire,
    /// Kills the nodes if the harness is killed. Not needed inside a sandbox.
    pub reaper: Option<Reaper>,
}

#[derive(Debug, Clone)]
pub struct Binaries {
    pub tested: PathBuf,
    /// Another build of the same level, for mixed-version clusters.
    pub other: Option<PathBuf>,
    /// A build of a lower level, from which a cluster is upgraded, or which one worker runs.
    pub old: Option<PathBuf>,
}

impl Binaries {
    pub fn only(tested: PathBuf) -> Self {
        let (other, old) = (None, None);
        Self { tested, other, old }
    }
}

pub struct Cluster {
    binaries: Binaries,
    folder: PathBuf,
    seed: u64,
    site: Site,
    children: Mutex<Vec<Option<Child>>>,
    launch_modes: Mutex<Vec<LaunchMode>>,
    /// Nodes whose disk was wiped. They must not bootstrap a cluster again.
    wiped: Mutex<BTreeSet<usize>>,
    /// The voters' `--store`, if the run limits it.
    pub store: Option<&'static str>,
    /// The workers' `--config`, if they offer tasks.
    pub tasks: Option<PathBuf>,
}

impl Cluster {
    /// Creates the cluster's credential in `folder`, without starting any node.
    pub fn create(
        binaries: Binaries,
        folder: &Path,
        site: Site,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let binary = &binaries.tested;
        let others = binaries.other.iter().chain(&binaries.old);
        for binary in std::iter::once(binary).chain(others) {
            ensure!(
                binary.is_file(),
                "{} does not exist; build it with `cargo build`, or name another with --binary",
                binary.display()
            );
        }
        create_credential(binary, folder)?;
        let children = site.plans.iter().map(|_| None).collect();
        let launch_modes = vec![LaunchMode::Plain; site.plans.len()];
        Ok(Self {
            binaries,
            folder: folder.to_owned(),
            seed,
            site,
            children: Mutex::new(children),
            launch_modes: Mutex::new(launch_modes),
            wiped: Mutex::default(),
            store: None,
            tasks: None,
        })
    }

    pub fn nodes(&self) -> &[NodePlan] {
        &self.site.plans
    }

    pub fn wire(&self) -> &Wire {
        &self.site.wire
    }

    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    /// Leaves the founding of the cluster to `build`, which writes the credential and runs every node.
    pub fn found_with(&self, build: &Path) -> anyhow::Result<()> {
        std::fs::remove_file(self.folder.join("cluster.credential"))?;
        lock(&self.launch_modes).fill(LaunchMode::Program(build.to_owned()));
        create_credential(build, &self.folder)
    }

    /// True if a node is set to run another build than the tested one.
    pub fn has_other_build(&self) -> bool {
        (0..self.nodes().len()).any(|number| self.runs_other_build(number))
    }

    fn runs_other_build(&self, number: usize) -> bool {
        matches!(self.launch_mode(number), LaunchMode::Program(_))
    }

    pub fn voters(&self) -> usize {
        self.nodes().iter().filter(|plan| plan.voter).count()
    }

    pub fn number_of(&self, name: &str) -> Option<usize> {
        self.nodes().iter().position(|plan| plan.name == name)
    }

    pub fn directory(&self, number: usize) -> PathBuf {
        self.folder.join(&self.nodes()[number].name)
    }

    /// Returns a command of the binary under test.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binaries.tested);
        command.args(arguments).stdin(Stdio::null());
        command
    }

    /// Starts the nodes that are not running.
    pub fn start_all(&self) -> anyhow::Result<()> {
        (0..self.nodes().len()).try_for_each(|number| self.start(number))
    }

    /// Starts node `number` from its data directory, unless it is already running.
    pub fn start(&self, number: usize) -> anyhow::Result<()> {
        let plan = &self.nodes()[number];
        let mut children = self.lock();
        if let Some(child) = &mut children[number]
            && child.try_wait()?.is_none()
        {
            return Ok(());
        }
        let launch_mode = self.launch_mode(number);
        let mut command = launch_mode.command(&self.binaries.tested);
        command.args(self.arguments(number));
        let log = log_path(&self.folder, plan);
        let child = plan.within(|| spawn_node(&mut command, &log))??;
        if let Some(reaper) = &self.site.reaper {
            reaper.adopt(child.id())?;
        }
        children[number] = Some(child);
        Ok(())
    }

    fn arguments(&self, number: usize) -> Vec<String> {
        let plan = &self.nodes()[number];
        let is_wiped = lock(&self.wiped).contains(&number);
        let voters = self.nodes().iter().filter(|plan| plan.voter);
        let voters: Vec<_> = voters.map(|plan| plan.mesh.to_string()).collect();
        let path = |name: &str| self.folder.join(name).display().to_string();
        let mut arguments = vec!["node".to_owned(), "run".to_owned()];
        let mut option = |name: &str, value: String| arguments.extend([format!("--{name}"), value]);
        option("dir", path(&plan.name));
        option("name", plan.name.clone());
        option("credential", path("cluster.credential"));
        option("listen", plan.listen.to_string());
        if plan.mesh != plan.listen {
            option("advertise", plan.mesh.to_string());
        }
        option("http", plan.http.to_string());
        option("seeds", voters.join(","));
        option("seed", self.seed.to_string());
        option("preset", "smoke".to_owned());
        if plan.voter {
            option("role", "voter".to_owned());
            if !is_wiped {
                option("bootstrap-expect", voters.len().to_string());
            }
            option("slots", "0".to_owned());
            // Another build may lack this option.
            if let Some(store) = self.store.filter(|_| !self.runs_other_build(number)) {
                option("store", store.to_owned());
            }
            // Test both log engines, except in mixed-version runs, because the other build may lack this option.
            if number % 2 == 1 && self.binaries.other.is_none() {
                option("log-engine", "segments".to_owned());
            }
        } else {
            option("role", "worker".to_owned());
            option("slots", "1".to_owned());
            option("job-silence", JOB_SILENCE.to_owned());
            if let Some(tasks) = &self.tasks {
                option("config", tasks.display().to_string());
            }
        }
        arguments
    }

    pub fn is_running(&self, number: usize) -> bool {
        let mut children = self.lock();
        let child = children[number].as_mut();
        child.is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Sends SIGKILL to node `number` and waits for it to exit.
    pub fn kill(&self, number: usize) -> anyhow::Result<()> {
        let mut children = self.lock();
        let mut child = children[number].take().context("the node is not running")?;
        let id = child.id();
        child.kill()?;
        child.wait()?;
        // Leave the worker's jobs running as orphans, as a real crash would.
        self.orphans(id)
    }

    /// Kills the process group of node `number`, even if the node itself has exited.
    pub fn end(&self, number: usize) -> anyhow::Result<()> {
        if let Some(mut child) = self.lock()[number].take() {
            kill_group(child.id())?;
            child.wait()?;
        }
        Ok(())
    }

    /// Releases a killed node's process group if it is empty. Otherwise the reaper kills it when the run ends.
    fn orphans(&self, leader: u32) -> anyhow::Result<()> {
        let members = rustix::process::test_kill_process_group;
        let pid = i32::try_from(leader).ok().and_then(Pid::from_raw);
        let is_empty = pid.is_none_or(|pid| members(pid).is_err());
        match &self.site.reaper {
            Some(reaper) if is_empty => Ok(reaper.release(leader)?),
            _ => Ok(()),
        }
    }

    pub fn set_launch_mode(&self, number: usize, launch_mode: LaunchMode) {
        lock(&self.launch_modes)[number] = launch_mode;
    }

    fn launch_mode(&self, number: usize) -> LaunchMode {
        lock(&self.launch_modes)[number].clone()
    }

    pub fn process(&self, number: usize) -> Option<u32> {
        self.lock()[number].as_ref().map(Child::id)
    }

    pub fn runs_in_launch_mode(&self, number: usize) -> bool {
        let launch_mode = self.launch_mode(number);
        let id = self.process(number);
        self.is_running(number) && id.is_some_and(|id| launch_mode.is_active_in(id))
    }

    /// Returns the path of a harness file for node `number`, next to its data directory.
    pub fn harness_file(&self, number: usize, name: &str) -> PathBuf {
        self.folder
            .join(format!("{}.{name}", self.nodes()[number].name))
    }

    /// Returns the path at which a node would store the blob with this hash.
    pub fn blob_path(&self, node: &NodePlan, hash: &str) -> PathBuf {
        let blobs = self.folder.join(&node.name).join("blobs");
        blobs.join(hash.get(..2).unwrap_or_default()).join(hash)
    }

    /// Empties a stopped node's data directory. A wiped voter restarts with a new id and must be added again.
    pub fn wipe(&self, number: usize) -> anyhow::Result<()> {
        ensure!(!self.is_running(number), "cannot wipe a running node");
        // Keep the folder itself, because it may be a mount point.
        for entry in std::fs::read_dir(self.directory(number))? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(&path)?
            } else {
                std::fs::remove_file(&path)?
            }
        }
        lock(&self.wiped).insert(number);
        Ok(())
    }

    pub fn exit_message(&self, number: usize) -> String {
        exit_message_in(&log_path(&self.folder, &self.nodes()[number]))
    }

    /// Returns the output of `riftmesh inspect state` for a stopped voter.
    pub fn inspect_state(&self, number: usize) -> anyhow::Result<Value> {
        let mut command = self.command(&["inspect", "state", "--json"]);
        let output = command.arg(self.directory(number)).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        serde_json::from_slice(&output.stdout).with_context(|| stderr.trim().to_owned())
    }

    /// Returns the `/proc` state letter of node `number`, such as `T` for stopped, or `None` without a process.
    pub fn process_state(&self, number: usize) -> Option<char> {
        let id = self.process(number)?;
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        // The state follows the parenthesised process name, which may contain any character.
        stat.rsplit_once(") ")?.1.chars().next()
    }

    /// Sends SIGSTOP to the node to simulate a VM pause. Its jobs keep running.
    pub fn pause(&self, number: usize) -> anyhow::Result<()> {
        self.signal(number, Signal::STOP)
    }

    pub fn resume(&self, number: usize) -> anyhow::Result<()> {
        self.signal(number, Signal::CONT)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<Child>>> {
        lock(&self.children)
    }

    fn signal(&self, number: usize, signal: Signal) -> anyhow::Result<()> {
        let children = self.lock();
        let child = children[number].as_ref();
        let child = child.context("the node is not running")?;
        kill_process(Pid::from_child(child), signal)?;
        Ok(())
    }
}

/// Starts a node that appends to `log`. Its jobs inherit its process group, so killing the group kills them too.
pub fn spawn_node(command: &mut Command, log: &Path) -> anyhow::Result<Child> {
    let file = OpenOptions::new().create(true).append(true).open(log);
    let file = file.with_context(|| format!("cannot write {}", log.display()))?;
    command.stdout(file.try_clone()?).stderr(file);
    let child = command.stdin(Stdio::null()).process_group(0).spawn();
    child.with_context(|| format!("cannot start {}", command.get_program().display()))
}

fn create_credential(binary: &Path, folder: &Path) -> anyhow::Result<()> {
    let status = Command::new(binary)
        .args(["cluster", "create", "--out"])
        .arg(folder.join("cluster.credential"))
        .stdin(Stdio::null())
        .status()
        .with_context(|| format!("cannot start {}", binary.display()))?;
    ensure!(status.success(), "`cluster create` failed ({status})");
    Ok(())
}

/// Returns the last error or panic in a log, or else its last line.
fn exit_message_in(log: &Path) -> String {
    let log = std::fs::read(log).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let says_why = |line: &&str| line.starts_with("error:") || line.contains("panicked at");
    // 100 lines cover a panic's backtrace and usually exclude errors from before the last restart.
    let last = log.lines().rev().take(100).find(says_why);
    let last = last.or_else(|| log.lines().rfind(|line| !line.trim().is_empty()));
    last.unwrap_or("nothing").trim().to_owned()
}

pub fn log_path(folder: &Path, plan: &NodePlan) -> PathBuf {
    folder.join(format!("{}.log", plan.name))
}

impl Drop for Cluster {
    /// Kills all nodes and their jobs.
    fn drop(&mut self) {
        for child in self.lock().drain(..).flatten() {
            end_group(child);
        }
    }
}
