//! Starts the components that only voters run: Raft, the client service, the scheduler and model replication.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{AwakeClock, SystemClock};
use riftmesh_membership::Membership;
use riftmesh_raft::{AutopilotReport, RaftNode, RaftSettings, RaftStore, RaftTimings, ReadError};
use riftmesh_statemachine::command::Body;
use tokio::sync::watch;

use super::{Parts, Started, Task};
use crate::bootstrap::{self, Introductions};
use crate::client::deadlines;
use crate::client::factory::ClientFactory;
use crate::health::{HealthDriver, HealthMonitor, Notifier};
use crate::queries::QueryHandler;
use crate::selfplay::data::model_copies as replication;
use crate::selfplay::data::recorder::CurveRecorder;
use crate::selfplay::planner::driver::Scheduler;
use crate::sessions::SessionKeeper;
use crate::trust::{Issuer, watch_authorities, watch_revocations};
use crate::voter::VoterService;
use crate::voter::archive::ArchiveKeeper;
use crate::voter::autopilot::Autopilot;

/// The interval of a background read barrier. It lets bounded-staleness reads be served locally, even during an
/// election.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
/// The retry delay for registering in the roster.
const ADMIT_PAUSE: Duration = Duration::from_secs(1);

impl Parts {
    /// Starts Raft and the components that depend on it.
    ///
    /// # Errors
    /// Fails if the stored log or snapshot is unusable.
    pub(crate) async fn voter(&self) -> anyhow::Result<Started> {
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
        let answers = Arc::new(QueryHandler::new(
            self.config.name.clone(),
            raft.clone(),
            Arc::clone(&self.mesh),
            Arc::clone(&self.blobs),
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
                introduction,
            ))
        };
        let local = self.with_vitals(service.clone(), Some(raft.clone()));
        let clients = self.clients(Some((Arc::clone(&local), raft.clone())));
        self.keeper.set_rotation_client(clients.make());
        answers.client.get_or_init(|| Arc::new(clients.make()));
        let issuer = self.issuer(&raft, &clients);
        if let Some(issuer) = &issuer {
            service.set_issuer(Arc::clone(issuer));
        }
        self.serve(Some(raft.clone()), local, issuer);
        self.watch_consensus(&raft, &known);
        let mut tasks = self.voter_tasks(&raft, &service, &clients);
        tasks.push(self.watch_health(answers.health(), &clients));
        let recorder = CurveRecorder {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            blobs: Arc::clone(&self.blobs),
            client: clients.make(),
        };
        tasks.push(self.work.spawn(recorder.run(self.stopping.clone())));
        tasks.push(self.autopilot(&raft, report));
        tasks.push(self.start_monitoring(&raft, Arc::clone(&answers), service.key_uses()));
        let http_handlers = self.http_handlers(answers, &clients);
        Ok(Started {
            raft: Some(raft),
            clients,
            http_handlers,
            tasks,
        })
    }

    /// Creates the issuer, if this node holds the certificate authority.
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

    fn voter_tasks(
        &self,
        raft: &RaftNode,
        service: &VoterService,
        clients: &ClientFactory,
    ) -> Vec<Task> {
        let keeper = SessionKeeper {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            keep_alives: service.keep_alives(),
            watchdog: self.watchdog.clone(),
        };
        let stopping = self.stopping.clone();
        let sessions = async move {
            keeper.run(stopping).await;
            Ok(())
        };
        let scheduler = Scheduler::new(
            raft.clone(),
            Arc::clone(&self.mesh),
            self.cluster,
            self.config.learning.clone(),
            Arc::clone(&self.blobs),
            clients.make(),
            self.watchdog.clone(),
        );
        let stopping = self.stopping.clone();
        let scheduler = async move {
            scheduler.run(stopping).await;
            Ok(())
        };
        let keeper = ArchiveKeeper {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            blobs: Arc::clone(&self.blobs),
            client: clients.make(),
        };
        let stopping = self.stopping.clone();
        let archive = async move {
            keeper.run(stopping).await;
            Ok(())
        };
        let (mesh, blobs) = (Arc::clone(&self.mesh), Arc::clone(&self.blobs));
        let followed = raft.clone();
        let (client, raft, stopping) = (clients.make(), raft.clone(), self.stopping.clone());
        let copies = async move {
            replication::run(raft, mesh, blobs, client, stopping).await;
            Ok(())
        };
        let authorities = watch_authorities(
            Arc::clone(&self.keeper),
            followed.clone(),
            clients.make(),
            self.stopping.clone(),
        );
        let authorities = async move {
            authorities.await;
            Ok(())
        };
        let revoked = watch_revocations(followed, Arc::clone(&self.quic), self.stopping.clone());
        let revoked = async move {
            revoked.await;
            Ok(())
        };
        vec![
            self.work.spawn(revoked),
            self.work.spawn(authorities),
            self.work.spawn(sessions),
            self.work.spawn(scheduler),
            self.work.spawn(copies),
            self.work.spawn(archive),
            self.work.spawn(self.admit(clients)),
        ]
    }

    fn watch_health(&self, monitor: Arc<HealthMonitor>, clients: &ClientFactory) -> Task {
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
        self.work.spawn(driver.run(notifier, self.stopping.clone()))
    }

    fn autopilot(&self, raft: &RaftNode, report: Arc<watch::Sender<AutopilotReport>>) -> Task {
        let autopilot = Autopilot {
            raft: raft.clone(),
            mesh: Arc::clone(&self.mesh),
            report,
        };
        let stopping = self.stopping.clone();
        self.work.spawn(async move {
            autopilot.run(stopping).await;
            Ok(())
        })
    }

    /// Spawns the tasks that bootstrap the cluster, keep Raft up to date and report a fatal Raft error.
    fn watch_consensus(&self, raft: &RaftNode, known: &Arc<Introductions>) {
        let (failed, death) = (self.failed.clone(), raft.death());
        self.work.spawn(async move {
            let reason = death.await;
            failed.send_replace(Some(format!("consensus has died: {reason}")));
        });
        self.work
            .spawn(set_addresses(raft.clone(), self.membership.clone()));
        self.work.spawn(stay_confirmed(raft.clone()));
        self.work
            .spawn(crate::protocol::trace::log_applied(raft.clone()));
        let (failed, raft, link, known) = (
            self.failed.clone(),
            raft.clone(),
            Arc::clone(&self.link),
            Arc::clone(known),
        );
        self.work.spawn(async move {
            if let Err(error) = bootstrap::join(&raft, &link, &known).await {
                failed.send_replace(Some(format!("{error:#}")));
            }
        });
    }

    /// Registers this voter in the roster. Workers register when they open a session.
    fn admit(&self, clients: &ClientFactory) -> impl Future<Output = anyhow::Result<()>> + use<> {
        let (client, record, mut stopping) = (clients.make(), self.record(), self.stopping.clone());
        async move {
            let admitted = async {
                while let Err(error) = client
                    .propose(Body::AdmitNode(record.clone()), deadlines::COMMAND)
                    .await
                {
                    tracing::debug!(%error, "not in the roster yet");
                    tokio::time::sleep(ADMIT_PAUSE).await;
                }
            };
            tokio::select! {
                () = admitted => {}
                _ = stopping.changed() => {}
            }
            Ok(())
        }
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
