//! Test fixture: one machine, made of a directory, a port and a `riftmesh node run` process.

use std::fmt::Display;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use riftmesh::client::ApiClient;
use riftmesh_api::owner_key::OwnerKey;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::MINUTE;
use crate::cluster::{Process, free_ports};
use crate::command::{BINARY, Folder, Shell, stderr};
use crate::running::{RunningCommand, exit_within};

// The options of a node that has the credential in the folder of all machines.
pub const TRUSTED: &str = "--credential ../credential";
pub const FOUNDER: &str = "--credential ../credential --bootstrap-expect 1";
pub const ONE_OF_THREE: &str = "--credential ../credential --bootstrap-expect 3";
pub const WORKER: &str = "--credential ../credential --role worker";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

const TEXT_BYTES_MAX: u64 = 1 << 20;
const JSON_BYTES_MAX: u64 = 64 << 20;

/// A machine has a directory in a folder that it shares with the others of its cluster. Its commands run in that
/// folder, and its node in the directory.
pub struct Machine {
    pub name: String,
    pub folder: Folder,
    pub dir: PathBuf,
    /// The node's port. The next one is reserved too.
    pub port: u16,
    pub program: PathBuf,
    /// The node's `--dir`, which is absolute or starts at `dir`.
    data: PathBuf,
    node: Option<Child>,
}

impl Shell for Machine {
    fn command(&self, line: &str) -> Command {
        let mut command = self.folder.command(line);
        command.env("RIFTMESH_ADDR", self.address());
        command
    }
}

impl Machine {
    /// The first machine of a folder also makes the cluster's credential.
    pub fn new(folder: &Folder, name: &str) -> Self {
        if !folder.join("credential").exists() {
            folder.run("cluster create --out credential");
        }
        let dir = folder.join(name);
        fs::create_dir(&dir).unwrap();
        Self::in_dir(folder, name, dir, "data".into())
    }

    /// Returns a machine whose node is named after `data`, its data directory in `folder`. That directory is not
    /// created, so that a backup can be restored there, and neither is a credential.
    pub fn with_data(folder: &Folder, data: &str) -> Self {
        let name = data.rsplit('/').next().unwrap();
        let dir = folder.join(&format!("{name}.machine"));
        fs::create_dir(&dir).unwrap();
        Self::in_dir(folder, name, dir, folder.join(data))
    }

