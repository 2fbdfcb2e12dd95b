//! Decides the next membership change that keeps the voters healthy, as a pure function of what the leader and the mesh
//! know.
//!
//! It returns one order at a time for the membership actor to execute, and is then evaluated again. A voter counts as
//! lost only if the mesh reports it gone *and* it has not responded to the leader for a while. It is replaced in one
//! joint change, whose quorum needs neither the lost voter nor the new one.

use riftmesh_base::{Millis, NodeId};
use tokio::time::Instant;

use crate::membership_rules::{ConditionTimers, caught_up, is_responsive};
use riftmesh_base::consensus::MemberOrder;
use riftmesh_base::consensus::{MemberStatus, RaftStatus};

/// The number of voters that must remain when a lost voter is removed for lack of a replacement.
const VOTERS_MIN: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutopilotPolicy {
    /// The target number of voters, which should be odd. `None` keeps the current number.
    pub voters: Option<u16>,
    /// A voter that is gone for this long is replaced, if there is a node to take its place.
    pub replace_after: Millis,
    /// A voter that is gone for this long is removed without a replacement, if enough are left.
    pub remove_after: Millis,
}

/// A node started with the voter role. It need not be a Raft member yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterFact {
    pub node: NodeId,
    /// `host:port` of its QUIC endpoint.
    pub address: String,
    /// The node's failure zone. All nodes without one count as the same zone.
    pub zone: Option<String>,
    /// The node's liveness according to the mesh.
    pub presence: Presence,
    /// True if the node may become a voter. False while it is being drained.
    pub willing: bool,
}

/// A node's liveness according to the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Here,
    /// The node is suspect: it has not responded recently.
    Suspect,
    /// The node has left, is down or is unknown to the mesh.
    Gone,
}

/// A learner that has been unresponsive for this long ranks last among the standby nodes.
const STUCK_AFTER: Millis = Millis(60_000);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AutopilotStep {
    Idle,
    /// No change is possible yet. The text says what autopilot is waiting for or what an operator must do.
    Wait(String),
    /// Execute this order. The text gives the reason.
    Order(MemberOrder, String),
}

/// Tracks how long each member has been unresponsive, as observed by the current leader.
#[derive(Debug, Default)]
pub struct SilenceTimers(ConditionTimers);

impl SilenceTimers {
    pub fn note(&mut self, status: &RaftStatus, now: Instant) {
        self.0.note(status, now, |member| !is_responsive(member));
    }
}

/// Returns the next step towards a healthy set of voters. `status` is the leader's status.
pub fn next_step(
    policy: &AutopilotPolicy,
    status: &RaftStatus,
    nodes: &[VoterFact],
    silences: &SilenceTimers,
    now: Instant,
) -> AutopilotStep {
    if !status.leads() {
        return AutopilotStep::Idle;
    }
    if status.joint || status.members_index > status.committed {
        return AutopilotStep::Wait("a membership change is in progress".to_owned());
    }
    let group = Group::of(status, nodes, silences, now);
    let lost = group.lost_for(policy.replace_after);
    let goal = group.goal(policy, lost.len());
    let healthy = group.voters.len() - lost.len();
    if let Some(gone) = lost.first() {
        return group.replace_or_remove(policy, gone, healthy, goal);
    }
    if healthy < goal {
        return group.grow(goal - healthy);
    }
    group.forget_learner(policy.replace_after)
}

/// Rounds down to an odd number. Zero stays zero.
fn odd(count: usize) -> usize {
    count.saturating_sub(1 - count % 2)
}

struct Member<'a> {
    status: &'a MemberStatus,
    fact: Option<&'a VoterFact>,
    /// The time for which the member has been unresponsive, if the mesh also reports it gone.
    gone: Option<Millis>,
}

struct Group<'a> {
    voters: Vec<Member<'a>>,
    learners: Vec<Member<'a>>,
    /// Nodes that could become voters, the best first.
    standby: Vec<&'a VoterFact>,
}

