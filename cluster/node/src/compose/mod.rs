//! Assembles a node: opens its data directory, starts each component on its runtime, and stops them in order.

pub mod exit_evidence;
mod files;
mod gpus;
mod router;
mod routes;
mod voter;
mod worker;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use rand::RngExt;
use riftmesh_api::answers::{Query, ReadConsistency};
use riftmesh_base::{ClusterId, Millis, NodeId};
use riftmesh_httpd::answer::Responder;
use riftmesh_httpd::listener::OwnedListener;
use riftmesh_httpd::metrics::http::HttpMetrics;
use riftmesh_membership::{
    GenerationFile, Membership, MembershipSettings, NodeMetadata, PeerFile, Seeds,
};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::trust::rights::NodeRights;
use riftmesh_storage::{BlobStore, DataDir};
use riftmesh_transport::link::SharedLink;
use riftmesh_transport::{QuicLink, QuicSettings, relayed};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::router::{NodeHandler, NonVoterService};
use crate::cluster::founding;
use crate::cluster::restart::Restarts;
use crate::files::BlobAccess;
use crate::files::routes::FileHandler;
use crate::http::HttpHandlers;
use crate::http::commands::CommandHandler;
use crate::http::event_stream::Watchers;
use crate::http::mesh::MeshHandler;
use crate::jobs::sessions::LiveProgress;
use crate::monitoring::gpus::GpuGauges;
use crate::monitoring::hardware;
use crate::monitoring::health::VitalsService;
use crate::monitoring::inspector::Inspector;
use crate::monitoring::metrics::node::NodeMetrics;
use crate::monitoring::workload_view::VoterServices;
use crate::peers::client::{ClientFactory, LocalService};
use crate::peers::dial_back;
use crate::peers::gossip::event_log::MeshLog;
use crate::peers::gossip::metadata::{MetadataBody, PROTOCOLS};
use crate::peers::gossip::{Gossip, SharedMesh, duplicates};
use crate::peers::protocol::files::FilePolicy;
use crate::queries::{QueryHandler, QueryService};
use crate::runtime::background::Background;
use crate::runtime::config::NodeConfig;
use crate::runtime::config::reach::{self, NodeAddresses};
use crate::runtime::executable;
use crate::runtime::logging::recent as recent_log;
use crate::runtime::settings::SettingRegistry;
use crate::trust::{
    self, CertificateKeeper, Issuer, RightsSource, poll_authorities, poll_revocations,
};
use crate::worker::executor::ProcessExecutor;
use crate::worker::{AgentConfig, WorkerAgent, WorkerDevices};
use crate::workload::{NodeServices, Workload};

/// The file in the data directory that holds the restart counter.
const GENERATION_FILE: &str = "generation";
const PEERS_FILE: &str = "peers";

const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub struct Node {
    raft: Option<RaftNode>,
    departure: CancellationToken,
    pub(crate) restarts: Arc<Restarts>,
    queries: Arc<QueryService>,
    files: Arc<FileHandler>,
    /// Comes last, because it holds the directory's lock.
    parts: Parts,
}

struct Parts {
    config: NodeConfig,
    reach: NodeAddresses,
    node: NodeId,
    responder: Responder,
    cluster: ClusterId,
    link: SharedLink,
    quic: Arc<QuicLink>,
    /// Makes clients that always use the network, also to ask this node.
    remote_clients: ClientFactory,
    keeper: Arc<CertificateKeeper>,
    membership: Membership,
    mesh: SharedMesh,
    mesh_handler: Arc<MeshHandler>,
    inspector: Arc<Inspector>,
    blobs: Arc<BlobAccess>,
    devices: Arc<WorkerDevices>,
    /// The cluster's settings for files, once the keeper has fetched them.
    file_policy: watch::Sender<Option<FilePolicy>>,
    progress: LiveProgress,
    /// Runs only Raft, because a leader whose threads are busy with other work loses leadership.
    consensus: Handle,
    /// Runs request handlers and the worker agent.
    work: Handle,
    background: Background,
    workload: Arc<dyn Workload>,
    settings: SettingRegistry,
    data: DataDir,
}

