//! Tests of Raft, the client lane and bootstrap, with in-process voters on paused time. Gossip and HTTP are left out.

mod admissions;
mod archives;
mod exchanges;
mod keep_alives;
mod old_levels;

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::runtime::config::FileConfig;
use bytes::Bytes;

use riftmesh_base::limits::{SESSION_GRACE, SUBMIT_JOBS_MAX};
use riftmesh_base::{BlobHash, Clock, ClusterId, FencingToken, Millis, NodeId, Seed};
use riftmesh_raft::{AutopilotReport, RaftNode, RaftRole, RaftSettings, RaftStore, RaftTimings};
use riftmesh_statemachine::command::{Body, Command};
use riftmesh_statemachine::job::JobRecord;

use riftmesh_statemachine::roster::Role;
use riftmesh_storage::BlobStore;
use riftmesh_transport::PeerTraffic;
use riftmesh_transport::link::{
    BoxFuture, Handler, Lane, Link as _, Peer, Refused, SharedLink, Target,
};
use riftmesh_transport::memory::MemoryNetwork;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::exchanges::{admit, open_session, submit};
use super::VoterService;
use super::admission::Admission;
use crate::cluster::bootstrap::{self, Introductions};
use crate::files::BlobAccess;
use crate::files::surveyor::Surveyor;
use crate::instant_disk::{self, FirstEntries};
use crate::monitoring::event_history::store::EventStore;
use crate::monitoring::health::HealthMonitor;
use crate::monitoring::workload_view::VoterServices;
use crate::peers::client::{Caller, LocalService as _, NodeClient, VoterDirectory, deadlines};
use crate::peers::gossip::{MemberMetadata, MeshMember, MeshView};
use crate::peers::protocol::exchange::Exchange;
use crate::peers::protocol::{Request, Response, call};
use crate::queries::{QueryHandler, QueryService};
use crate::runtime::config::NodeConfig;
use crate::runtime::config::reach::NodeAddresses;
use crate::runtime::settings::SettingRegistry;
use crate::trust::Expiries;
use riftmesh_api::answers::{Envelope, Query, ReadConsistency, is_confirmed};
use riftmesh_api::filter::JobListQuery;
use riftmesh_httpd::answer::Responder;

const ALL: [u64; 3] = [1, 2, 3];
const CLUSTER: ClusterId = ClusterId([7; 16]);
/// A generous timeout, because paused time costs nothing.
const SOON: Duration = Duration::from_secs(60);

fn address(i: u64) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7_000 + u16::try_from(i).unwrap()))
}

/// The equivalent of `node run --bootstrap-expect 3`.
fn config(i: u64) -> NodeConfig {
    NodeConfig {
        dir: PathBuf::new(),
        name: i.to_string(),
        listen: Some(address(i).into()),
        advertise: Vec::new(),
        dial_out: false,
        pause_tolerance: Millis::from_secs(16),
        http: address(i),
        http_open: false,
        api: None,
        role: Role::Voter,
        seeds: ALL.map(address).to_vec().into(),
        bootstrap_expect: Some(3),
        credential: None,
        join: None,
        found: None,
        accept_updates: false,
        is_trial: false,
        slots: 0,
        tasks: riftmesh_tasks::settings::TaskOffers::default(),
        join_file: None,
        gpus: Vec::new(),
        gpu_rules: Default::default(),
        gpu_memory_mib: 0,
        job_silence: Millis::from_secs(900),
        files: FileConfig::default(),
        stop_grace: Millis::from_secs(8),
        leave_when_idle: None,
        log_engine: None,
        labels: BTreeSet::new(),
        zone: None,
        health: None,
        kinds: Vec::new(),
    }
}

struct PausedClock(Instant);

impl Clock for PausedClock {
    fn now(&self) -> Millis {
        self.0.elapsed().into()
    }
}

struct EmptyMesh;

impl MeshView for EmptyMesh {
    fn members(&self) -> Vec<MeshMember> {
        Vec::new()
    }
    fn gone(&self) -> Vec<MeshMember> {
        Vec::new()
    }
    fn voters(&self) -> Vec<Target> {
        Vec::new()
    }
    fn address_of(&self, _: NodeId) -> Option<SocketAddr> {
        None
    }
    fn bodies(&self) -> BTreeMap<NodeId, MemberMetadata> {
        BTreeMap::new()
    }
    fn traffic(&self, _: NodeId) -> Option<PeerTraffic> {
        None
    }
    fn port_refused(&self, _: Target, _: Duration) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }
}