impl<'a> Group<'a> {
    fn of(
        status: &'a RaftStatus,
        nodes: &'a [VoterFact],
        silences: &SilenceTimers,
        now: Instant,
    ) -> Self {
        let member = |member: &'a MemberStatus| {
            let fact = nodes.iter().find(|fact| fact.node == member.node);
            let is_gone = fact.is_some_and(|fact| fact.presence == Presence::Gone);
            Member {
                status: member,
                fact,
                gone: silences.0.of(member.node, now).filter(|_| is_gone),
            }
        };
        let all = status.members.iter().map(member);
        let (voters, learners): (Vec<_>, Vec<_>) = all.partition(|member| member.status.voter);
        let mut group = Self {
            voters,
            learners,
            standby: Vec::new(),
        };
        let votes = |fact: &&VoterFact| group.voters.iter().any(|v| v.status.node == fact.node);
        let able = |fact: &&VoterFact| fact.presence == Presence::Here && fact.willing;
        let mut standby: Vec<_> = nodes.iter().filter(able).filter(|f| !votes(f)).collect();
        // A learner that the leader cannot reach must not block a reachable node.
        let is_stuck = |fact: &VoterFact| silences.0.of(fact.node, now) >= Some(STUCK_AFTER);
        standby.sort_by_key(|fact| {
            let (zone, learns) = (group.voters_in(&fact.zone), group.learner(fact).is_some());
            (is_stuck(fact), zone, !learns, fact.node)
        });
        group.standby = standby;
        group
    }

    /// Returns the number of voters in `zone` that are not gone.
    fn voters_in(&self, zone: &Option<String>) -> usize {
        let facts = self.voters.iter().filter(|voter| voter.gone.is_none());
        let zones = facts.map(|voter| voter.fact.and_then(|fact| fact.zone.clone()));
        zones.filter(|known| known == zone).count()
    }

    fn learner(&self, fact: &VoterFact) -> Option<&MemberStatus> {
        let mut learners = self.learners.iter().map(|learner| learner.status);
        learners.find(|learner| learner.node == fact.node)
    }

    /// Returns the voters that have been gone for at least `long`, longest first.
    fn lost_for(&self, long: Millis) -> Vec<&Member<'a>> {
        let is_lost = |voter: &&Member| voter.gone.is_some_and(|gone| gone >= long);
        let mut lost: Vec<_> = self.voters.iter().filter(is_lost).collect();
        lost.sort_by_key(|voter| (std::cmp::Reverse(voter.gone), voter.status.node));
        lost
    }

    /// Returns the target number of voters. It only grows to an odd number that is reachable now, because an even
    /// number needs a larger quorum without tolerating more failures.
    fn goal(&self, policy: &AutopilotPolicy, lost: usize) -> usize {
        let present = odd(self.voters.len());
        let wanted = policy.voters.map(usize::from).map_or(present, odd);
        let reachable = odd(self.voters.len() - lost + self.standby.len());
        present.min(wanted).max(wanted.min(reachable))
    }

    fn replace_or_remove(
        &self,
        policy: &AutopilotPolicy,
        lost: &Member<'a>,
        healthy: usize,
        goal: usize,
    ) -> AutopilotStep {
        let (node, gone) = (lost.status.node, lost.gone.unwrap_or_default());
        let rest = self.voters.len() - 1;
        let quorum = rest / 2 + 1;
        if rest >= goal && healthy >= quorum {
            let reason = format!("{node} has been gone for {gone}, and {rest} voters are enough");
            return AutopilotStep::Order(MemberOrder::Remove { node }, reason);
        }
        if let Some(fact) = self.standby.first() {
            let by = fact.node;
            let reason = format!("{node} has been gone for {gone}; {by} takes its place");
            return self.prepare(fact, MemberOrder::Replace { gone: node, by }, reason);
        }
        if gone >= policy.remove_after && rest >= VOTERS_MIN && healthy >= quorum {
            let reason = format!("{node} has been gone for {gone}, and no node can replace it");
            return AutopilotStep::Order(MemberOrder::Remove { node }, reason);
        }
        AutopilotStep::Wait(format!(
            "voter {node} has been gone for {gone} and no node stands by to take its place: start one with --role voter"
        ))
    }

    /// Adds `missing` voters. All of them catch up as learners first, so that the voter count is even only briefly.
    fn grow(&self, missing: usize) -> AutopilotStep {
        let mut chosen = self.standby.iter().take(missing);
        let behind = chosen.find(|fact| !self.learner(fact).is_some_and(caught_up));
        let Some(fact) = behind.or(self.standby.first()) else {
            return AutopilotStep::Idle;
        };
        let (node, address) = (fact.node, fact.address.clone());
        let reason = format!("{missing} more voters are wanted; {node} becomes one");
        self.prepare(fact, MemberOrder::AddVoter { node, address }, reason)
    }

    /// Returns `order` if the node is a learner that has caught up. Otherwise adds it as a learner or waits.
    fn prepare(&self, fact: &VoterFact, order: MemberOrder, reason: String) -> AutopilotStep {
        let (node, address) = (fact.node, fact.address.clone());
        match self.learner(fact) {
            None => AutopilotStep::Order(MemberOrder::AddLearner { node, address }, reason),
            Some(learner) if caught_up(learner) => AutopilotStep::Order(order, reason),
            Some(_) => AutopilotStep::Wait(format!("{reason} once it has caught up")),
        }
    }

    /// Removes a standby learner that has been gone for `long`, because it needlessly delays log purging.
    fn forget_learner(&self, long: Millis) -> AutopilotStep {
        let lost = |learner: &&Member| learner.gone.is_some_and(|gone| gone >= long);
        match self.learners.iter().find(lost) {
            None => AutopilotStep::Idle,
            Some(learner) => {
                let (node, gone) = (learner.status.node, learner.gone.unwrap_or_default());
                let reason = format!("learner {node} has been gone for {gone}");
                AutopilotStep::Order(MemberOrder::Remove { node }, reason)
            }
        }
    }
}