/// Starts a node. Must be called on the network runtime, where gossip and the QUIC endpoint will run.
pub async fn start(
    mut config: NodeConfig,
    workload: Arc<dyn Workload>,
    consensus: &Handle,
    work: &Handle,
) -> anyhow::Result<Node> {
    let reach = NodeAddresses::find(&config).await?;
    let mut data = DataDir::open(&config.dir, || NodeId(rand::rng().random()))?;
    if !config.is_trial {
        executable::keep_in(data.path()).context("cannot keep a copy of the running binary")?;
    }
    if let Some(name) = &config.found {
        if data.cluster().is_none() && name != founding::ALONE {
            founding::ensure_first(data.path(), reach.listen).await?;
        }
        config.seeds = vec![reach.address].into();
        // A founder that has lost its log must not begin a second one beside the voters that it has met.
        config.bootstrap_expect = (!data.path().join(PEERS_FILE).exists()).then_some(1);
    }
    let gpus = gpus::start(config, workload.jobs(), data.path().to_owned());
    let (mut config, gpus) = work.spawn(gpus).await??;
    let api = work.spawn(routes::bind_api(config.clone())).await??;
    let identity = trust::obtain(&config, &mut data).await?;
    work.spawn(recent_log::keep_in(data.path()));
    config.dial_out = dial_back::needs_relay(&config, &reach, &identity.credential).await?;
    let node = data.node();
    let settings = QuicSettings {
        upload_limit: config.files.upload_limit,
        download_limit: config.files.download_limit,
        ..QuicSettings::default()
    };
    let quic = QuicLink::bind(reach.listen, &identity.credential, settings).context("--listen")?;
    let link: SharedLink = Arc::clone(&quic) as SharedLink;
    let store = Arc::new(BlobStore::open(&data.blobs())?);
    let listener = work.spawn(OwnedListener::bind(config.http)).await??;
    let background = Background::on(work.clone());
    duplicates::ensure_duplicate_gone(data.path(), &link, node, reach.address).await?;
    let membership = start_membership(&config, &reach, &data, &link)?;
    // Sessions need this node's generation, which appears in the view after the mesh's first step.
    let mut views = membership.subscribe();
    let started = views.wait_for(|view| view.get(node).is_some()).await;
    started.map(drop).context("the mesh did not start")?;
    let mesh: SharedMesh = Arc::new(Gossip {
        membership: membership.clone(),
        link: Arc::clone(&quic),
    });
    let mut blobs = BlobAccess::new(store, Arc::clone(&link), node);
    blobs.mesh = Some(Arc::clone(&mesh));
    let blobs = Arc::new(blobs);
    let mesh_log = MeshLog::default();
    let name = config.name.clone();
    let responder = Responder { node, name };
    // Not part of `background`, because gossip goes on while the node stops.
    tokio::spawn(mesh_log.clone().follow(membership.clone()));
    let mesh_handler = Arc::new(MeshHandler {
        responder: responder.clone(),
        link: Arc::clone(&link),
        mesh: Arc::clone(&mesh),
        log: mesh_log.clone(),
        settings: mesh_settings(&config),
        followers: Watchers::default(),
        leaving: CancellationToken::new(),
    });
    let clients = ClientFactory {
        node,
        mesh: Arc::clone(&mesh),
        link: Arc::clone(&link),
        seeds: config.seeds.clone(),
        own: None,
    };
    let (name, client) = (config.name.clone(), clients.make());
    let keeper = CertificateKeeper::new(name, identity, Arc::clone(&quic), client);
    let keeper = Arc::new(keeper);
    background.spawn(Arc::clone(&keeper).run());
    let cluster = data.cluster().context("the directory has no cluster")?;
    tracing::info!(%node, name = config.name, %cluster, listen = %reach.listen, http = %config.http, "starting the node");
    let metrics = NodeMetrics {
        node,
        dir: data.path().to_owned(),
        keeper: Arc::clone(&keeper),
        mesh: Arc::clone(&mesh),
        mesh_log,
        link: Arc::clone(&quic),
        devices: Arc::clone(&gpus.devices),
        http: HttpMetrics::default(),
    };
    let restarts = Restarts::new(&config, Arc::clone(&keeper), Arc::clone(&blobs))?;
    let (options, own) = (workload.options(), config.clone());
    let inspector = Inspector::new(own, options, metrics, Arc::clone(&restarts));
    let parts = Parts {
        responder,
        inspector: Arc::new(inspector),
        config,
        reach,
        node,
        cluster,
        link,
        quic,
        remote_clients: clients,
        keeper,
        membership: membership.clone(),
        mesh,
        mesh_handler,
        blobs,
        devices: gpus.devices,
        file_policy: watch::Sender::new(None),
        progress: LiveProgress::default(),
        consensus: consensus.clone(),
        work: work.clone(),
        background: background.clone(),
        settings: SettingRegistry::new(workload.settings()),
        workload,
        data,
    };
    let services = match parts.config.role {
        Role::Voter => parts.voter(listener.address).await?,
        Role::Worker => parts.worker(listener.address),
    };
    let raft = services.clients.raft();
    let files = parts.start_files(&services.clients);
    let routes = parts.routes(&services, &files).await?;

    let devices = Arc::clone(&parts.devices);
    let cooldown_reason = move || devices.cooldown_reason(Instant::now().into_std());
    let (body, gpus) = (
        parts.body(),
        GpuGauges::new(gpus.gpus, Arc::clone(&parts.devices)),
    );
    let publishing = hardware::publish_metadata(
        membership.clone(),
        body,
        gpus,
        services.clients.make(),
        cooldown_reason,
    );
    background.spawn(async move {
        if let Err(error) = publishing.await {
            tracing::error!("stopped publishing this node's load: {error:#}");
        }
    });
    parts.start_agent(&services.clients)?;
    background.spawn(Arc::clone(&restarts).confirm());
    let addresses = parts.reach.to_watch();
    background.fail_on(async move {
        reach::address_lost(|| addresses.iter().copied().any(reach::is_local)).await;
        reach::exit_message(addresses[0])
    });
    let dir = parts.data.path().to_owned();
    let duplicate = duplicates::wait_for_duplicate(membership, raft.clone(), dir);
    background.fail_on(duplicate);
    background.fail_on(files::directory_deleted(&parts.data));
    Ok(Node {
        departure: parts.serve_http(routes, listener, api),
        raft,
        restarts,
        queries: services.handlers.queries,
        files,
        parts,
    })
}

