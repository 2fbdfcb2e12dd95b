//! Test fixture: one machine, made of a directory, a port and a `riftmesh node run` process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use riftmesh::client::ApiClient;
use riftmesh_api::owner_key::OwnerKey;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::cluster::Process;
use crate::running::RunningCommand;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

const TEXT_BYTES_MAX: u64 = 1 << 20;

pub struct Machine {
    pub name: String,
    pub dir: PathBuf,
    pub port: u16,
    pub program: PathBuf,
    node: Option<Child>,
}

impl Machine {
    pub fn new(folder: &Path, name: &str, port: u16) -> Self {
        let dir = folder.join(name);
        fs::create_dir(&dir).unwrap();
        Self {
            name: name.to_owned(),
            dir,
            port,
            program: env!("CARGO_BIN_EXE_riftmesh").into(),
            node: None,
        }
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn command(&self, seeds: &str, options: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .current_dir(&self.dir)
            .args(["node", "run", "--dir", "data"])
            .args(["--seeds", seeds].iter().filter(|_| !seeds.is_empty()))
            .args(["--listen", &self.address(), "--http", &self.address()])
            .args(["--name", &self.name, "--preset", "smoke"])
            .args(options)
            // An empty value, as left by a blanked-out line in an environment file, must count as unset.
            .env("RIFTMESH_JOIN", "")
            .stdin(Stdio::null());
        command
    }

    pub fn start(&mut self, seeds: &str, options: &[&str]) {
        let command = self.command(seeds, options);
        self.spawn(command);
    }

    /// Starts the node with nothing but `variables` in its environment.
    pub fn start_with_variables(
        &mut self,
        variables: &[(&str, &str)],
        seeds: &str,
        options: &[&str],
    ) {
        let mut command = self.command(seeds, options);
        command.env_clear().envs(variables.iter().copied());
        self.spawn(command);
    }

    /// Starts the node with a limit of `files` open file descriptors.
    pub fn start_with_files(&mut self, files: u32, seeds: &str, options: &[&str]) {
        let node = self.command(seeds, options);
        let mut shell = Command::new("sh");
        shell
            .current_dir(&self.dir)
            .args(["-c", &format!("ulimit -n {files}; exec \"$0\" \"$@\"")])
            .arg(node.get_program())
            .args(node.get_args())
            .stdin(Stdio::null());
        self.spawn(shell);
    }

    fn spawn(&mut self, mut command: Command) {
        let path = self.dir.join("node.log");
        let mut file = File::options();
        let log = file.create(true).append(true).open(path).unwrap();
        let node = command.stdout(log.try_clone().unwrap()).stderr(log).spawn();
        self.node = Some(node.unwrap());
    }

    /// Runs a node that is expected to exit with code 1, and returns its stderr.
    pub fn refused(&self, seeds: &str, options: &[&str]) -> String {
        let mut node = self
            .command(seeds, options)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let begin = Instant::now();
        while node.try_wait().unwrap().is_none() {
            if begin.elapsed() > EXIT_TIMEOUT {
                node.kill().unwrap();
                let printed = node.wait_with_output().unwrap().stderr;
                panic!(
                    "the node did not exit: {}",
                    String::from_utf8_lossy(&printed)
                );
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        let Output { status, stderr, .. } = node.wait_with_output().unwrap();
        assert_eq!(status.code(), Some(1));
        String::from_utf8(stderr).unwrap()
    }

    pub fn jobs(&self) -> Vec<Process> {
        let node = self.node.as_ref().map(Process::of);
        node.map_or_else(Vec::new, Process::jobs)
    }

    pub fn children(&self, subcommand: &str) -> Vec<Process> {
        Process::of(self.node.as_ref().unwrap()).children(subcommand)
    }

    pub fn kill(&mut self) {
        if let Some(mut node) = self.node.take() {
            node.kill().ok();
            node.wait().ok();
        }
    }

    pub fn freeze(&self) {
        Process::of(self.node.as_ref().unwrap()).freeze();
    }

    /// Sends SIGTERM to the node, as `kill` and `docker stop` do.
    pub fn terminate(&self) {
        let pid = self.node.as_ref().map(Pid::from_child).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
    }

    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let mut node = self.node.take().unwrap();
        let begin = Instant::now();
        loop {
            if let Some(status) = node.try_wait().unwrap() {
                return status;
            }
            if begin.elapsed() > EXIT_TIMEOUT {
                node.kill().unwrap();
                panic!("the node did not exit: {}", self.log());
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    pub fn riftmesh(&self, args: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_riftmesh"))
            .args(args)
            .args(["--addr", &self.address()])
            .output()
            .unwrap()
    }

    /// Spawns a long-running command against this machine's node.
    pub fn begin(&self, args: &[&str]) -> RunningCommand {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riftmesh"));
        RunningCommand::start(command.args(args).args(["--addr", &self.address()]))
    }

    /// Sends `GET path` and returns the plain text response.
    pub fn text(&self, path: &str) -> Option<String> {
        let text = self.client().download(path, TEXT_BYTES_MAX).ok()?;
        String::from_utf8(text).ok()
    }

    pub fn client(&self) -> ApiClient {
        ApiClient::new(&[self.address()])
    }

    /// The key that the running node has made for its owner.
    pub fn owner_key(&self) -> Option<String> {
        Some(OwnerKey::find(&self.address())?.key.to_text())
    }

    /// Sends `GET path` and returns the status and the body, even for an error status.
    pub fn reply(&self, path: &str) -> Option<(u16, String)> {
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(Duration::from_secs(2)))
            .http_status_as_error(false)
            .proxy(None)
            .build();
        let url = format!("http://{}{path}", self.address());
        let request = ureq::Agent::from(config).get(url);
        let request = request.header("authorization", format!("Bearer {}", self.owner_key()?));
        let mut response = request.call().ok()?;
        let text = response.body_mut().read_to_string().ok()?;
        Some((response.status().as_u16(), text))
    }

    /// Sends `GET path` and returns the response without its envelope.
    pub fn ask(&self, path: &str) -> Option<Value> {
        let envelope = self.client().get(path).ok()?;
        Some(envelope.answer)
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("node.log")).unwrap_or_default()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Polls `poll` until it returns a value. After two minutes, prints the machines' logs and panics.
pub fn wait<T>(what: &str, machines: &[&Machine], mut poll: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        if let Some(found) = poll() {
            eprintln!("{what}: after {:.1} s", begin.elapsed().as_secs_f64());
            return found;
        }
        if begin.elapsed() > Duration::from_secs(120) {
            for machine in machines {
                let log = machine.log();
                let lines: Vec<_> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(20)..];
                eprintln!("--- {}\n{}", machine.name, last.join("\n"));
            }
            panic!("{what}: not within two minutes");
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
