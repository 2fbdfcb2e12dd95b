//! Tests of whole grants, with a fake leader and shell scripts as job processes.

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use riftmesh_base::limits::SESSION_TTL;
use riftmesh_base::{BlobHash, FencingToken, JobId, LogIndex, Millis, NodeId, Seed};
use riftmesh_statemachine::job::{Grant, JobSpec, MatchRecord, Output, Player, WorkSpec};
use riftmesh_statemachine::roster::Role;
use riftmesh_storage::BlobStore;
use riftmesh_transport::MemoryNetwork;
use riftmesh_transport::link::{BoxFuture, Link as _};
use rustix::process::{Pid, test_kill_process};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::executor::{JobExecutor, ProcessExecutor, ProgressCell, StartedJob};
use super::grant::GrantSignal;
use super::handler::{CompletedJob, JobHandler, LocalJob, PreparedJob};
use super::*;
use crate::files::BlobAccess;
use crate::files::tests::BlobServer;
use crate::peers::client::tests::local_client;
use crate::peers::client::{Caller, LocalService};
use crate::peers::protocol::{Holder, Located, Request, Response};
use crate::runtime::fault::MachineFault;

const WORKER: NodeId = NodeId(2);
const GIVER: NodeId = NodeId(3);
/// A node that is gone for good.
const GONE: NodeId = NodeId(4);

fn address(node: NodeId) -> SocketAddr {
    ([10, 0, 0, node.0 as u8], 7_700).into()
}

/// A fake leader that accepts and records every command.
#[derive(Default)]
struct Leader {
    proposed: Mutex<Vec<Body>>,
    /// The nodes that have each segment.
    segments: BTreeMap<BlobHash, NodeId>,
    /// The manifest of every blob.
    manifest: Option<BlobHash>,
    /// The answers about places that come from a voter which does not know the manifest, by their numbers.
    behind: Vec<usize>,
    places_answered: AtomicUsize,
    /// The time between applying a command and answering it.
    delay: Duration,
}

impl Leader {
    fn proposed(&self) -> Vec<Body> {
        self.proposed.lock().unwrap().clone()
    }

    fn answer(&self, body: Body) -> Reply {
        self.proposed.lock().unwrap().push(body.clone());
        match body {
            Body::OpenSession { .. } => Reply::Session {
                session: SessionId(1),
                ttl: SESSION_TTL,
            },
            _ => Reply::Done,
        }
    }
}

impl LocalService for Leader {
    fn handle(&self, _: Caller, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            match request {
                Request::Propose(command) => {
                    let reply = self.answer(command.body);
                    sleep(self.delay).await;
                    let index = LogIndex(9);
                    Response::Applied { index, reply }
                }
                Request::KeepAlive { .. } => Response::KeptAlive {
                    stop: Vec::new(),
                    save: Vec::new(),
                },
                // No exchange is answered.
                Request::Exchange(exchange) => {
                    if let Some(room) = exchange.room {
                        self.answer(room.claim(exchange.session));
                    }
                    std::future::pending().await
                }
                Request::Locate { blobs, .. } => {
                    let number = self.places_answered.fetch_add(1, Ordering::Relaxed);
                    let knows = !self.behind.contains(&number);
                    let located = blobs.into_iter().map(|blob| {
                        let node = self.segments.get(&blob);
                        let holders = node.map(|node| Holder {
                            node: *node,
                            address: address(*node),
                        });
                        Located {
                            blob,
                            manifest: self.manifest.filter(|_| knows),
                            holders: holders.into_iter().collect(),
                        }
                    });
                    let blobs = located.collect();
                    Response::Located { blobs }
                }
                other => panic!("{other:?}"),
            }
        })
    }
}

struct Fixture {
    folder: tempfile::TempDir,
    network: MemoryNetwork,
    leader: Arc<Leader>,
    devices: Arc<WorkerDevices>,
    blobs: Arc<BlobAccess>,
    signal: watch::Sender<GrantSignal>,
}

/// Runs a task without files.
impl JobHandler for JobProgram {
    fn tasks(&self) -> BTreeSet<String> {
        BTreeSet::from(["test".to_owned()])
    }

    fn program(&self) -> JobProgram {
        self.clone()
    }
}