fn mesh_settings(config: &NodeConfig) -> MembershipSettings {
    MembershipSettings {
        dial_out: config.dial_out,
        pause_tolerance: config.pause_tolerance,
        ..MembershipSettings::default()
    }
}

fn start_membership(
    config: &NodeConfig,
    reach: &NodeAddresses,
    data: &DataDir,
    link: &SharedLink,
) -> anyhow::Result<Membership> {
    let metadata = NodeMetadata {
        name: config.name.clone(),
        role: config.role,
        advertised: reach.advertised.clone(),
    };
    let generations = GenerationFile::new(data.path().join(GENERATION_FILE));
    let peers = PeerFile::new(data.path().join(PEERS_FILE));
    let named = config.seeds.addresses();
    let seeds = Seeds {
        named: named.clone(),
        met: peers.read(),
    };
    let membership = Membership::start(
        mesh_settings(config),
        Arc::clone(link),
        data.node(),
        reach.address,
        generations,
        metadata,
        seeds,
    )?;
    // A node that is stopping still needs its peers, so these run until the exit.
    tokio::spawn(peers.follow(membership.clone()));
    tokio::spawn(config.seeds.clone().follow(named, membership.clone()));
    Ok(membership)
}

impl Parts {
    fn worker(&self, http: SocketAddr) -> NodeServices {
        let service = self.with_vitals(Arc::new(NonVoterService), None);
        self.serve(None, service, None);
        let (background, clients) = (&self.background, self.remote_clients.clone());
        background.spawn(poll_revocations(clients.make(), Arc::clone(&self.quic)));
        background.spawn(poll_authorities(Arc::clone(&self.keeper), clients.make()));
        let offers = NodeRights {
            tasks: self.config.tasks.tasks().keys().cloned().collect(),
            store: self.config.files.store.is_some(),
        };
        if offers != NodeRights::default() {
            background.spawn(self.rights(None).report_withheld(self.node, offers));
        }
        self.services(http, None, clients)
    }

