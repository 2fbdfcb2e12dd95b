//! Runs three voters as child processes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use riftmesh_api::answers::{LeaderAnswer, MemberChangeAnswer, MemberRequest};
use riftmesh_api::client::ApiClient;
use riftmesh_base::NodeId;
use riftmesh_base::consensus::MemberOrder;
use riftmesh_base::time::wall_clock;
use riftmesh_raft::snapshot_file::SnapshotFile;
use riftmesh_raft::{RaftStore, recovery};
use riftmesh_storage::DataDir;
use riftmesh_transport::ClusterAuthority;

use crate::CONFIGURATIONS;
use crate::history::CLUSTER;

/// The timeout for forming the cluster. A new node must be healthy for ten seconds before it becomes a voter.
const SOON: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub struct Voters {
    http: Vec<String>,
    processes: Vec<Child>,
}

impl Voters {
    /// Starts three processes of `program` below `folder`. The first is restored from `saved`, and the others join it.
    pub fn start(program: &Path, folder: &Path, saved: &SnapshotFile) -> anyhow::Result<Self> {
        let credential = folder.join("credential");
        ClusterAuthority::create(CLUSTER, wall_clock())?.write(&credential)?;
        let mut voters = Self {
            http: Vec::new(),
            processes: Vec::new(),
        };
        let mut first = None;
        for number in 1..=3 {
            let dir = folder.join(number.to_string());
            let listen = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
            let http = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
            let seed = *first.get_or_insert(listen);
            let node = NodeId(number);
            let mut home = DataDir::begin(&dir, node)?;
            home.join_cluster(CLUSTER)?;
            if seed == listen {
                let store = RaftStore::on_disk(&home.raft(), None)?;
                let address = listen.to_string();
                recovery::restore(&store, &saved.snapshot, 0, node, address, 1, wall_clock())?;
            }
            home.finish()?;
            drop(home);
            let process = Command::new(program)
                .args(["node", "run", "--name", &number.to_string(), "--dir"])
                .arg(&dir)
                .arg("--credential")
                .arg(&credential)
                .args(["--listen", &listen.to_string()])
                .args(["--http", &http.to_string()])
                .args(["--seeds", &seed.to_string()])
                .args(["--configuration", &CONFIGURATIONS.join(",")])
                .env("RIFTMESH_LOG", "error")
                .stdin(Stdio::null())
                .spawn();
            let process = process.with_context(|| format!("{}", program.display()))?;
            voters.processes.push(process);
            voters.http.push(http.to_string());
            if seed != listen {
                voters.add(node, listen)?;
            }
        }
        Ok(voters)
    }

    fn add(&self, node: NodeId, address: SocketAddr) -> anyhow::Result<()> {
        let client = ApiClient::new(&self.http[..1]);
        let address = address.to_string();
        let request = MemberRequest {
            order: MemberOrder::AddVoter { node, address },
            expected: None,
        };
        until("a vote", || {
            let answer = client.post::<MemberChangeAnswer>("/v1/raft/members", &request);
            answer.is_ok_and(|answer| answer.answer.done).then_some(())
        })
    }

    pub fn leader(&self) -> anyhow::Result<(String, u64)> {
        until("a leader", || {
            let client = ApiClient::new(&self.http);
            let answer = client.get::<LeaderAnswer>("/v1/leader").ok()?.answer;
            let leader = answer.node.filter(|_| answer.confirmed)?;
            let place = usize::try_from(leader.0).ok()?.checked_sub(1)?;
            Some((self.http.get(place)?.clone(), answer.term))
        })
    }
}

impl Drop for Voters {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

fn until<T>(what: &str, mut fact: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
    let begin = Instant::now();
    while begin.elapsed() < SOON {
        if let Some(found) = fact() {
            return Ok(found);
        }
        std::thread::park_timeout(CHECK_INTERVAL);
    }
    bail!("timed out waiting for: {what}");
}
