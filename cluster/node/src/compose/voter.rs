//! Starts the components that only voters run: Raft, the client service, the scheduler and the health checks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{AwakeClock, SystemClock};
use riftmesh_membership::Membership;
use riftmesh_raft::{AutopilotReport, RaftNode, RaftSettings, RaftStore, RaftTimings, ReadError};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::roster::NodeRecord;
use tokio::sync::watch;

use super::Parts;
use crate::cluster::autopilot::{Autopilot, grow_to_three};
use crate::cluster::bootstrap::{self, Introductions};
use crate::cluster::scheduler::Scheduler;
use crate::files::surveyor::Surveyor;
use crate::jobs::archive::ArchiveKeeper;
use crate::jobs::pager::ResultPager;
use crate::jobs::sessions::SessionKeeper;
use crate::monitoring::event_history::store::EventStore;
use crate::monitoring::health::{HealthDriver, HealthMonitor, Notifier};
use crate::monitoring::workload_view::VoterServices;
use crate::peers::client::factory::ClientFactory;
use crate::peers::client::{NodeClient, deadlines};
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
    pub(crate) async fn voter(&self, http: SocketAddr) -> anyhow::Result<NodeServices> {
        let settings = RaftSettings {
            node: self.node,
            store: RaftStore::on_disk(&self.data.raft(), self.config.log_engine)?,
            timings: RaftTimings::patient(),
        };
        let clock = Arc::new(SystemClock::start());
        let opening = RaftNode::open(settings, Arc::clone(&self.link), clock);
        let raft = self.consensus.spawn(opening).await??;
        let known = self.introductions();
        let report = Arc::new(watch::Sender::new(AutopilotReport::default()));
        let voter = VoterServices {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            blobs: Arc::clone(&self.blobs),
            files: Arc::new(Surveyor::new(raft.clone(), Arc::clone(&self.mesh))),
            progress: self.progress.clone(),
        };
        let answers = Arc::new(QueryHandler::new(
            self.config.name.clone(),
            voter.clone(),
            self.workload.view(&voter),
            self.settings.clone(),
            self.keeper.expires(),
            report.subscribe(),
        ));
        answers.health().follow_bootstrap(Arc::clone(&known));
        let introduction = {
            let (known, raft) = (Arc::clone(&known), raft.clone());
            Box::new(move || known.own(&raft))
        };
        let service = {
            let _on_work = self.work.enter();
            Arc::new(VoterService::new(
                raft.clone(),
                Arc::clone(&self.mesh),
                // Exclude suspended time, so that a laptop does not expire all sessions when it wakes.
                Arc::new(AwakeClock::start()),
                Arc::clone(&answers),
                Admission {
                    settings: self.settings.clone(),
                    configurations: self.workload.configurations(),
                },
                EventStore::new(self.data.path()),
                introduction,
            ))
        };
        let local = self.with_vitals(service.clone(), Some(raft.clone()));
        let mut clients = self.remote_clients.clone();
        clients.own = Some((Arc::clone(&local), raft.clone()));
        self.keeper.set_rotation_client(clients.make());
        answers.client.get_or_init(|| Arc::new(clients.make()));
        let issuer = self.issuer(&raft, &clients);
        if let Some(issuer) = &issuer {
            service.set_issuer(Arc::clone(issuer));
        }
        self.serve(Some(raft.clone()), local, issuer);
        self.watch_consensus(&raft, &known);
        self.start_voter_tasks(&voter, &service, &clients);
        self.watch_health(answers.health(), &clients);
        let autopilot = Autopilot {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            report,
        };
        self.background.spawn(autopilot.run());
        self.start_monitoring(&raft, Arc::clone(&answers), service.key_uses());
        Ok(self.services(http, Some((voter, answers)), clients))
    }

    fn issuer(&self, raft: &RaftNode, clients: &ClientFactory) -> Option<Arc<Issuer>> {
        let ring = self.authority.clone()?;
        Some(Arc::new(Issuer {
            ring,
            raft: raft.clone(),
            client: Arc::new(clients.make()),
            refusals: self.keeper.refusals(),
        }))
    }

    fn introductions(&self) -> Arc<Introductions> {
        let known = Introductions::new(self.node, &self.config, &self.reach, self.cluster);
        Arc::new(known)
    }

    fn start_voter_tasks(
        &self,
        voter: &VoterServices,
        service: &Arc<VoterService>,
        clients: &ClientFactory,
    ) {
        let (background, raft) = (&self.background, &voter.raft);
        background.spawn(watch_revocations(raft.clone(), Arc::clone(&self.quic)));
        background.spawn(watch_authorities(
            Arc::clone(&self.keeper),
            raft.clone(),
            clients.make(),
        ));
        let sessions = SessionKeeper {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            keep_alives: service.keep_alives(),
            watchdog: background.watchdog.clone(),
        };
        background.spawn(Arc::clone(service).raise_old_level());
        background.spawn(after_raise(raft.clone(), sessions.run()));
        let (workload, planned) = (Arc::clone(&self.workload), voter.clone());
        let mut settings = Vec::new();
        if let Some(name) = &self.config.found {
            settings.extend([first_value(NAME_SETTING, name), grow_to_three()]);
        }
        let scheduler = Scheduler {
            raft: raft.clone(),
            cluster: self.cluster,
            client: clients.make(),
            first_settings: settings,
        };
        let scheduling = scheduler.run(background.watchdog.clone(), move || {
            workload.planner(&planned)
        });
        background.spawn(after_raise(raft.clone(), scheduling));
        let VoterServices {
            raft,
            mesh,
            blobs,
            progress,
            ..
        } = voter.clone();
        background.spawn(progress.follow(raft.clone(), clients.make()));
        let pager = ResultPager {
            raft: raft.clone(),
            blobs: Arc::clone(&blobs),
            client: clients.make(),
        };
        background.spawn(pager.run());
        let archive = ArchiveKeeper {
            raft: raft.clone(),
            mesh,
            blobs,
            client: clients.make(),
        };
        background.spawn(after_raise(raft, archive.run()));
        background.spawn(admit(clients.make(), self.record()));
    }

    fn watch_health(&self, monitor: Arc<HealthMonitor>, clients: &ClientFactory) {
        let (name, ring) = (self.config.name.clone(), self.authority.clone());
        let notifier = Notifier::new(
            name,
            Arc::clone(&monitor),
            clients.make(),
            ring,
            self.data.path(),
        );
        let driver = HealthDriver {
            monitor,
            client: clients.make(),
        };
        driver.start(notifier, &self.background);
    }

    /// Spawns the loops that bootstrap the cluster, keep Raft up to date and report a fatal Raft error.
    fn watch_consensus(&self, raft: &RaftNode, known: &Arc<Introductions>) {
        let death = raft.death();
        self.background
            .fail_on(async move { format!("consensus has died: {}", death.await) });
        // These serve Raft until it has handed over its leadership, which is after the stop signal.
        self.work
            .spawn(set_addresses(raft.clone(), self.membership.clone()));
        self.work.spawn(stay_confirmed(raft.clone()));
        self.work
            .spawn(crate::peers::protocol::trace::log_applied(raft.clone()));
        let (background, raft) = (self.background.clone(), raft.clone());
        let (link, known) = (Arc::clone(&self.link), Arc::clone(known));
        self.background.spawn(async move {
            if let Err(error) = bootstrap::join(&raft, &link, &known).await {
                background.fail(format!("{error:#}"));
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
    while let Err(error) = client
        .propose(Body::AdmitNode(record.clone()), deadlines::COMMAND)
        .await
    {
        tracing::debug!(%error, "not in the roster yet");
        tokio::time::sleep(ADMIT_PAUSE).await;
    }
}