    fn rights(&self, raft: Option<RaftNode>) -> RightsSource {
        let client = self.remote_clients.make();
        RightsSource { client, raft }
    }

    fn with_vitals(
        &self,
        service: Arc<dyn LocalService>,
        raft: Option<RaftNode>,
    ) -> Arc<dyn LocalService> {
        Arc::new(VitalsService {
            inner: service,
            dir: self.data.path().to_owned(),
            blobs: Arc::clone(&self.blobs),
            raft,
            keeper: Arc::clone(&self.keeper),
            disk: Arc::new(Semaphore::new(1)),
        })
    }

    fn serve(
        &self,
        raft: Option<RaftNode>,
        service: Arc<dyn LocalService>,
        issuer: Option<Arc<Issuer>>,
    ) {
        let handler = NodeHandler {
            rights: self.rights(raft.clone()),
            workload: Arc::clone(&self.workload),
            raft,
            service,
            inspector: Arc::clone(&self.inspector),
            membership: self.membership.clone(),
            blobs: Arc::clone(&self.blobs),
            issuer,
            work: self.work.clone(),
        };
        self.link.serve(Arc::new(handler));
    }

    fn services(
        &self,
        http: SocketAddr,
        voter: Option<(VoterServices, Arc<QueryHandler>)>,
        clients: ClientFactory,
    ) -> NodeServices {
        let (voter, own) = voter.unzip();
        let commands = CommandHandler {
            responder: self.responder.clone(),
            client: Arc::new(clients.make()),
            settings: self.settings.clone(),
            raft: clients.raft(),
            jobs: self.workload.jobs(),
        };
        let queries = QueryService {
            responder: self.responder.clone(),
            client: Arc::new(clients.make()),
            mesh: Arc::clone(&self.mesh),
            own,
        };
        let handlers = HttpHandlers {
            queries: Arc::new(queries),
            commands: Arc::new(commands),
            certificates: Arc::clone(&self.keeper),
            mesh: Arc::clone(&self.mesh_handler),
        };
        NodeServices {
            responder: self.responder.clone(),
            http,
            handlers,
            blobs: Arc::clone(&self.blobs),
            clients,
            background: self.background.clone(),
            voter,
        }
    }

    fn record(&self) -> NodeRecord {
        let address = if self.config.dial_out {
            relayed::nowhere(self.node)
        } else {
            self.reach.address
        };
        NodeRecord {
            id: self.node,
            name: self.config.name.clone(),
            role: self.config.role,
            address: address.to_string(),
        }
    }

    /// Returns this node's metadata body, without the hardware report.
    fn body(&self) -> MetadataBody {
        MetadataBody {
            zone: self.config.zone.clone(),
            labels: self.config.labels.iter().cloned().collect(),
            slots: self.config.slots,
            version: riftmesh_base::build::version().to_owned(),
            protocols: PROTOCOLS,
            http: self.config.http,
            report: None,
            cooldown_reason: None,
        }
    }