/// Returns the grant of the job that has the number of its token.
pub fn granted(token: FencingToken, spec: WorkSpec) -> GrantedJob {
    GrantedJob {
        grant: Grant {
            job: JobId(token.0),
            token,
            attempt: 1,
            losses: 0,
            spec,
        },
        owner: JobOwner::User,
        from: None,
        time_limit: None,
        trace: None,
    }
}

impl Fixture {
    fn new(leader: Leader) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let network = MemoryNetwork::new(Seed(1));
        let store = BlobStore::open(&folder.path().join("blobs")).unwrap();
        let link = network.link(WORKER, address(WORKER));
        Self {
            folder,
            leader: Arc::new(leader),
            devices: Arc::new(WorkerDevices::new(&[])),
            blobs: Arc::new(BlobAccess::new(Arc::new(store), link, WORKER)),
            signal: watch::Sender::new(GrantSignal::Continue),
            network,
        }
    }

    fn client(&self) -> NodeClient {
        local_client(self.leader.clone())
    }

    /// Runs a job with `script` as its process. Returns the command that ends it.
    async fn run(&self, script: &str) -> Body {
        let shell = JobProgram::new("/bin/sh", ["-c", script]);
        self.run_with(shell, None).await
    }

    async fn run_with(&self, handler: impl JobHandler, time_limit: Option<Millis>) -> Body {
        let token = FencingToken(3);
        let spec = JobSpec::plain(JobKind::Evaluate, "test".parse().unwrap(), "{}").into();
        let now = Instant::now().into_std();
        let device = Arc::new(self.devices.bind(token, &spec, false, now));
        let granted = GrantedJob {
            time_limit,
            ..granted(token, spec)
        };
        let job = StartedJob {
            granted,
            progress: ProgressCell::default(),
            device,
            signal: self.signal.subscribe(),
        };
        self.executor(handler).run(job).await
    }

    fn executor(&self, handler: impl JobHandler) -> ProcessExecutor {
        ProcessExecutor {
            node: WORKER,
            programs: None,
            client: Arc::new(self.client()),
            blobs: Arc::clone(&self.blobs),
            dir: self.folder.path().to_owned(),
            handler: Arc::new(handler),
            silence: Millis(300),
        }
    }

    fn is_in_cooldown(&self) -> bool {
        !self.devices.any_available(Instant::now().into_std())
    }
}

/// A workload whose jobs report wins and losses.
struct Matches(&'static str);

impl JobHandler for Matches {
    fn program(&self) -> JobProgram {
        JobProgram::new("/bin/sh", ["-c", self.0])
    }

    fn finish<'a>(
        &'a self,
        _: LocalJob<'a>,
        _: Value,
        made: Value,
    ) -> BoxFuture<'a, anyhow::Result<CompletedJob>> {
        Box::pin(async move {
            let (wins, losses) = serde_json::from_value(json!([made["wins"], made["losses"]]))?;
            let (outputs, processor) = (won(wins, losses), None);
            Ok(CompletedJob { outputs, processor })
        })
    }
}

/// Checks that the command releases the job for `fault`, which does not use up an attempt.
#[track_caller]
fn assert_released(proposed: Body, fault: MachineFault) {
    let (job, token, reason) = (JobId(3), FencingToken(3), fault.loss());
    assert_eq!(proposed, Body::Release { job, token, reason });
}

fn won(wins: u32, losses: u32) -> Vec<Output> {
    vec![Output::Match(MatchRecord {
        candidate: Player::Heuristic,
        opponent: Player::Random,
        wins,
        losses,
        openings: Default::default(),
    })]
}

#[tokio::test(flavor = "multi_thread")]
async fn job_output_is_reported() {
    let fixture = Fixture::new(Leader::default());
    let script = r#"
        read job
        echo '{"say":"progress","done":1,"total":4}'
        echo '{"say":"done","made":{"made":"match","wins":3,"losses":1}}'"#;
    let proposed = fixture.run_with(Matches(script), None).await;
    let done = Body::complete(JobId(3), FencingToken(3), won(3, 1));
    assert_eq!(proposed, done);
    assert!(!fixture.is_in_cooldown());
}

