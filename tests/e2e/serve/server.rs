//! Starts `riftmesh serve` and talks to it.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use riftmesh_base::Seed;
use riftmesh_learning::train::untrained;
use riftmesh_learning::{Checkpoint, NetShape};
use serde_json::{Value, json};

pub use crate::command::BINARY;

pub fn network(configuration: &str, seed: u64) -> Checkpoint {
    untrained(
        configuration.parse().unwrap(),
        NetShape::Tiny,
        Seed(seed),
        "test",
    )
}

/// Writes the network of seed 1 into a subfolder named after its configuration.
pub fn write_network(folder: &Path, configuration: &str) -> String {
    let folder = folder.join(configuration);
    std::fs::create_dir(&folder).unwrap();
    network(configuration, 1)
        .write(&folder.join("manifest"), &folder.join("weights"))
        .unwrap();
    folder.to_str().unwrap().to_owned()
}

/// Reads JSON lines from the data outside the repository. Tests that call this are marked as ignored.
pub fn shared_lines(file: &str) -> Vec<Value> {
    let path = Path::new(&std::env::var_os("RIFTMESH_SHARED").unwrap()).join(file);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(!text.is_empty(), "{} is empty", path.display());
    let parse = |line| serde_json::from_str(line).unwrap();
    text.lines().map(parse).collect()
}

pub struct HttpReply {
    pub status: u16,
    pub has_retry_after: bool,
    pub text: String,
}

impl HttpReply {
    #[track_caller]
    pub fn json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.text);
        serde_json::from_str(&self.text).unwrap()
    }
}

/// Sends a POST request, or a GET request if `body` is empty.
pub fn send(url: &str, body: &str) -> HttpReply {
    let config = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None)
        .timeout_global(Some(crate::MINUTE));
    let agent: ureq::Agent = config.build().into();
    let mut response = match body {
        "" => agent.get(url).call().unwrap(),
        _ => agent
            .post(url)
            .content_type("application/json")
            .send(body)
            .unwrap(),
    };
    HttpReply {
        status: response.status().as_u16(),
        has_retry_after: response.headers().contains_key("retry-after"),
        text: response.body_mut().read_to_string().unwrap(),
    }
}

pub struct ServeProcess {
    pub process: Child,
    pub url: String,
}

impl ServeProcess {
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_with(arguments, Stdio::inherit())
    }

    pub fn start_logging(arguments: &[&str], log: &Path) -> Self {
        Self::start_with(arguments, std::fs::File::create(log).unwrap().into())
    }

    fn start_with(arguments: &[&str], log: Stdio) -> Self {
        let mut process = Command::new(BINARY)
            .args(["serve", "--json", "--threads=1", "--listen=127.0.0.1:0"])
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap();
        let line = BufReader::new(process.stdout.as_mut().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        let line: Value = serde_json::from_str(&line).unwrap();
        Self {
            process,
            url: line["url"].as_str().unwrap().to_owned(),
        }
    }

    pub fn post(&self, path: &str, body: impl ToString) -> HttpReply {
        send(&format!("{}{path}", self.url), &body.to_string())
    }

    pub fn get(&self, path: &str) -> HttpReply {
        self.post(path, "")
    }

    pub fn metric(&self, name: &str) -> f64 {
        let text = self.get("/metrics").text;
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
            .expect(&text)
    }
}

impl Drop for ServeProcess {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

/// Creates a key with a limit of 10 simulations in `store`, and checks that the server at `url` enforces it.
pub fn check_key_limit(store: [&str; 2], url: impl FnOnce() -> String) {
    let created = Command::new(BINARY)
        .args([
            "key",
            "create",
            "--scope=play",
            "--simulations=10",
            "--json",
        ])
        .args(store)
        .output()
        .unwrap();
    assert!(created.status.success(), "{created:?}");
    let created: Value = serde_json::from_slice(&created.stdout).unwrap();
    let key = created.get("answer").unwrap_or(&created)["key"]
        .as_str()
        .unwrap();
    let url = url().replace("//", &format!("//x:{key}@"));
    let ask = |limit: &str, value| {
        send(
            &url,
            &json!({ "configuration": "hex8_2p", limit: value }).to_string(),
        )
    };
    assert_eq!(ask("milliseconds", 20_000).json(200)["simulations"], 10);
    assert_eq!(ask("simulations", 11).status, 403);
    assert_eq!(ask("level", 10).status, 403);
}
