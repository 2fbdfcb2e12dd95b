//! Makes a [`RaftStatus`] from what openraft and this node know.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, RaftMetrics};
use riftmesh_base::consensus::{LeaderHint, MemberStatus, RaftRole, RaftStatus};
use riftmesh_base::histogram::DurationHistogram;
use riftmesh_base::{LogIndex, Millis, NodeId, Term};

use crate::node::RaftNode;
use crate::types::{LogId, TypeConfig, is_voter};

impl RaftNode {
    pub fn status(&self) -> RaftStatus {
        let metrics = self.metrics();
        let role = match metrics.state {
            openraft::ServerState::Leader => RaftRole::Leader,
            openraft::ServerState::Follower => RaftRole::Follower,
            openraft::ServerState::Candidate => RaftRole::Candidate,
            openraft::ServerState::Learner => RaftRole::Learner,
            openraft::ServerState::Shutdown => RaftRole::Stopped,
        };
        // openraft adopts a term before it has written the vote, and a crash would take that term back.
        let term = metrics.vote.leader_id.term;
        let leader = metrics.current_leader;
        let leader = leader.filter(|_| term == metrics.current_term);
        let dead = self.0.death.borrow().clone();
        let quorum_ack_age = match role {
            RaftRole::Leader => silence(&metrics).map(Millis::from),
            _ => self.leader_age(),
        };
        let fresh = quorum_ack_age.is_some_and(|age| age < self.0.timings.election_max);
        let times = self.0.log.sync_times();
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let index = |id: Option<LogId>| id.map(|id| LogIndex(id.index));
        let members = &metrics.membership_config;
        RaftStatus {
            node: self.0.node,
            role,
            epoch: self.0.network.epoch.get(),
            term: Term(term),
            leader: leader.map(NodeId),
            quorum_ack_age,
            has_quorum: fresh && leader.is_some() && dead.is_none() && !self.is_superseded(),
            // Ask the log, because the metrics are still empty right after startup.
            initialised: self.0.log.has_entries(),
            members: member_statuses(&metrics),
            members_index: index(*members.log_id()),
            joint: members.membership().get_joint_config().len() > 1,
            last_log: metrics.last_log_index.map(LogIndex),
            committed: index(metrics.local_committed),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            sync_p50_micros: micros(times.p50),
            sync_p99_micros: micros(times.p99),
            dead,
        }
    }

    /// Returns true if this node is the leader and has a confirmed quorum. This is a cheap equivalent of
    /// [`RaftStatus::leads`]; a full status clones all metrics and sorts the recent write latencies.
    pub fn leads(&self) -> bool {
        let silence = silence(&self.0.core.metrics().borrow_watched());
        let has_responded =
            silence.is_some_and(|silence| Millis::from(silence) < self.0.timings.election_max);
        has_responded && self.0.death.borrow().is_none() && !self.is_superseded()
    }

    /// Returns [`RaftStatus::members`] without the cost of a full status.
    pub fn members(&self) -> Vec<MemberStatus> {
        member_statuses(&self.0.core.metrics().borrow_watched())
    }

    /// Returns the current term if this node is the leader, even without a confirmed quorum.
    pub fn leader_term(&self) -> Option<Term> {
        let metrics = self.0.core.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state.is_leader();
        leads.then_some(Term(metrics.current_term))
    }

    /// Returns the durations of this node's log writes, including fsync.
    pub fn sync_latency(&self) -> DurationHistogram {
        self.0.log.sync_times().all
    }

    /// Returns the times from proposal to reply of the commands that this node committed as leader.
    pub fn commit_latency(&self) -> DurationHistogram {
        *self.0.commits.lock()
    }

    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.0.core.metrics().borrow_watched().clone()
    }

    /// Returns the time since the last append from a leader, if there was one.
    pub(crate) fn leader_age(&self) -> Option<Millis> {
        let heard = self.0.leader_heard.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.0.clock.now().since(Millis(heard)))
    }

    /// The leader and its address, when its quorum is confirmed as far as this node can tell.
    pub fn hint(&self) -> Option<LeaderHint> {
        self.status().hint()
    }
}

/// Returns the members in the order of their ids.
fn member_statuses(metrics: &RaftMetrics<TypeConfig>) -> Vec<MemberStatus> {
    let (members, last) = (&metrics.membership_config, metrics.last_log_index);
    let statuses = members.membership().nodes().map(|(node, address)| {
        let own = metrics.state.is_leader() && *node == metrics.id;
        let progress = metrics.replication.as_ref().and_then(|all| all.get(node));
        let matched = progress.copied().flatten().map(|id| id.index);
        let matched = if own { last } else { matched };
        let answered = metrics.heartbeat.as_ref().and_then(|all| *all.get(node)?);
        let age = answered.map(|at| at.elapsed().into());
        MemberStatus {
            node: NodeId(*node),
            address: address.0.clone(),
            voter: is_voter(members, *node),
            matched: matched.map(LogIndex),
            lag: matched.and_then(|matched| Some(last?.saturating_sub(matched))),
            contact_age: if own { Some(Millis(0)) } else { age },
        }
    });
    statuses.collect()
}

/// Returns the time since the leader sent the last request that a quorum acknowledged, or `None` on other nodes.
/// Returns zero for a single voter, whose metric is only updated by writes.
fn silence(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    if !metrics.state.is_leader() {
        return None;
    }
    let mut voters = metrics.membership_config.membership().voter_ids();
    if voters.all(|voter| voter == metrics.id) {
        return Some(Duration::ZERO);
    }
    let answered = metrics.last_quorum_acked.as_ref();
    answered.map(|at| at.elapsed())
}
