//! Fast failover: starts an election early when the leader's port is closed.
//!
//! A timeout cannot distinguish a dead leader from a slow one, but a running machine rejects packets to a closed port.
//! A follower that misses a few heartbeats therefore probes the leader's port. If it is closed, the follower acts as if
//! the leader had transferred leadership to it. Voting is unchanged; only the election timeout is skipped. If the
//! machine does not respond at all, the normal timeouts apply.
//!
//! A firewall can also reject packets, and voters grant a transfer vote even while they hear from the leader. One
//! firewalled follower and the leader could thus depose each other forever. To prevent this, a second voter must also
//! have missed heartbeats and find the port closed.

use std::sync::Weak;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use riftmesh_base::{Millis, NodeId};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::node::{Inner, RaftNode};
use crate::types::{Vote, is_voter, voters_except};
use crate::watchdog::may_campaign;
use crate::wire::{Request, Response};

/// The number of missed heartbeats before the leader's port is probed.
const BEATS_MISSED: u32 = 3;
/// The number of heartbeats that the confirming voter must have missed. It is lower because that voter may have
/// received the last heartbeat later.
const BEATS_MISSED_ELSEWHERE: u32 = 2;
/// The timeout for the port probe, and for the confirmation by other voters.
const ASK_MAX: Duration = Duration::from_millis(100);
/// The delay between two followers' campaigns, so that the first is elected before the second requests votes.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(50);

struct SilentLeader {
    leader: u64,
    address: String,
    /// The vote with which the leader was elected.
    vote: Vote,
    /// The ids and addresses of the other voting followers.
    others: Vec<(u64, String)>,
    /// The number of those followers that campaign before this node.
    rank: u32,
}

/// Monitors the leader until the node is dropped.
pub(crate) async fn watch(inner: Weak<Inner>, heartbeat: Duration) {
    let mut looks = interval(heartbeat / 2);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(node) = inner.upgrade().map(RaftNode) else {
            return;
        };
        if let Some(silent) = node.silent_leader(heartbeat)
            && node.port_is_refused(silent.leader, &silent.address).await
            && node.is_missed_elsewhere(&silent).await
        {
            sleep(CAMPAIGN_STAGGER * silent.rank).await;
            node.campaign(&silent, heartbeat).await;
        }
    }
}

impl RaftNode {
    /// Returns the current leader if this node is a voter and has missed its heartbeats.
    fn silent_leader(&self, heartbeat: Duration) -> Option<SilentLeader> {
        let metrics = self.0.core.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|id| *id != metrics.id)?;
        let (age, members) = (self.leader_age()?, &metrics.membership_config);
        if age.duration() < heartbeat * BEATS_MISSED || !is_voter(members, metrics.id) {
            return None;
        }
        let others = voters_except(members, &[leader, metrics.id]);
        let before = others.iter().filter(|(id, _)| *id < metrics.id).count();
        Some(SilentLeader {
            leader,
            address: members.membership().get_node(&leader)?.0.clone(),
            vote: metrics.vote,
            others,
            rank: u32::try_from(before).ok()?,
        })
    }

    async fn port_is_refused(&self, leader: u64, address: &str) -> bool {
        let network = &self.0.network;
        match network.target(leader, address).await {
            Ok(leader) => network.link.port_refused(leader, ASK_MAX).await,
            Err(_) => false,
        }
    }

    /// Asks all other voters concurrently and returns true as soon as one confirms that the leader is gone.
    async fn is_missed_elsewhere(&self, silent: &SilentLeader) -> bool {
        let (network, by, leader) = (&self.0.network, self.0.node.0, silent.vote);
        let others = silent.others.iter().map(|(voter, address)| async move {
            let question = Request::Missed { by, leader };
            let answer = network.call(*voter, address, question, ASK_MAX).await;
            matches!(answer, Ok(Response::Missed(true)))
        });
        let answers: FuturesUnordered<_> = others.collect();
        answers.any(std::future::ready).await
    }

    /// Returns true if this voter has missed the heartbeats of `leader` and finds its port closed, or knows a newer
    /// vote. A slow leader, or one whose heartbeat is waiting for the local disk, does not count because its port is
    /// open.
    pub(crate) async fn misses(&self, leader: Vote) -> bool {
        let metrics = self.metrics();
        let known = metrics.vote;
        let patience = self.0.timings.heartbeat.duration() * BEATS_MISSED_ELSEWHERE;
        let is_late = self.leader_age().map(Millis::duration) >= Some(patience);
        if known != leader || !is_late {
            return known > leader;
        }
        let members = metrics.membership_config.membership();
        let id = leader.leader_id().node_id;
        match members.get_node(&id) {
            Some(address) => self.port_is_refused(id, &address.0).await,
            None => false,
        }
    }

    /// Starts an election unless the leader has responded or changed in the meantime.
    async fn campaign(&self, silent: &SilentLeader, heartbeat: Duration) {
        let still = self.silent_leader(heartbeat);
        if still.is_none_or(|still| still.vote != silent.vote) || !may_campaign(&self.0.core) {
            return;
        }
        let leader = NodeId(silent.leader);
        tracing::info!(%leader, "the leader's port is closed; starting an election");
        let request = TransferLeaderRequest::new(silent.vote, self.0.node.0, None);
        match self.0.core.handle_transfer_leader(request).await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => tracing::debug!(%reason, "fast failover did not start an election"),
            Err(fatal) => tracing::debug!(%fatal, "consensus has died"),
        }
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{Millis, NodeId};

    use super::*;
    use crate::settings::RaftTimings;
    use crate::tests::cluster::{Group, SOON, until, without_elections};

    /// Timings with election timeouts that never fire, even on a busy machine.
    fn without_timeouts(heartbeat: Millis) -> RaftTimings {
        without_elections(RaftTimings {
            heartbeat,
            ..RaftTimings::default()
        })
    }

    /// Late heartbeats alone do not show that the leader's process is gone.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn late_heartbeats_do_not_confirm_leader_failure() {
        let group = Group::of(3, without_timeouts(Millis(100))).await;
        let leader = group.leader().await;
        let follower = group.node(group.followers(leader)[0]);
        let follows = || {
            let metrics = follower.metrics();
            (metrics.current_leader == Some(leader)).then_some(metrics.vote)
        };
        let vote = until("it follows", follows).await;
        group.network.isolate(NodeId(leader));
        let late = || follower.leader_age().filter(|age| *age > Millis(200));
        until("it hears nothing", late).await;
        assert!(!follower.misses(vote).await);
    }

    /// One voter may be behind a firewall that makes the leader's port look closed. The other voter does not confirm
    /// until the leader is really gone.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn failover_needs_a_second_voter_to_confirm() {
        let mut group = Group::of(3, without_timeouts(Millis::from_secs(1))).await;
        group.commit().await;
        let leader = group.leader().await;
        let node = group.node(group.followers(leader)[0]).clone();
        // A zero heartbeat interval makes the leader look silent.
        let silent = node.silent_leader(Duration::ZERO).unwrap();
        assert_eq!(silent.others.len(), 1);
        assert!(!node.is_missed_elsewhere(&silent).await);
        group.crash(leader).await;
        let missed = async { while !node.is_missed_elsewhere(&silent).await {} };
        tokio::time::timeout(SOON, missed).await.unwrap();
    }
}
