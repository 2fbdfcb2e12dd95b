//! Starts the components that only voters run: Raft, the client service, the scheduler, the health checks, the event
//! recorder and the sampling of the cluster's metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{AwakeClock, SystemClock};
use riftmesh_membership::Membership;
use riftmesh_raft::{RaftNode, RaftSettings, RaftStore, RaftTimings, ReadError};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::roster::NodeRecord;
use tokio::sync::watch;

use super::Parts;
use crate::cluster::autopilot::{Autopilot, grow_to_three};
use crate::cluster::bootstrap::{self, Introductions};
use crate::cluster::scheduler::Scheduler;
use crate::files::surveyor::Surveyor;
use crate::jobs::archive::ArchiveKeeper;
use crate::jobs::pager;
use crate::monitoring::event_history::recorder::{self, KeyUses};
use crate::monitoring::event_history::store::EventStore;
use crate::monitoring::health::{HealthMonitor, Notifier};
use crate::monitoring::inspector::InspectedVoter;
use crate::monitoring::metrics::cluster::VoterMetrics;
use crate::monitoring::workload_view::VoterServices;
use crate::peers::client::{ClientFactory, NodeClient};
use crate::queries::QueryHandler;
use crate::runtime::config::name::NAME_SETTING;
use crate::runtime::settings::first_value;
use crate::trust::{Issuer, watch_authorities, watch_revocations};
use crate::voter::old_levels::after_raise;
use crate::voter::{Admission, VoterService};
use crate::workload::NodeServices;

/// The interval of a background read barrier. It lets bounded-staleness reads be served locally, even during an
/// election.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
const ADMIT_PAUSE: Duration = Duration::from_secs(1);

impl Parts {
    pub(super) async fn voter(&self, http: SocketAddr) -> anyhow::Result<NodeServices> {
        let settings = RaftSettings {
            node: self.node,
            store: RaftStore::on_disk(&self.data.raft(), self.config.log_engine)?,
            timings: RaftTimings::patient(),
        };
        let clock = Arc::new(SystemClock::start());
        let opening = RaftNode::open(settings, Arc::clone(&self.link), clock);
        let raft = self.consensus.spawn(opening).await??;
        let known = Introductions::new(self.node, &self.config, &self.reach, self.cluster);
        let (known, report) = (Arc::new(known), watch::Sender::default());
        let voter = VoterServices {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            blobs: Arc::clone(&self.blobs),
            files: Arc::new(Surveyor::new(raft.clone(), Arc::clone(&self.mesh))),
            progress: self.progress.clone(),
        };
        let health = HealthMonitor::new(
            voter.clone(),
            self.keeper.expires(),
            report.subscribe(),
            self.settings.clone(),
            self.workload.view(&voter),
            Arc::clone(&known),
        );
        let answers = Arc::new(QueryHandler::new(self.config.name.clone(), health));
        let service = {
            let _on_work = self.work.enter();
            Arc::new(VoterService::new(
                // Exclude suspended time, so that a laptop does not expire all sessions when it wakes.
                Arc::new(AwakeClock::start()),
                Arc::clone(&answers),
                Admission {
                    settings: self.settings.clone(),
                    configurations: self.workload.configurations(),
                },
                EventStore::new(self.data.path()),
                Arc::clone(&known),
            ))
        };
        let local = self.with_vitals(service.clone(), Some(raft.clone()));
        let mut clients = self.remote_clients.clone();
        clients.own = Some((Arc::clone(&local), raft.clone()));
        self.keeper.orders.get_or_init(|| clients.make());
        answers.client.get_or_init(|| Arc::new(clients.make()));
        if let Some(ring) = self.keeper.ring.clone() {
            let issuer = Issuer {
                ring,
                raft: raft.clone(),
                client: Arc::new(clients.make()),
                refusals: Arc::clone(&self.keeper.refusals),
            };
            service.issuer.get_or_init(|| Arc::new(issuer));
        }
        self.serve(Some(raft.clone()), local, service.issuer.get().cloned());
        self.watch_consensus(&raft, &known);
        self.start_voter_loops(&voter, &service, &clients);
        let mesh = Arc::clone(&self.mesh);
        let autopilot = Autopilot { raft, mesh, report };
        self.background.spawn(autopilot.run());
        self.start_monitoring(&answers, &clients, service.key_uses.clone());
        Ok(self.services(http, Some((voter, answers)), clients))
    }

