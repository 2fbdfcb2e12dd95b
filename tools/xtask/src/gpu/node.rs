//! Runs the binary that is checked, as a command or as a node.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

/// Long enough for software Vulkan to earn a champion on a busy machine.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(4 * 3_600);
const NODE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Riftmesh {
    binary: PathBuf,
    pub folder: PathBuf,
    variables: Vec<(&'static str, OsString)>,
}

impl Riftmesh {
    /// Prepares to run `binary` in `folder`, which is emptied. Its cache of kernels is in there too.
    pub fn new(binary: &Path, folder: PathBuf) -> anyhow::Result<Self> {
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;
        Ok(Self {
            binary: binary.to_owned(),
            variables: vec![
                ("XDG_CACHE_HOME", folder.join("cache").into()),
                ("XDG_STATE_HOME", folder.join("state").into()),
                ("XDG_RUNTIME_DIR", folder.clone().into()),
            ],
            folder,
        })
    }

    pub fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// Returns the command for the words of `line`.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.current_dir(&self.folder).args(line.split(' '));
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Runs `line` to its end and returns its stdout.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        eprintln!("$ riftmesh {line}");
        let output = self.command(line).output();
        let output = output.with_context(|| format!("cannot start {}", self.binary.display()))?;
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(
            output.status.success(),
            "`riftmesh {line}` failed:\n{stdout}{stderr}"
        );
        Ok(stdout.into_owned())
    }

    /// Runs `measure` with `options` and returns the numbers of its first figure.
    pub fn measure(&self, options: &str) -> anyhow::Result<Value> {
        let measured: Value =
            serde_json::from_str(&self.run(&format!("measure --json {options}"))?)?;
        Ok(measured["figures"][0]["numbers"].clone())
    }
}

/// A GPU's totals at one time.
#[derive(Clone, Copy)]
pub struct DeviceReading {
    pub at: Instant,
    /// In seconds.
    pub busy: f64,
    pub batches: f64,
    pub positions: f64,
}

/// A node that is killed on drop.
pub struct CheckedNode {
    program: Riftmesh,
    process: RefCell<Child>,
    log: PathBuf,
    /// The longest wait for one result.
    timeout: Duration,
    pub address: SocketAddr,
}

impl CheckedNode {
    /// Starts the node `name`, which learns from scratch. It logs to `name.log` in the program's folder.
    pub fn start(
        program: &Riftmesh,
        name: &str,
        seed: Option<SocketAddr>,
        options: &str,
    ) -> anyhow::Result<Self> {
        let address = free_address()?;
        let line = format!(
            "node run --lifeline --dir {name} --name {name} --listen {address} --http {address} --seeds {} \
             --credential credential --preset scratch {options}",
            seed.unwrap_or(address)
        );
        let log = program.folder.join(format!("{name}.log"));
        let process = program
            .command(&line)
            .stdin(Stdio::piped())
            .stderr(File::create(&log)?)
            .spawn()
            .context("cannot start a node")?;
        Ok(Self {
            program: program.clone(),
            process: process.into(),
            log,
            timeout: NODE_TIMEOUT,
            address,
        })
    }

    /// Starts a whole cluster with `up`. It logs to `up.log` in the program's folder.
    pub fn up(program: &Riftmesh, options: &str) -> anyhow::Result<Self> {
        let address = free_address()?;
        let line = format!("up --dir cluster --port {} {options}", address.port());
        eprintln!("$ riftmesh {line}");
        let log = program.folder.join("up.log");
        let file = File::create(&log)?;
        let mut command = program.command(&line);
        let process = command.stdout(file.try_clone()?).stderr(file).spawn();
        let process = process.context("cannot start the cluster")?;
        Ok(Self {
            program: program.clone(),
            process: process.into(),
            log,
            timeout: CLUSTER_TIMEOUT,
            address,
        })
    }

    /// Polls until there is a result. Fails with the end of the node's log if the node exits first.
    pub fn wait_for<T>(&self, what: &str, poll: impl Fn() -> Option<T>) -> anyhow::Result<T> {
        let begin = Instant::now();
        loop {
            if let Some(found) = poll() {
                return Ok(found);
            }
            if let Some(status) = self.process.borrow_mut().try_wait()? {
                let log = fs::read_to_string(&self.log)?;
                let last = log.lines().last().unwrap_or_default();
                bail!("the node ended ({status}) before {what}: {last}");
            }
            let most = self.timeout;
            ensure!(begin.elapsed() < most, "waited {most:?} in vain for {what}");
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// Sends SIGTERM, and waits for the node's end.
    pub fn terminate(&self) -> anyhow::Result<()> {
        let mut process = self.process.borrow_mut();
        let sent = Command::new("kill")
            .arg(process.id().to_string())
            .status()?;
        ensure!(
            sent.success() && process.wait()?.success(),
            "the node did not stop well"
        );
        Ok(())
    }

    pub fn wait_for_champion(&self) -> anyhow::Result<Value> {
        self.wait_for("a champion", || {
            let models = self.list("/v1/models").ok()?;
            models.into_iter().find(|model| model["champion"] == true)
        })
    }

    /// Returns the body of the answer to a request that needs no key.
    pub fn get(&self, path: &str) -> anyhow::Result<String> {
        self.get_with(path, "")
    }

    fn get_with(&self, path: &str, headers: &str) -> anyhow::Result<String> {
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        let (host, last) = (self.address, "Connection: close\r\n\r\n");
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}{last}");
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let parts = response.split_once("\r\n\r\n");
        let (_, body) = parts.with_context(|| format!("{path} has no body"))?;
        Ok(body.to_owned())
    }

    /// Returns the work of the node's first GPU so far.
    pub fn totals(&self) -> anyhow::Result<DeviceReading> {
        let metrics = self.get("/metrics")?;
        let total = |name: &str| {
            let name = format!("riftmesh_device_{name}_total{{");
            let line = metrics.lines().find(|line| line.starts_with(&name));
            let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
            value.with_context(|| format!("the metrics lack {name}}}"))
        };
        Ok(DeviceReading {
            at: Instant::now(),
            busy: total("busy_seconds")?,
            batches: total("batches")?,
            positions: total("positions")?,
        })
    }

    /// Returns the list with which the node answers a request.
    pub fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let line = format!("key owner --header --addr {}", self.address);
        let header = String::from_utf8(self.program.command(&line).output()?.stdout)?;
        let answer = self.get_with(path, &header.replace('\n', "\r\n"))?;
        let mut envelope: Value = serde_json::from_str(&answer)?;
        let list = envelope["answer"].as_array_mut().map(std::mem::take);
        list.with_context(|| format!("{path} answered {envelope}"))
    }
}

impl Drop for CheckedNode {
    fn drop(&mut self) {
        let process = self.process.get_mut();
        if let Err(error) = process.kill().and_then(|()| process.wait()) {
            eprintln!("cannot stop a node: {error}");
        }
    }
}

/// Returns the first of as many loopback addresses in a row as `up` needs, all free for TCP and UDP.
fn free_address() -> anyhow::Result<SocketAddr> {
    const NODES: u16 = 4;
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let is_free =
        |port| TcpListener::bind(address(port)).is_ok() && UdpSocket::bind(address(port)).is_ok();
    // The kernel takes the ports of outgoing connections from above this range.
    static NEXT: AtomicU16 = AtomicU16::new(21_000);
    let mut firsts = (0..100).map(|_| NEXT.fetch_add(NODES, Ordering::Relaxed));
    let free = firsts.find(|&first| (first..first + NODES).all(is_free));
    free.map(address).context("no loopback port is free")
}