/// Otherwise a worker with a missing binary would use up all attempts of all jobs within seconds.
#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_cannot_start_costs_no_attempt() {
    let fixture = Fixture::new(Leader::default());
    let gone = JobProgram::new(fixture.folder.path().join("deleted"), []);
    let proposed = fixture.run_with(gone, None).await;
    assert_released(proposed, MachineFault::CannotStart);
    assert!(fixture.is_in_cooldown());
    let why = fixture.devices.cooldown_reason(Instant::now().into_std());
    assert_matches!(why, Some(why) if why.contains("No such file"));
    // The dynamic loader exits like this when a library is missing.
    let fixture = Fixture::new(Leader::default());
    let proposed = fixture.run("exit 127").await;
    assert_released(proposed, MachineFault::CannotStart);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_fails_uses_an_attempt() {
    let fixture = Fixture::new(Leader::default());
    let script = r#"read job; echo '{"say":"failed","error":"an illegal move","retry":true}'"#;
    let proposed = fixture.run(script).await;
    assert_matches!(&proposed, Body::Fail { error, retry: true, .. } if error == "an illegal move");
    assert!(!fixture.is_in_cooldown());
    let full =
        r#"read job; echo '{"say":"failed","error":"full","retry":true,"machine":"no-space"}'"#;
    let proposed = fixture.run(full).await;
    assert_released(proposed, MachineFault::NoSpace);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_job_is_not_retried() {
    struct Refusing;
    impl JobHandler for Refusing {
        fn program(&self) -> JobProgram {
            JobProgram::new("/bin/false", [])
        }

        fn prepare<'a>(
            &'a self,
            _: LocalJob<'a>,
            _: Option<PathBuf>,
        ) -> BoxFuture<'a, anyhow::Result<PreparedJob>> {
            Box::pin(async { Err(handler::InvalidJob("no such game".to_owned()).into()) })
        }
    }
    let proposed = Fixture::new(Leader::default())
        .run_with(Refusing, None)
        .await;
    assert_matches!(&proposed, Body::Fail { error, retry: false, .. } if error == "no such game");
}

