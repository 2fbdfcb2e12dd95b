//! Unpacks fixtures, and runs commands and voters of the binary under test.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use riftmesh::client::ApiClient;
use riftmesh_base::time::wall_clock;
use riftmesh_transport::ClusterAuthority;
use serde_json::Value;

pub const THREE_VOTERS: &[u8] = include_bytes!("data/three-voters.tar.gz");
pub const SEGMENTS_VOTER: &[u8] = include_bytes!("data/segments-voter.tar.gz");
pub const FILES: &[u8] = include_bytes!("data/files.tar.gz");
pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The longest wait for any condition. It is generous because the machine may be busy.
const DEADLINE: Duration = Duration::from_secs(180);
const CREDENTIAL: &str = "renewed.credential";

/// Polls until `check` succeeds, and panics with its last error at the deadline.
#[track_caller]
pub fn eventually<T>(mut check: impl FnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + DEADLINE;
    loop {
        match check() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < end, "timed out: {error}"),
        }
        std::thread::park_timeout(Duration::from_millis(250));
    }
}

/// Asserts that two values are equal, except that objects in `actual` may have additional fields.
#[track_caller]
pub fn assert_contains(actual: &Value, expected: &Value) {
    match (actual, expected) {
        (Value::Object(fields), Value::Object(expected)) => {
            for (name, value) in expected {
                assert!(fields.contains_key(name), "no field {name} in {actual}");
                assert_contains(&fields[name], value);
            }
        }
        (Value::Array(items), Value::Array(expected)) if items.len() == expected.len() => {
            for (item, value) in items.iter().zip(expected) {
                assert_contains(item, value);
            }
        }
        _ => assert_eq!(actual, expected),
    }
}

/// Returns a loopback address whose port is free for UDP and TCP. The port lies below the ephemeral range, so the
/// kernel gives it to no other socket while a voter restarts.
pub fn free_address() -> SocketAddr {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    let first = 10_000 + (std::process::id() % 1_000) as u16 * 20;
    let mut ports = (0..1_000).map(|_| first + TRIED.fetch_add(1, Ordering::Relaxed));
    let is_free = |port: &u16| {
        UdpSocket::bind((LOOPBACK, *port)).is_ok() && TcpListener::bind((LOOPBACK, *port)).is_ok()
    };
    SocketAddr::new(LOOPBACK, ports.find(is_free).unwrap())
}

pub struct Sandbox(tempfile::TempDir);

impl Sandbox {
    pub fn with(archives: &[&[u8]]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for archive in archives {
            tar::Archive::new(flate2::read::GzDecoder::new(*archive))
                .unpack(&folder)
                .unwrap();
        }
        Self(folder)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Reads a released credential and gives voters a new one for the same cluster, because the released one expires.
    pub fn renew_credential(&self, name: &str) {
        let released = ClusterAuthority::read(&self.path(name)).unwrap();
        let renewed = ClusterAuthority::create(released.cluster(), wall_clock()).unwrap();
        renewed.write(&self.path(CREDENTIAL)).unwrap();
    }

    /// Writes placeholders for the model files that the fixtures leave out. Otherwise a voter would fetch them from the
    /// default ports in the released roster, where a real cluster may be running.
    pub fn stub_models(&self, dir: &str) {
        self.stub_blobs(dir, include_str!("data/replicated-blobs.txt"));
    }

    /// Like [`Self::stub_models`], for the hash on each line of `hashes`.
    pub fn stub_blobs(&self, dir: &str, hashes: &str) {
        // A scrub would set the placeholders aside.
        fs::write(self.path(dir).join("scrubbed"), "").unwrap();
        for hash in hashes.lines() {
            let folder = self.path(dir).join("blobs").join(&hash[..2]);
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join(hash), "placeholder").unwrap();
        }
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riftmesh"));
        command
            .args(arguments.split_whitespace())
            .current_dir(&self.0);
        command
            .env_remove("RIFTMESH_ADDR")
            .env_remove("RIFTMESH_JOIN")
            .stdin(Stdio::null());
        command
    }

    /// Runs the binary with arguments that are separated by spaces.
    pub fn run(&self, arguments: &str) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn text(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{arguments} --json"))).unwrap()
    }

    /// Starts a voter that is named after its directory. Its cache of peers is removed first, because another cluster
    /// may be using the ports recorded there.
    pub fn voter(&self, dir: &str, listen: SocketAddr, options: &str) -> RunningVoter<'_> {
        fs::remove_file(self.path(dir).join("peers")).ok();
        let name = dir.rsplit('/').next().unwrap();
        let log = self.path(&format!("{name}.log"));
        let identity = format!("--dir {dir} --name {name} --credential {CREDENTIAL}");
        let arguments = format!(
            "node run {identity} --listen {listen} --http {listen} --preset smoke {options}"
        );
        let process = self
            .command(&arguments)
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        RunningVoter {
            sandbox: self,
            process,
            http: listen,
            log,
        }
    }
}

/// A voter process, which is killed on drop. Its log is printed if the test fails.
pub struct RunningVoter<'a> {
    sandbox: &'a Sandbox,
    process: Child,
    http: SocketAddr,
    log: PathBuf,
}

impl RunningVoter<'_> {
    fn client(&self) -> ApiClient {
        ApiClient::new(&[self.http.to_string()])
    }

    /// Returns the whole JSON response of a route, without passing it through today's types.
    pub fn get(&self, route: &str) -> Result<Value, String> {
        let bytes = self.client().download(route, 64 << 20);
        let bytes = bytes.map_err(|error| format!("{route}: {error}"))?;
        Ok(serde_json::from_slice(&bytes).unwrap())
    }

    /// Waits for a linearizable answer, which reflects every committed entry.
    pub fn answer(&self, route: &str) -> Value {
        eventually(|| match self.get(route)? {
            mut response if response["mode"] == "linearizable" => Ok(response["answer"].take()),
            response => Err(format!("{route} is read as {}", response["mode"])),
        })
    }

    /// Repeats a command against this voter until it exits with `code`.
    #[track_caller]
    pub fn until_exit(&self, code: i32, arguments: &str) -> Output {
        eventually(|| {
            match self
                .sandbox
                .run(&format!("{arguments} --addr {}", self.http))
            {
                output if output.status.code() == Some(code) => Ok(output),
                output => Err(format!("{arguments} should exit with {code}: {output:?}")),
            }
        })
    }
}

impl Drop for RunningVoter<'_> {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
        if std::thread::panicking() {
            eprintln!(
                "{}:\n{}",
                self.log.display(),
                fs::read_to_string(&self.log).unwrap_or_default()
            );
        }
    }
}
