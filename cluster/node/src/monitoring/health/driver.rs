//! The periodic duties of a voter's monitor. Each has its own loop, so that a slow node or webhook delays no other.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use riftmesh_base::NodeId;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{HealthMonitor, Notifier, vitals};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::gossip::MeshMember;
use crate::peers::protocol::{Request, Response};
use crate::runtime::background::Background;
use crate::runtime::background::leadership::Leadership;
use crate::runtime::disk::chosen_reserve;

pub const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A check reads every node, so this many of them add another [`CHECK_EVERY`], up to [`REVIEW_EVERY`].
const NODES_PER_INTERVAL: usize = 500;
/// The interval between comparisons of the nodes, and between rounds of asking for their vitals.
const REVIEW_EVERY: Duration = Duration::from_secs(5);
const ASKED_AT_ONCE: usize = 16;
/// The pause after each node, which limits a voter of a large cluster to 64 nodes a second.
const ASK_PAUSE: Duration = Duration::from_millis(250);

pub struct HealthDriver {
    pub monitor: Arc<HealthMonitor>,
    pub client: NodeClient,
}

impl HealthDriver {
    pub fn start(self, notifier: Notifier, background: &Background) {
        let driver = Arc::new(self);
        background.spawn(Arc::clone(&driver).check());
        background.spawn(Arc::clone(&driver).review());
        background.spawn(async move { driver.ask_for_vitals().await });
        background.spawn(notifier.run());
    }

    async fn check(self: Arc<Self>) {
        loop {
            let monitor = Arc::clone(&self.monitor);
            if spawn_blocking(move || monitor.check()).await.is_err() {
                // The runtime is shutting down.
                return;
            }
            let nodes = self.monitor.raft.read(|_, state| state.nodes().count());
            let intervals = 1 + (nodes / NODES_PER_INTERVAL) as u32;
            sleep((CHECK_EVERY * intervals).min(REVIEW_EVERY)).await;
        }
    }

    async fn review(self: Arc<Self>) {
        let mut leadership = Leadership::new(self.monitor.raft.clone());
        loop {
            sleep(REVIEW_EVERY).await;
            let (term, monitor) = (leadership.term().await, Arc::clone(&self.monitor));
            let Ok(bodies) = spawn_blocking(move || monitor.review()).await else {
                return;
            };
            for body in bodies {
                if term.is_none() || leadership.term().await != term {
                    break;
                }
                tracing::info!(command = %body, "acting on the health check");
                if let Err(error) = self.client.commit(body).await {
                    tracing::warn!(%error, "cannot act on the health check");
                    break;
                }
            }
        }
    }

    async fn ask(&self, member: &MeshMember) {
        let Some(mut reading) = vitals::ask(&self.client, member).await else {
            return;
        };
        let (request, target) = (Request::ApiCertificate, member.target());
        let response = self.client.ask_one(target, &request, vitals::TIMEOUT).await;
        let known = &mut self.monitor.memory().vitals;
        reading.api_certificate = match response {
            Some(Response::ApiCertificate(validity)) => validity,
            _ => known.get(&member.node).and_then(|it| it.api_certificate),
        };
        known.insert(member.node, reading);
    }

    async fn ask_for_vitals(&self) {
        loop {
            let members = self.monitor.mesh.running();
            // A missed answer keeps the last reading, so that one lost packet does not end a problem. That of a voter
            // may also say why it is gone.
            let voters = self.monitor.voters();
            self.monitor.memory().vitals.retain(|node, _| {
                voters.contains(node) || members.iter().any(|member| member.node == *node)
            });
            let ask = |member| async move {
                self.ask(&member).await;
                sleep(ASK_PAUSE).await;
            };
            let round = futures::stream::iter(members).for_each_concurrent(ASKED_AT_ONCE, ask);
            let round = async {
                round.boxed().await;
                self.lead_from_a_sound_disk().await;
            };
            tokio::join!(round, sleep(REVIEW_EVERY));
        }
    }

    /// Hands the leadership to a voter that has room, if this one has less than its reserve.
    async fn lead_from_a_sound_disk(&self) {
        let raft = &self.monitor.raft;
        let reserve = raft.read(|_, state| chosen_reserve(state));
        let is_short = |node: &NodeId| {
            let disk = self.monitor.memory().vitals.get(node)?.vitals.disk()?;
            Some(disk.is_short(reserve))
        };
        if !raft.leads() || is_short(&raft.node()) != Some(true) {
            return;
        }
        let voters = self.monitor.voters().into_iter();
        for voter in voters.filter(|voter| is_short(voter) == Some(false)) {
            let Err(error) = raft.transfer_leader(Some(voter), deadlines::QUERY).await else {
                return tracing::warn!(to = %voter, "handed over the leadership, because this disk is almost full");
            };
            tracing::info!(to = %voter, %error, "cannot hand over the leadership");
        }
    }
}