/// A suspended process cannot react to a request to stop.
#[tokio::test(flavor = "multi_thread")]
async fn hung_process_is_killed_and_its_job_released() {
    let fixture = Fixture::new(Leader::default());
    let pid = fixture.folder.path().join("pid");
    let script = format!("read job; echo $$ > {}; kill -STOP $$", pid.display());
    let proposed = fixture.run(&script).await;
    assert_released(proposed, MachineFault::Stalled);
    assert!(fixture.is_in_cooldown());
    assert!(!is_running(&pid));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_was_asked_to_save_can_still_count_as_hung() {
    let fixture = Fixture::new(Leader::default());
    let started = fixture.folder.path().join("started");
    let script = format!("read job; : > {}; kill -STOP $$", started.display());
    let preempt = async {
        while !started.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        fixture.signal.send_replace(GrantSignal::Preempt);
        std::future::pending().await
    };
    let proposed = tokio::select! {
        proposed = fixture.run(&script) => proposed,
        never = preempt => never,
    };
    assert_released(proposed, MachineFault::Stalled);
}

fn is_running(pid: &Path) -> bool {
    let pid = std::fs::read_to_string(pid).unwrap();
    let pid = Pid::from_raw(pid.trim().parse().unwrap()).unwrap();
    test_kill_process(pid).is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_ends_at_its_time_limit() {
    let fixture = Fixture::new(Leader::default());
    let busy = r#"read job; while sleep 0.1; do echo '{"say":"working"}'; done"#;
    let shell = JobProgram::new("/bin/sh", ["-c", busy]);
    let limit = Millis::from_secs(2);
    let proposed = fixture.run_with(shell, Some(limit)).await;
    let (job, token) = (JobId(3), FencingToken(3));
    assert_eq!(proposed, Body::TimedOut { job, token });
    assert!(!fixture.is_in_cooldown());
}

/// Segments on a dead node are skipped, and cost no wait while half of the segments are there.
#[tokio::test(start_paused = true)]
async fn gather_reports_missing_segments() {
    let theirs = tempfile::tempdir().unwrap();
    let store = BlobStore::open(theirs.path()).unwrap();
    let kept = store.put(b"games").unwrap();
    let lost = BlobHash::of(b"lost games");
    let leader = Leader {
        segments: [(kept, GIVER), (lost, GONE)].into(),
        ..Leader::default()
    };
    let fixture = Fixture::new(leader);
    let server = fixture.network.link(GIVER, address(GIVER));
    server.serve(Arc::new(BlobServer(Arc::new(store))));
    let (client, configuration) = (fixture.client(), "hex8_2p".parse().unwrap());
    let gather = async |needed: Vec<BlobHash>, spare: Vec<BlobHash>| {
        let blobs = &fixture.blobs;
        let gathered = blobs.gather(&client, Some(&configuration), &needed, &spare);
        gathered.await
    };
    let begin = Instant::now();
    let obtained = gather(Vec::new(), vec![kept, lost]).await.unwrap();
    assert_eq!(obtained.missing, [lost].into());
    assert!(
        begin.elapsed() < Duration::from_secs(30),
        "the clock is virtual"
    );
    assert_eq!(std::fs::read(&obtained.files[&kept]).unwrap(), b"games");
    // A missing required input is a machine fault if some node holds it, and the job's fault otherwise.
    let error = gather(vec![lost], Vec::new()).await.unwrap_err();
    assert_eq!(MachineFault::of(&error), Some(MachineFault::MissingInput));
    let unknown = BlobHash::of(b"never played");
    let error = gather(vec![unknown], Vec::new()).await.unwrap_err();
    assert_eq!(MachineFault::of(&error), None, "{error:#}");
}

/// A worker can have weights on its disk before every voter knows them as a network of this configuration.
#[tokio::test(start_paused = true)]
async fn a_voter_that_is_behind_does_not_cost_a_network_its_manifest() {
    let (weights, manifest) = (BlobHash::of(b"weights"), BlobHash::of(b"manifest"));
    let fixture = Fixture::new(Leader {
        segments: [(weights, WORKER)].into(),
        manifest: Some(manifest),
        behind: vec![0, 2],
        ..Leader::default()
    });
    for bytes in [b"weights".to_vec(), b"manifest".to_vec()] {
        fixture.blobs.put_bytes(bytes).await.unwrap();
    }
    let (client, wanted) = (fixture.client(), [weights]);
    let obtained = fixture.blobs.gather(&client, None, &wanted, &[]).await;
    let file = &obtained.unwrap().manifests[&weights];
    assert_eq!(std::fs::read(file).unwrap(), b"manifest");
}

/// An unanswered claim must not delay shutdown.
#[tokio::test(start_paused = true)]
async fn a_worker_leaves_within_a_second() {
    let leader = Leader::default();
    closes_its_session_if_stopped_at(leader, |body| matches!(body, Body::Claim { .. })).await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_stops_while_it_opens_a_session_closes_it() {
    let leader = Leader {
        delay: Duration::from_millis(100),
        ..Leader::default()
    };
    closes_its_session_if_stopped_at(leader, |body| matches!(body, Body::OpenSession { .. })).await;
}

async fn closes_its_session_if_stopped_at(leader: Leader, is_the_moment: fn(&Body) -> bool) {
    let fixture = Fixture::new(leader);
    let config = AgentConfig {
        record: NodeRecord {
            id: WORKER,
            name: "w".to_owned(),
            role: Role::Worker,
            address: address(WORKER).to_string(),
        },
        save_within: Duration::from_secs(5),
        generation: 1,
        slots: 1,
        kinds: riftmesh_statemachine::job::JobKind::ALL.to_vec(),
        gpu_memory_mib: 0,
        memory_mib: 0,
        labels: BTreeSet::new(),
        cuda: false,
        devices: Arc::clone(&fixture.devices),
    };
    let mut executor = fixture.executor(JobProgram::own());
    executor.silence = Millis::from_secs(900);
    let agent = WorkerAgent::new(config, fixture.client(), executor);
    let stop = CancellationToken::new();
    let agent = tokio::spawn(agent.run(stop.clone()));
    while !fixture.leader.proposed().iter().any(is_the_moment) {
        sleep(Duration::from_millis(10)).await;
    }
    let begin = Instant::now();
    stop.cancel();
    agent.await.unwrap().unwrap();
    assert!(begin.elapsed() <= LEAVE_MAX, "{:?}", begin.elapsed());
    let last = fixture.leader.proposed().pop().unwrap();
    assert_matches!(last, Body::ExpireSession { .. });
}