struct Voter {
    raft: RaftNode,
    answers: Arc<QueryHandler>,
    service: Arc<VoterService>,
    keep_alive_calls: AtomicU32,
    polls: AtomicU32,
    blobs: Arc<BlobStore>,
}

impl Handler for Voter {
    fn call(
        &self,
        from: Peer,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move {
            if lane == Lane::Raft {
                return self.raft.handle(from.node, request).await;
            }
            if lane == Lane::Poll {
                self.polls.fetch_add(1, Ordering::Relaxed);
            }
            call::answer(&request, |request| {
                if let Request::KeepAlive { .. } = request {
                    self.keep_alive_calls.fetch_add(1, Ordering::Relaxed);
                }
                self.service.handle(Caller::Peer(from), request)
            })
            .await
        })
    }
    fn blob(&self, _: Peer, hash: BlobHash) -> Option<PathBuf> {
        self.blobs.contains(&hash).then(|| self.blobs.path(&hash))
    }
}

impl VoterDirectory for NodeConfig {
    fn voters(&self) -> Vec<Target> {
        let seeds = self.seeds.addresses().into_iter();
        seeds.map(Target::any_node_at).collect()
    }
}

/// Three machines whose disks survive restarts.
struct Machines {
    network: MemoryNetwork,
    clock: Arc<PausedClock>,
    stores: BTreeMap<u64, RaftStore>,
    blobs: Arc<BlobStore>,
    _folder: tempfile::TempDir,
    begun: FirstEntries,
    /// The running voters and the handles of their bootstraps.
    voters: BTreeMap<u64, (Arc<Voter>, JoinHandle<anyhow::Result<()>>)>,
}

impl Machines {
    fn new() -> Self {
        let (begun, (_folder, blobs)) = (FirstEntries::default(), no_blobs());
        let store = |i| (i, instant_disk::store(Arc::clone(&begun)));
        Self {
            network: MemoryNetwork::new(Seed(1)),
            clock: Arc::new(PausedClock(Instant::now())),
            stores: ALL.map(store).into(),
            blobs,
            _folder,
            begun,
            voters: BTreeMap::new(),
        }
    }

    async fn all() -> Self {
        let mut machines = Self::new();
        for i in ALL {
            machines.start(i).await;
        }
        machines
    }

    /// Returns a cluster that serves requests, and a user's client.
    async fn serving() -> (Self, NodeClient) {
        let machines = Self::all().await;
        machines.leader(&ALL).await;
        let user = machines.client(8);
        admit(&user, 1, Role::Voter).await;
        user.propose(Body::Tick, SOON).await.unwrap();
        (machines, user)
    }

    fn client(&self, node: u64) -> NodeClient {
        let link = self.network.link(NodeId(node), address(node));
        NodeClient::new(link, Arc::new(config(node)), None, node)
    }

    fn raft(&self, i: u64) -> &RaftNode {
        &self.voters[&i].0.raft
    }

    /// Cuts a voter off from the other voters, and returns those.
    fn isolate(&self, lonely: u64) -> Vec<u64> {
        let others = Vec::from_iter(ALL.into_iter().filter(|i| *i != lonely));
        for other in &others {
            self.network.cut(NodeId(lonely), NodeId(*other));
            self.network.cut(NodeId(*other), NodeId(lonely));
        }
        others
    }

