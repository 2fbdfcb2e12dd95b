//! Runs a cluster whose workload is not the game, and kills its leader. Each node is a process of this test program.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use riftmesh_api::answers::StatusAnswer;
use riftmesh_api::client::ApiClient;
use riftmesh_base::{JobId, Millis, Role};
use riftmesh_node::cluster::scheduler::{Planner, Proposer};
use riftmesh_node::monitoring::workload_view::VoterServices;
use riftmesh_node::runtime::config::{FileConfig, NodeConfig};
use riftmesh_node::worker::JobProgram;
use riftmesh_node::worker::handler::JobHandler;
use riftmesh_node::workload::Workload;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{JobOwner, Work, WorkSpec};
use riftmesh_transport::link::BoxFuture;
use serde::{Deserialize, Serialize};

/// The variable that makes this program a node.
const NODE_VARIABLE: &str = "WORKLOAD_TEST_NODE";
const JOBS: u64 = 9;

/// Jobs wait until the file `go` exists, and then write their assignments to the file `log`.
const SCRIPT: &str = r#"read -r job; until [ -e go ]; do kill -0 $PPID || exit; sleep 0.1; done
    echo "$job" >> log; echo '{"say":"done","made":null}'"#;

struct Logging;

impl Workload for Logging {
    fn jobs(&self) -> Arc<dyn JobHandler> {
        Arc::new(Self)
    }

    fn planner(&self, voter: &VoterServices) -> Option<Box<dyn Planner>> {
        Some(Box::new(SubmitOnce(voter.raft.clone())))
    }
}

impl JobHandler for Logging {
    fn tasks(&self) -> BTreeSet<String> {
        BTreeSet::from(["log".to_owned()])
    }

    fn program(&self) -> JobProgram {
        JobProgram::new("/bin/sh", ["-c", SCRIPT])
    }
}

struct SubmitOnce(RaftNode);

impl Planner for SubmitOnce {
    fn round<'a>(&'a mut self, proposer: &'a Proposer) -> BoxFuture<'a, ()> {
        let job = |number: u64| WorkSpec::plain(Work::Named("log".into()), number.to_string());
        let jobs = (0..JOBS).map(|number| job(number).into()).collect();
        let owner = JobOwner::Planner;
        Box::pin(async move {
            if self.0.read(|_, state| state.job_record(JobId(1)).is_none()) {
                proposer.propose(Body::SubmitTasks { owner, jobs }).await;
            }
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Place {
    number: usize,
    http: SocketAddr,
    voters: Vec<SocketAddr>,
}

fn config(place: Place) -> NodeConfig {
    let (number, voters) = (place.number, place.voters);
    NodeConfig {
        dir: PathBuf::from(number.to_string()),
        name: number.to_string(),
        listen: Some(voters[number].into()),
        advertise: Vec::new(),
        dial_out: false,
        pause_tolerance: Millis::from_secs(16),
        http: place.http,
        http_open: false,
        health: None,
        api: None,
        role: Role::Voter,
        seeds: voters.into(),
        bootstrap_expect: Some(3),
        credential: Some("credential".into()),
        join: None,
        found: None,
        accept_updates: false,
        is_trial: false,
        slots: 1,
        kinds: Vec::new(),
        tasks: riftmesh_tasks::settings::TaskOffers::default(),
        join_file: None,
        gpus: Vec::new(),
        gpu_rules: Default::default(),
        gpu_memory_mib: 0,
        labels: BTreeSet::new(),
        job_silence: Millis::from_secs(900),
        files: FileConfig::default(),
        stop_grace: Millis::from_secs(8),
        leave_when_idle: None,
        log_engine: None,
        zone: None,
    }
}

/// Starts a node, which stops when the result is dropped, because its stdin closes.
fn start(folder: &Path, place: &Place) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .env(NODE_VARIABLE, serde_json::to_string(place).unwrap())
        .env("RIFTMESH_LOG", "error")
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap()
}

fn status_when(cluster: &ApiClient, holds: impl Fn(&StatusAnswer) -> bool) -> StatusAnswer {
    let end = Instant::now() + Duration::from_secs(120);
    loop {
        match cluster.get::<StatusAnswer>("/v1/status") {
            Ok(status) if status.answer.leader.confirmed && holds(&status.answer) => {
                return status.answer;
            }
            other => assert!(Instant::now() < end, "{other:?}"),
        }
        std::thread::park_timeout(Duration::from_millis(200));
    }
}

/// Waits until a node, which is then the leader, exports this line.
fn await_metric(nodes: &[SocketAddr], line: &str) {
    let end = Instant::now() + Duration::from_secs(120);
    let exports = |node: &SocketAddr| {
        let text = ApiClient::new(&[node.to_string()]).download("/metrics", 1 << 20);
        text.is_ok_and(|text| String::from_utf8_lossy(&text).contains(line))
    };
    while !nodes.iter().any(exports) {
        assert!(Instant::now() < end, "no node exports {line}");
        std::thread::park_timeout(Duration::from_millis(200));
    }
}

#[test]
fn jobs_of_another_workload_survive_the_leader() {
    if let Ok(place) = std::env::var(NODE_VARIABLE) {
        let config = config(serde_json::from_str(&place).unwrap());
        riftmesh_node::run(config, Arc::new(Logging), true).unwrap();
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path();
    riftmesh_node::make_credential(&folder.join("credential")).unwrap();
    let voters = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let voters = voters.map(|socket| socket.local_addr().unwrap());
    let http = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let http = http.map(|socket| socket.local_addr().unwrap());
    let mut nodes = [0, 1, 2].map(|number| {
        let place = Place {
            number,
            http: http[number],
            voters: voters.to_vec(),
        };
        start(folder, &place)
    });
    let cluster = ApiClient::new(&http.map(|address| address.to_string()));
    await_metric(&http, r#"riftmesh_queue_jobs{kind="task",state="ready"} 6"#);
    await_metric(&http, r#"tenant_ready_jobs{kind="task",tenant=""} 6"#);
    let leader = status_when(&cluster, |status| status.jobs.running == 3).leader;
    let leader = &mut nodes[leader.name.unwrap().parse::<usize>().unwrap()];
    leader.kill().unwrap();
    leader.wait().unwrap();
    status_when(&cluster, |status| status.sessions == 2);

    std::fs::write(folder.join("go"), "").unwrap();
    status_when(&cluster, |status| status.jobs.done == JOBS);
    let log = std::fs::read_to_string(folder.join("log")).unwrap();
    let payload = |line| {
        let job: serde_json::Value = serde_json::from_str(line).unwrap();
        job["payload"].as_str()?.parse().ok()
    };
    let mut numbers: Vec<u64> = log.lines().filter_map(payload).collect();
    numbers.sort_unstable();
    assert_eq!(
        numbers,
        Vec::from_iter(0..JOBS),
        "each job runs to its end once"
    );
    for mut node in nodes {
        // Waiting closes stdin.
        node.wait().unwrap();
    }
}
