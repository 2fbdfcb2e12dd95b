//! Test fixture: a cluster started with `riftmesh up`, with access to its processes, API and logs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use riftmesh::answers::{Envelope, ReadMode};
use riftmesh::client::ApiClient;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::command::{Folder, Shell};
use crate::machine::Machine;

/// Nodes started by `up` here: three voters and a worker.
const NODES: u16 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Cluster {
    pub folder: Folder,
    port: u16,
    up: Option<Child>,
    /// A node that was started without `up`.
    added: Option<Machine>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process(i32);

impl Cluster {
    pub fn new() -> Self {
        Self {
            folder: Folder::new(),
            port: free_ports(NODES),
            up: None,
            added: None,
        }
    }

    pub fn start(&mut self) {
        self.start_with("");
    }

    pub fn start_with(&mut self, options: &str) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.join("up.out"))
            .unwrap();
        let (port, nodes) = (self.port, "--voters 3 --workers 1 --slots 2");
        let up = self
            .folder
            .command(&format!(
                "up --preset smoke {nodes} --port {port} {options} --dir"
            ))
            .arg(self.data())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.up = Some(up);
    }

    /// Starts a node `v4` with the voter role, without adding it to the Raft membership.
    pub fn add_voter(&mut self) {
        let mut voter = Machine::with_data(&self.folder, "data/nodes/v4");
        let seeds = self.addresses()[..3].join(",");
        voter.start(&seeds, "--credential ../data/cluster.credential");
        self.added = Some(voter);
    }

    pub fn added_address(&self) -> String {
        self.added.as_ref().unwrap().address()
    }

    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    pub fn addresses(&self) -> Vec<String> {
        (self.port..self.port + NODES)
            .map(|port| format!("127.0.0.1:{port}"))
            .collect()
    }

    /// Sends `GET path` to any node and returns the response without its envelope.
    pub fn ask(&self, path: &str) -> Option<Value> {
        let envelope = ApiClient::new(&self.addresses()).get(path).ok()?;
        Some(envelope.answer)
    }

    /// Sends `GET path` to the voter `name`.
    pub fn ask_voter(&self, name: &str, path: &str) -> Option<Envelope<Value>> {
        let number: u16 = name.trim_start_matches('v').parse().unwrap();
        let address = format!("127.0.0.1:{}", self.port + number - 1);
        ApiClient::new(&[address]).get(path).ok()
    }

    /// True if the voter `name` serves a linearizable read itself, without forwarding it.
    pub fn answers(&self, name: &str) -> bool {
        let answer = self.ask_voter(name, "/v1/leader");
        answer.is_some_and(|response| {
            response.name == name && response.mode == ReadMode::Linearizable
        })
    }

    /// Returns the metrics of all nodes, one scrape after the other.
    pub fn metrics(&self) -> Option<String> {
        let scrape = |address: String| {
            let bytes = ApiClient::new(&[address])
                .download("/metrics", 1 << 24)
                .ok()?;
            String::from_utf8(bytes).ok()
        };
        self.addresses().into_iter().map(scrape).collect()
    }

    pub fn progress(&self) -> Option<Value> {
        let answer = self.ask("/v1/progress")?;
        answer.get(0).cloned()
    }

    pub fn games(&self) -> u64 {
        self.progress()
            .and_then(|progress| progress["games"].as_u64())
            .unwrap_or(0)
    }

    /// The confirmed leader's name and its term.
    pub fn leader(&self) -> Option<(String, u64)> {
        let answer = self.ask("/v1/leader")?;
        let confirmed = answer["confirmed"].as_bool()?;
        // A new cluster calls its leader by its id until the roster has its name.
        let is_named = answer["name"] != answer["node"];
        let name = answer["name"].as_str().filter(|_| confirmed && is_named)?;
        Some((name.to_owned(), answer["term"].as_u64()?))
    }

    /// Lists jobs. `filter` is appended to the query string.
    pub fn jobs(&self, filter: &str) -> Vec<Value> {
        let answer = self.ask(&format!("/v1/jobs?limit=1000{filter}"));
        answer
            .and_then(|jobs| jobs.as_array().cloned())
            .unwrap_or_default()
    }

    /// Polls `poll` until it returns a value. Panics with the nodes' logs on timeout.
    pub fn wait<T>(&self, within: Duration, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        let begin = Instant::now();
        loop {
            if let Some(found) = poll() {
                eprintln!("{what}: after {:.1} s", begin.elapsed().as_secs_f64());
                return found;
            }
            assert!(
                begin.elapsed() < within,
                "{what}: not within {within:?}\n{}",
                self.logs()
            );
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    pub fn node(&self, name: &str) -> Option<Process> {
        let dir = self.data().join("nodes").join(name);
        let dir = dir.to_string_lossy().into_owned();
        processes()
            .into_iter()
            .find(|(_, args)| args.contains(&dir))
            .map(|(process, _)| process)
    }

    pub fn children(&self, name: &str) -> Vec<Process> {
        self.node(name).map_or_else(Vec::new, Process::jobs)
    }

    /// Every process of the cluster, `up` first.
    pub fn everything(&self) -> Vec<Process> {
        let data = self.data().to_string_lossy().into_owned();
        let nodes = processes()
            .into_iter()
            .filter(|(_, args)| args.iter().any(|arg| arg.starts_with(&data)));
        let mut all: Vec<_> = nodes.map(|(process, _)| process).collect();
        let children = processes()
            .into_iter()
            .filter(|(process, _)| parent_of(*process).is_some_and(|parent| all.contains(&parent)));
        let children: Vec<_> = children
            .map(|(process, _)| process)
            .filter(|process| !all.contains(process))
            .collect();
        all.extend(children);
        all
    }

    /// Kills `up` and everything it started at once, without warning.
    pub fn kill_everything(&mut self) {
        let everything: BTreeSet<_> = self.everything().into_iter().collect();
        assert!(everything.len() > usize::from(NODES), "{everything:?}");
        everything.into_iter().for_each(Process::kill);
        if let Some(mut up) = self.up.take() {
            up.wait().unwrap();
        }
        if let Some(added) = &mut self.added {
            added.kill();
        }
    }

    /// Sends SIGTERM to `up` and waits for it. Returns true if it exited successfully.
    pub fn stop(&mut self) -> bool {
        let Some(up) = &self.up else {
            return false;
        };
        kill_process(Pid::from_child(up), Signal::TERM).unwrap();
        self.succeeds_within(Duration::from_secs(40))
    }

    /// Waits for `up` to exit. Returns true if it exited successfully.
    pub fn succeeds_within(&mut self, within: Duration) -> bool {
        let up = Process::of(self.up.as_ref().unwrap());
        self.wait(within, "up exits", || (!up.is_running()).then_some(()));
        self.up.take().unwrap().wait().unwrap().success()
    }

    pub fn printed(&self) -> String {
        fs::read_to_string(self.folder.join("up.out")).unwrap()
    }

    /// The last lines of each log that `up` writes, for a failed test.
    fn logs(&self) -> String {
        let nodes = fs::read_dir(self.data().join("nodes"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let logs = nodes.filter(|path| path.extension().is_some_and(|ext| ext == "log"));
        let mut text = String::new();
        for path in logs.chain([self.folder.join("up.out")]) {
            let all = fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<_> = all.lines().collect();
            text.push_str(&format!(
                "--- {}\n{}\n",
                path.display(),
                lines[lines.len().saturating_sub(15)..].join("\n")
            ));
        }
        text
    }
}

impl Shell for Cluster {
    fn command(&self, line: &str) -> Command {
        let mut command = self.folder.command(line);
        command.env("RIFTMESH_ADDR", self.addresses().join(","));
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(mut up) = self.up.take() {
            self.everything().into_iter().for_each(Process::kill);
            up.kill().ok();
            up.wait().ok();
        }
    }
}

impl Process {
    pub fn of(child: &Child) -> Self {
        Self(Pid::from_child(child).as_raw_nonzero().get())
    }

    pub fn jobs(self) -> Vec<Self> {
        self.children("exec")
    }

    pub fn is_running(self) -> bool {
        processes().iter().any(|(process, _)| *process == self)
    }

    /// The child processes that run `subcommand`.
    pub fn children(self, subcommand: &str) -> Vec<Self> {
        let runs = |args: &[String]| args.iter().any(|arg| arg == subcommand);
        let found = processes()
            .into_iter()
            .filter(|(process, args)| runs(args) && parent_of(*process) == Some(self));
        found.map(|(process, _)| process).collect()
    }

    pub fn freeze(self) {
        kill_process(Pid::from_raw(self.0).unwrap(), Signal::STOP).unwrap();
    }

    pub fn kill(self) {
        // The process may have exited already.
        if let Some(pid) = Pid::from_raw(self.0) {
            kill_process(pid, Signal::KILL).ok();
        }
    }
}

/// Lists all `riftmesh` processes with their arguments, from `/proc`.
fn processes() -> Vec<(Process, Vec<String>)> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    entries
        .filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let line = fs::read(entry.path().join("cmdline")).ok()?;
            let args: Vec<_> = line
                .split(|byte| *byte == 0)
                .map(|arg| String::from_utf8_lossy(arg).into_owned())
                .collect();
            let ours = Path::new(args.first()?).file_name()?.to_str()? == "riftmesh";
            ours.then_some((Process(pid), args))
        })
        .collect()
}

fn parent_of(process: Process) -> Option<Process> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.0)).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    line.trim().parse().ok().map(Process)
}

/// Returns the first of `count` consecutive ports that are free for TCP and UDP and that no other caller in this
/// process has got. They are below the ephemeral range, so a restarted node finds its port still free.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let mut next = NEXT.lock().unwrap();
    let free = |port: &u16| {
        TcpListener::bind(("127.0.0.1", *port)).is_ok()
            && UdpSocket::bind(("127.0.0.1", *port)).is_ok()
    };
    let start = next.unwrap_or(10_000 + (std::process::id() % 1_000) as u16 * 20);
    let found = (start..32_000)
        .step_by(count.into())
        .find(|base| (*base..base + count).all(|port| free(&port)))
        .unwrap();
    *next = Some(found + count);
    found
}