    async fn start(&mut self, i: u64) {
        let link = self.network.link(NodeId(i), address(i));
        let shared: SharedLink = link.clone();
        let settings = RaftSettings {
            node: NodeId(i),
            store: self.stores[&i].clone(),
            timings: RaftTimings::patient(),
        };
        let raft = RaftNode::open(settings, shared.clone(), self.clock.clone());
        let raft = raft.await.unwrap();
        let expires = Expiries {
            certificate: Millis(u64::MAX),
            authority: Millis(u64::MAX),
        };
        let settings = SettingRegistry::new(Vec::new());
        let blobs = BlobAccess::new(Arc::clone(&self.blobs), shared.clone(), NodeId(i));
        let services = VoterServices {
            raft: raft.clone(),
            mesh: Arc::new(EmptyMesh),
            files: Arc::new(Surveyor::new(raft.clone(), Arc::new(EmptyMesh))),
            progress: Default::default(),
            blobs: Arc::new(blobs),
        };
        let reach = NodeAddresses {
            listen: address(i),
            address: address(i),
            advertised: Vec::new(),
        };
        let known = Introductions::new(NodeId(i), &config(i), &reach, CLUSTER);
        let known = Arc::new(known);
        let health = HealthMonitor::new(
            services,
            watch::Sender::new(expires).subscribe(),
            watch::Sender::new(AutopilotReport::default()).subscribe(),
            settings.clone(),
            Arc::new(()),
            Arc::clone(&known),
        );
        let answers = Arc::new(QueryHandler::new(i.to_string(), health));
        let client = NodeClient::new(shared.clone(), Arc::new(config(i)), None, i);
        answers.client.get_or_init(|| Arc::new(client));
        let service = Arc::new(VoterService::new(
            self.clock.clone(),
            answers.clone(),
            Admission {
                settings,
                configurations: vec!["hex8_2p".parse().unwrap()],
            },
            EventStore::new("/nonexistent".as_ref()),
            Arc::clone(&known),
        ));
        let raising = Arc::clone(&service).raise_old_level();
        let voter = Arc::new(Voter {
            raft: raft.clone(),
            answers,
            service,
            keep_alive_calls: AtomicU32::new(0),
            polls: AtomicU32::new(0),
            blobs: Arc::clone(&self.blobs),
        });
        link.serve(voter.clone());
        let joining = tokio::spawn(async move {
            bootstrap::join(&raft, &shared, &known).await?;
            // In the background, so that the end of the bootstrap can be awaited.
            tokio::spawn(raising);
            Ok(())
        });
        self.voters.insert(i, (voter, joining));
    }

    async fn kill(&mut self, i: u64) {
        self.network.stop(NodeId(i));
        if let Some((voter, joining)) = self.voters.remove(&i) {
            joining.abort();
            voter.raft.halt().await;
        }
    }

    async fn leader(&self, among: &[u64]) -> u64 {
        let leads = |i: &u64| self.raft(*i).status().leads();
        until("a leader", || among.iter().copied().find(leads)).await
    }
}