    fn start_agent(&self, clients: &ClientFactory) -> anyhow::Result<()> {
        if self.config.slots == 0 || self.config.is_trial {
            return Ok(());
        }
        let view = self.membership.view();
        let own = view.get(self.node);
        let own = own.context("the mesh does not know its own node")?;
        let config = AgentConfig {
            record: self.record(),
            generation: own.generation,
            slots: self.config.slots,
            kinds: self.config.kinds.clone(),
            cuda: !self.config.gpus.is_empty(),
            devices: Arc::clone(&self.devices),
            gpu_memory_mib: self.config.gpu_memory_mib,
            memory_mib: worker::memory_for_tasks()?,
            labels: self.config.labels.clone(),
            // The rest of the grace is for handing over the files.
            save_within: self.config.stop_grace.duration() * 2 / 3,
        };
        let executor = ProcessExecutor {
            node: self.node,
            dir: self.config.dir.clone(),
            handler: self.workload.jobs(),
            programs: self.programs(clients)?,
            silence: self.config.job_silence,
            client: Arc::new(clients.make()),
            blobs: Arc::clone(&self.blobs),
        };
        let agent = WorkerAgent::new(config, clients.make(), executor);
        let background = self.background.clone();
        self.background.spawn_graceful(|stop| async move {
            if let Err(error) = agent.run(stop).await {
                background.fail(format!("the worker agent: {error:#}"));
            }
        });
        Ok(())
    }
}

impl Node {
    pub async fn failure(&self) -> String {
        self.parts.background.failure().await
    }

    /// Waits until the node reaches a quorum. A member of Raft has then applied the whole log.
    pub async fn ready(&self) {
        while !self.reaches_quorum().await {
            sleep(READY_CHECK_INTERVAL).await;
        }
    }

    async fn reaches_quorum(&self) -> bool {
        if let Some(raft) = &self.raft
            && let members = raft.members()
            && members.iter().any(|member| member.node == raft.node())
        {
            // Another voter would answer a query in its place.
            return raft.linearizable(READ_TIMEOUT).await.is_ok();
        }
        let (query, consistency) = (Query::OrderMark, ReadConsistency::Linearizable);
        self.queries.answer(query, consistency).await.is_ok()
    }

    pub async fn leave_requested(&self) {
        self.parts.mesh_handler.leaving.cancelled().await;
    }

    /// Waits until the node has had no job for the time after which it should leave, and returns that time. It also
    /// waits for copies of its files, because the machine will be given back.
    pub async fn idle(&self) -> Millis {
        let Some(limit) = self.parts.config.leave_when_idle else {
            return std::future::pending().await;
        };
        let (start, devices) = (Instant::now().into_std(), &self.parts.devices);
        let is_long_ago = |since: std::time::Instant| since.elapsed() >= limit.duration();
        let is_idle = || devices.idle_since(start).is_some_and(is_long_ago);
        let mut has_warned = false;
        loop {
            sleep(IDLE_CHECK_INTERVAL).await;
            if !is_idle() {
                has_warned = false;
                continue;
            }
            match self.files.table.reason_to_stay().await {
                Some(reason) if self.has_files().await => {
                    if !has_warned {
                        tracing::warn!(reason, "this idle node does not leave yet");
                    }
                    has_warned = true;
                }
                _ if is_idle() => return limit,
                _ => {}
            }
        }
    }

    async fn has_files(&self) -> bool {
        let blobs = Arc::clone(&self.files.blobs);
        let is_empty = spawn_blocking(move || blobs.is_empty()).await;
        !is_empty.unwrap_or(false)
    }

    /// Ends the background work and Raft after a failure. The node still gossips and reports its disk.
    pub async fn halt(&self) {
        self.parts.background.stop().await;
        if let Some(raft) = &self.raft {
            raft.halt().await;
        }
    }

    /// Lets the jobs save their work and the stores fetch its files. Then transfers leadership and leaves the mesh.
    pub async fn stop(self) {
        let (config, background) = (&self.parts.config, &self.parts.background);
        let end = Instant::now() + config.stop_grace.duration();
        background.stop().await;
        let has_quorum = self.raft.as_ref().is_none_or(|it| it.status().has_quorum);
        // A trial has no jobs to save and no new files.
        let is_served = has_quorum && !background.has_failed() && !config.is_trial;
        if is_served && Instant::now() < end && self.has_files().await {
            // A voter that gets no answer is probably stopping together with the others.
            let may_answer =
                || self.raft.is_none() && !self.files.blobs.running_voters().is_empty();
            self.files.table.hand_over(end, may_answer).await;
        }
        if let Some(raft) = &self.raft {
            raft.shutdown().await;
        }
        self.departure.cancel();
        self.parts.membership.leave().await;
        self.parts.link.close().await;
    }
}