    fn start_voter_loops(
        &self,
        voter: &VoterServices,
        service: &Arc<VoterService>,
        clients: &ClientFactory,
    ) {
        let (background, raft) = (&self.background, &voter.raft);
        background.spawn(watch_revocations(raft.clone(), Arc::clone(&self.quic)));
        let keeper = Arc::clone(&self.keeper);
        background.spawn(watch_authorities(keeper, raft.clone(), clients.make()));
        let (mesh, watchdog) = (Arc::clone(&self.mesh), background.watchdog.clone());
        let sessions = Arc::clone(&service.keep_alives).expire_sessions(mesh, watchdog.clone());
        background.spawn(Arc::clone(service).raise_old_level());
        background.spawn(after_raise(raft.clone(), sessions));
        let (workload, planned) = (Arc::clone(&self.workload), voter.clone());
        let first = |name: &String| vec![first_value(NAME_SETTING, name), grow_to_three()];
        let scheduler = Scheduler {
            raft: raft.clone(),
            cluster: self.cluster,
            client: clients.make(),
            first_settings: self.config.found.as_ref().map_or_default(first),
        };
        let scheduling = scheduler.run(watchdog, move || workload.planner(&planned));
        background.spawn(after_raise(raft.clone(), scheduling));
        background.spawn(self.progress.clone().follow(raft.clone(), clients.make()));
        let blobs = Arc::clone(&self.blobs);
        background.spawn(pager::run(raft.clone(), Arc::clone(&blobs), clients.make()));
        let archive = ArchiveKeeper {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            blobs,
            client: clients.make(),
        };
        background.spawn(after_raise(raft.clone(), archive.run()));
        background.spawn(admit(clients.make(), self.record()));
    }

    /// Spawns the loops that bootstrap the cluster, keep Raft up to date and report a fatal Raft error.
    fn watch_consensus(&self, raft: &RaftNode, known: &Arc<Introductions>) {
        let death = raft.death();
        self.background
            .fail_on(async move { format!("consensus has died: {}", death.await) });
        // These serve Raft until it has handed over its leadership, which is after the stop signal.
        let work = &self.work;
        work.spawn(set_addresses(raft.clone(), self.membership.clone()));
        work.spawn(stay_confirmed(raft.clone()));
        work.spawn(crate::peers::protocol::trace::log_applied(raft.clone()));
        let (background, raft) = (self.background.clone(), raft.clone());
        let (link, known) = (Arc::clone(&self.link), Arc::clone(known));
        self.background.spawn(async move {
            if let Err(error) = bootstrap::join(&raft, &link, &known).await {
                background.fail(format!("{error:#}"));
            }
        });
    }

    /// Starts the health checks, the sampling and the recorder, which writes its last batch when the node stops.
    fn start_monitoring(&self, queries: &QueryHandler, clients: &ClientFactory, key_uses: KeyUses) {
        let (raft, health) = (&queries.voter.raft, &queries.health);
        let (name, ring) = (self.config.name.clone(), self.keeper.ring.clone());
        let dir = self.data.path();
        let notifier = Notifier::new(name, Arc::clone(health), clients.make(), ring, dir);
        Arc::clone(health).start(clients.make(), &self.background);
        self.background.spawn(notifier.run());
        let voter = self.inspector.voter.get_or_init(|| InspectedVoter {
            raft: raft.clone(),
            metrics: Arc::new(VoterMetrics::new(Arc::clone(health))),
            events: EventStore::new(dir),
            health: Arc::clone(health),
        });
        let (voter, mesh_events) = (voter.clone(), self.inspector.metrics.mesh_log.read());
        self.background.spawn(Arc::clone(&voter.metrics).run());
        self.background.spawn_graceful(|stop| async {
            if let Err(error) = recorder::run(voter, mesh_events, key_uses, stop).await {
                tracing::error!("stopped recording events: {error:#}");
            }
        });
    }
}

/// Passes addresses from gossip to Raft, because those in the log may be outdated.
async fn set_addresses(raft: RaftNode, membership: Membership) {
    let mut views = membership.subscribe();
    while views.changed().await.is_ok() {
        let view = views.borrow_and_update().clone();
        for node in view.active().filter(|node| node.id != view.local) {
            raft.note_address(node.id, node.address);
        }
    }
}

/// Keeps [`RaftNode::staleness`] low until the node stops.
async fn stay_confirmed(raft: RaftNode) {
    loop {
        if let Err(ReadError::Stopped(_)) = raft.linearizable(CONFIRM_EVERY).await {
            return;
        }
        tokio::time::sleep(CONFIRM_EVERY).await;
    }
}

/// Registers a voter in the roster. Workers register when they open a session.
async fn admit(client: NodeClient, record: NodeRecord) {
    while let Err(error) = client.commit(Body::AdmitNode(record.clone())).await {
        tracing::debug!(%error, "not in the roster yet");
        tokio::time::sleep(ADMIT_PAUSE).await;
    }
}