async fn until<T>(what: &str, mut fact: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + SOON;
    loop {
        if let Some(found) = fact() {
            return found;
        }
        assert!(Instant::now() < end, "timed out waiting for: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn command(body: Body) -> Command {
    Command { origin: None, body }
}

fn no_blobs() -> (tempfile::TempDir, Arc<BlobStore>) {
    let folder = tempfile::tempdir().unwrap();
    let blobs = Arc::new(BlobStore::open(folder.path()).unwrap());
    (folder, blobs)
}

/// A partitioned leader must not ack keep-alives, because the new leader would not see them and would regrant the jobs.
/// It responds with `NotLeader`, and the worker finds the new leader.
#[tokio::test(start_paused = true)]
async fn leader_without_a_quorum_acks_no_keep_alives() {
    let (machines, _) = Machines::serving().await;
    let old = machines.leader(&ALL).await;
    let link = machines.network.link(NodeId(9), address(9));
    let client = NodeClient::new(link.clone(), Arc::new(config(9)), None, 1);
    let session = open_session(&client, 9).await;
    let alive = || Request::KeepAlive {
        session,
        held: Vec::new(),
        progress: [].into(),
    };
    let kept = Ok(Response::KeptAlive {
        stop: Vec::new(),
        save: Vec::new(),
    });
    let first = client.ask_leader(alive(), deadlines::KEEPALIVE).await;
    assert_eq!(first, kept);

    machines.leader(&machines.isolate(old)).await;
    let lonely = until("the old leader misses the others", || {
        Some(machines.raft(old).status()).filter(|status| !status.has_quorum)
    });
    // It has not seen the new term.
    assert_eq!(lonely.await.role, RaftRole::Leader);
    let wait = Request::Exchange(Exchange {
        session,
        endings: Vec::new(),
        room: None,
        seen: FencingToken(0),
        extra_wait: Millis(0),
    });
    for request in [alive(), wait] {
        let target = Target {
            node: Some(NodeId(old)),
            address: address(old),
        };
        let answer = link.call(target, Lane::Client, call::encode(&request), SOON);
        let answer = call::decode_response(&answer.await.unwrap()).unwrap();
        assert_matches!(
            answer,
            Response::NotLeader { hint: None, .. },
            "{request:?}"
        );
    }
    let next = client.ask_leader(alive(), deadlines::KEEPALIVE).await;
    assert_eq!(next, kept);
    // This makes a late ack from the old leader harmless; see `VoterService::keep_alive`.
    assert!(RaftTimings::patient().election_max < SESSION_GRACE);
}

/// The client lane has the same limit as HTTP.
#[tokio::test(start_paused = true)]
async fn job_listing_is_capped() {
    let (_machines, client) = Machines::serving().await;
    for _ in 0..5 {
        submit(&client, SUBMIT_JOBS_MAX).await;
    }
    let all = Request::Query(Query::JobList(JobListQuery {
        limit: u32::MAX,
        ..JobListQuery::default()
    }));
    let answer = client.ask_leader(all, deadlines::COMMAND).await;
    let Ok(Response::Answer { json }) = answer else {
        panic!("{answer:?}");
    };
    let answer: Envelope<Vec<JobRecord>> = serde_json::from_str(&json).unwrap();
    assert_eq!(answer.answer.len(), 1_000);
}

/// A partitioned leader or follower reports the missing quorum before an HTTP client would fail over.
#[tokio::test(start_paused = true)]
async fn partitioned_voter_answers_unconfirmed_in_time() {
    for asked in [RaftRole::Leader, RaftRole::Follower] {
        let machines = Machines::all().await;
        let leader = machines.leader(&ALL).await;
        let lonely = match asked {
            RaftRole::Leader => leader,
            _ => ALL.into_iter().find(|i| *i != leader).unwrap(),
        };
        machines.isolate(lonely);
        let own = Arc::clone(&machines.voters[&lonely].0.answers);
        let queries = QueryService {
            responder: Responder {
                node: NodeId(lonely),
                name: String::new(),
            },
            client: Arc::clone(own.client.get().unwrap()),
            mesh: Arc::new(EmptyMesh),
            own: Some(own),
        };
        for _ in 0..20 {
            let begin = Instant::now();
            let answer = queries.answer(Query::Leader, ReadConsistency::Newest);
            let answer = answer.await.unwrap();
            let took = begin.elapsed();
            assert!(took < Duration::from_millis(1_300), "{asked:?}: {took:?}");
            assert!(!is_confirmed(&answer), "{answer}");
            sleep(Duration::from_millis(130)).await;
        }
    }
}

/// Starts three voters in every order, restarting one at each possible step. They must form one cluster and write only
/// one initial entry.
#[tokio::test(start_paused = true)]
async fn however_three_voters_are_started_they_form_one_cluster() {
    let orders = [
        [1, 2, 3],
        [1, 3, 2],
        [2, 1, 3],
        [2, 3, 1],
        [3, 1, 2],
        [3, 2, 1],
    ];
    for (number, order) in orders.into_iter().enumerate() {
        for at in 0..STEPS {
            let mut machines = Machines::new();
            let mut victim = 0;
            for step in 0..STEPS {
                if let Some(i) = order.get(step) {
                    machines.start(*i).await;
                }
                if step == at {
                    // Vary the victim across the start orders.
                    let up = order.len().min(step + 1);
                    victim = order[(number + step) % up];
                    machines.kill(victim).await;
                    sleep(STEP / 2).await;
                    machines.start(victim).await;
                }
                sleep(STEP).await;
            }
            let what = format!("order {order:?}, {victim} killed at step {at}");
            assert_one_cluster(machines, &what).await;
        }
    }
}

/// The number of crash points between the first start and a formed cluster.
const STEPS: usize = 7;
/// The time between crash points.
const STEP: Duration = Duration::from_millis(260);

async fn assert_one_cluster(mut machines: Machines, what: &str) {
    let leader = machines.leader(&ALL).await;
    let command = command(Body::FoundCluster { cluster: CLUSTER });
    let raft = machines.raft(leader);
    let (index, _) = raft.propose(command, SOON).await.expect(what);
    for (voter, _) in machines.voters.values() {
        let mut applied = voter.raft.applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        let reached = tokio::time::timeout(SOON, reached).await;
        reached.expect(what).expect(what);
        assert_eq!(voter.raft.read(|_, state| state.cluster()), Some(CLUSTER));
        let members = voter.raft.status().members;
        let voters = members.iter().filter(|member| member.voter);
        let voters: Vec<u64> = voters.map(|member| member.node.0).collect();
        assert_eq!(voters, ALL, "{what}");
    }
    assert_eq!(machines.begun.lock().unwrap().len(), 1, "{what}");
    for i in ALL {
        let (_, joining) = machines.voters.get_mut(&i).unwrap();
        joining.await.expect(what).expect(what);
        machines.kill(i).await;
    }
}