    fn in_dir(folder: &Folder, name: &str, dir: PathBuf, data: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            folder: folder.clone(),
            dir,
            port: free_ports(2),
            program: BINARY.into(),
            data,
            node: None,
        }
    }

    /// Starts `v`, the only voter of a new cluster.
    pub fn founder(options: &str) -> Self {
        let mut voter = Self::new(&Folder::new(), "v");
        voter.start(&voter.address(), &format!("{FOUNDER} {options}"));
        voter
    }

    /// Starts the voters `v0` to `v2` of a new cluster. Returns them and their list of seeds.
    pub fn three_voters(options: &str) -> ([Self; 3], String) {
        let folder = Folder::new();
        let mut voters = ["v0", "v1", "v2"].map(|name| Self::new(&folder, name));
        let seeds = voters.each_ref().map(Self::address).join(",");
        for voter in &mut voters {
            voter.start(&seeds, &format!("{ONE_OF_THREE} {options}"));
        }
        (voters, seeds)
    }

    /// Starts a worker on a new machine, with this one as its seed.
    pub fn add_worker(&self, name: &str, options: &str) -> Self {
        let mut worker = Self::new(&self.folder, name);
        worker.start(&self.address(), &format!("{WORKER} {options}"));
        worker
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn spare_address(&self) -> String {
        format!("127.0.0.1:{}", self.port + 1)
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join(&self.data)
    }

    fn node_command(&self, seeds: &str, options: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .current_dir(&self.dir)
            .args(["node", "run", "--dir"])
            .arg(&self.data)
            .args(["--seeds", seeds].iter().filter(|_| !seeds.is_empty()))
            .args(["--listen", &self.address(), "--http", &self.address()])
            .args(["--name", &self.name, "--preset", "smoke"])
            .args(options.split_whitespace())
            // An empty value, as left by a blanked-out line in an environment file, must count as unset.
            .env("RIFTMESH_JOIN", "")
            .stdin(Stdio::null());
        command
    }

    pub fn start(&mut self, seeds: &str, options: &str) {
        self.spawn(self.node_command(seeds, options));
    }

    /// Founds a cluster with nothing but `variables` in the node's environment.
    pub fn found_with_variables(&mut self, variables: &[(&str, &str)], options: &str) {
        let mut command = self.node_command(&self.address(), &format!("{FOUNDER} {options}"));
        command.env_clear().envs(variables.iter().copied());
        self.spawn(command);
    }

    /// Founds a cluster with a limit of `files` open file descriptors.
    pub fn found_with_files(&mut self, files: u32) {
        let node = self.node_command(&self.address(), FOUNDER);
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
    pub fn refused(&self, seeds: &str, options: &str) -> String {
        let mut node = self
            .node_command(seeds, options)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        exit_within(&mut node, EXIT_TIMEOUT);
        let output = node.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        stderr(&output)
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
        let status = exit_within(&mut self.node.take().unwrap(), EXIT_TIMEOUT);
        status.unwrap_or_else(|| panic!("the node did not exit: {}", self.log()))
    }

    /// Starts a long-running command. This machine's node is the last of its addresses.
    pub fn begin(&self, line: &str) -> RunningCommand {
        RunningCommand::start(self.folder.command(line).args(["--addr", &self.address()]))
    }

    pub fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        wait(what, &[self], poll)
    }

    /// Repeats a command until it succeeds, and returns its trimmed stdout.
    pub fn until_success(&self, line: &str) -> String {
        self.wait(line, || self.try_run(line))
    }

    /// Repeats a command against this node until it exits with `code`.
    #[track_caller]
    pub fn until_exit(&self, code: i32, line: &str) -> Output {
        let addressed = format!("{line} --addr {}", self.address());
        eventually(|| match self.folder.output(&addressed) {
            output if output.status.code() == Some(code) => Ok(output),
            output => Err(format!("{line} should exit with {code}: {output:?}")),
        })
    }

    pub fn wait_for_leader(&self) {
        self.wait("a leader", || {
            (self.ask("/v1/leader")?["confirmed"] == true).then_some(())
        });
    }

    /// Raises the level until the order is refused, because there is no higher one.
    pub fn wait_for_newest_level(&self) {
        self.wait("the newest level", || {
            stderr(&self.output("cluster upgrade")).find("knows levels up to")
        });
    }

    /// Returns the entry for `name` in this node's list of members.
    pub fn member(&self, name: &str) -> Option<Value> {
        let members = self.ask("/v1/members")?;
        let mut members = members.as_array()?.iter();
        members.find(|member| member["name"] == name).cloned()
    }

    /// Returns the problems with `code` in this node's status.
    pub fn problems(&self, code: &str) -> impl Iterator<Item = Value> {
        let status = self.ask("/v1/status").unwrap_or_default();
        let all = status["problem_details"].as_array().cloned().into_iter();
        all.flatten().filter(move |problem| problem["code"] == code)
    }

    /// Returns where this node's store keeps the file with `hash`.
    pub fn blob(&self, hash: impl Display) -> PathBuf {
        let name = hash.to_string();
        self.data().join("blobs").join(&name[..2]).join(name)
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

    /// Sends `GET path` and returns the whole JSON response, without passing it through today's types.
    pub fn get(&self, path: &str) -> Result<Value, String> {
        let bytes = self.client().download(path, JSON_BYTES_MAX);
        let bytes = bytes.map_err(|error| format!("{path}: {error}"))?;
        Ok(serde_json::from_slice(&bytes).unwrap())
    }

    /// Waits for a linearizable answer, which reflects every committed entry.
    #[track_caller]
    pub fn answer(&self, path: &str) -> Value {
        eventually(|| match self.get(path)? {
            mut response if response["mode"] == "linearizable" => Ok(response["answer"].take()),
            response => Err(format!("{path} is read as {}", response["mode"])),
        })
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("node.log")).unwrap_or_default()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
        // The log is about to be deleted with the folder, and a failed assertion does not say what the node did.
        if std::thread::panicking() {
            eprintln!("--- the whole log of {}\n{}", self.name, self.log());
        }
    }
}

/// Polls `poll` until it returns a value. After two minutes, prints the ends of the machines' logs and panics.
#[track_caller]
pub fn wait<T>(what: &str, machines: &[&Machine], mut poll: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    let found = wait_within(2 * MINUTE, machines, || {
        poll().ok_or_else(|| what.to_owned())
    });
    eprintln!("{what}: after {:.1} s", begin.elapsed().as_secs_f64());
    found
}

/// Like [`wait`], for a check that can say what is still wrong. It allows three minutes, because a busy machine is slow
/// to replay and upgrade a released log.
#[track_caller]
pub fn eventually<T>(check: impl FnMut() -> Result<T, String>) -> T {
    wait_within(3 * MINUTE, &[], check)
}

#[track_caller]
fn wait_within<T>(
    within: Duration,
    machines: &[&Machine],
    mut check: impl FnMut() -> Result<T, String>,
) -> T {
    let begin = Instant::now();
    loop {
        let error = match check() {
            Ok(found) => return found,
            Err(error) => error,
        };
        if begin.elapsed() > within {
            for machine in machines {
                let log = machine.log();
                let lines: Vec<_> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(20)..];
                eprintln!("--- {}\n{}", machine.name, last.join("\n"));
            }
            panic!("not within {within:?}: {error}");
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
