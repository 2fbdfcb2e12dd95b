//! All that a voter remembers between health checks, for the problems that no single moment shows. It does no I/O, so
//! tests can run it through days in seconds.

use std::collections::{BTreeMap, VecDeque};

use riftmesh_api::problem::{ProblemEntry, ProblemKind};
use riftmesh_base::{Millis, NodeId, Role};
use riftmesh_membership::NodeState;

use super::evidence::NodeEvidence;
use super::facts::{HealthFacts, NodeFacts};
use super::rules::{self, CLUSTER, FIRST_ANSWERS};
use super::tracker::ProblemTracker;
use super::vitals::VitalsReading;

/// Returns of nodes and changes of leader are counted over this time.
pub const RECENT: Millis = Millis::from_secs(600);
/// The queue is sampled this many times per `health.stalled-after`.
const QUEUE_STEPS: usize = 6;
/// The queue must rise in this many steps, so that one large submission is no problem.
const QUEUE_RISES_MIN: usize = 4;

/// The histories and the results of slower measurements that the rules read besides the facts. Times are uptimes.
#[derive(Debug, Default)]
pub struct HealthMemory {
    nodes: BTreeMap<NodeId, NodePast>,
    has_heard_gossip: bool,
    /// The last term that had a leader.
    term: Option<u64>,
    pub elections: Vec<Millis>,
    /// Times and numbers of ready jobs, oldest first.
    queue: VecDeque<(Millis, u64)>,
    tracker: ProblemTracker,
    pub evidence: NodeEvidence,
    /// The latest answer of each member that is not gone.
    pub vitals: BTreeMap<NodeId, VitalsReading>,
    /// The reason why this voter cannot use the webhook.
    pub webhook_error: Option<String>,
}

/// What a voter has seen of a node of the roster. The state forgets a node's slots with its session.
#[derive(Debug, Default)]
pub struct NodePast {
    state: Option<NodeState>,
    /// The time at which the node was last up, or else first seen in the roster.
    last_up: Millis,
    /// Its recent returns from being suspected or down.
    pub returns: Vec<Millis>,
    /// The slots of its last session.
    pub slots: u16,
    /// The slots that it offered at the last check.
    offered: u16,
    /// The slots that vanished with it and are not replaced yet.
    pub missing: u16,
}

impl NodePast {
    fn update(&mut self, node: &NodeFacts, now: Millis) -> u16 {
        let is_up = node.gossip.state == Some(NodeState::Alive);
        let was_lost = matches!(self.state, Some(NodeState::Suspect | NodeState::Down));
        keep_recent(&mut self.returns, is_up && was_lost, now);
        self.state = node.gossip.state;
        if is_up {
            self.last_up = now;
        }
        if let Some(session) = &node.session {
            self.slots = session.record.slots;
        }
        let counted = self.offered.max(self.missing);
        let offers = !node.is_lost() && !node.draining;
        self.offered = if offers { self.slots } else { 0 };
        self.missing = if has_vanished(node) { counted } else { 0 };
        self.offered.saturating_sub(counted)
    }
}

impl HealthMemory {
    pub fn check(&mut self, facts: &HealthFacts) -> Vec<ProblemEntry> {
        let (term, now) = (facts.observed.term, facts.observed.uptime);
        self.update_nodes(facts);
        let is_new_term = self.term.is_some() && term > self.term;
        keep_recent(&mut self.elections, is_new_term, now);
        self.term = self.term.max(term);
        let step = Millis(facts.settings.stalled_after.0 / QUEUE_STEPS as u64);
        let last = self.queue.back();
        if last.is_none_or(|(at, _)| now.since(*at) >= step) {
            self.queue.push_back((now, facts.all_ready));
        }
        if self.queue.len() > QUEUE_STEPS + 1 {
            self.queue.pop_front();
        }
        let findings = rules::apply(facts, self);
        self.tracker.update(&findings, facts);
        self.tracker.problems(findings, facts)
    }

    fn update_nodes(&mut self, facts: &HealthFacts) {
        let now = facts.observed.uptime;
        let (mut before, mut arrived) = (std::mem::take(&mut self.nodes), 0u16);
        for node in &facts.nodes {
            let mut past = before.remove(&node.id).unwrap_or(NodePast {
                last_up: now,
                ..NodePast::default()
            });
            arrived = arrived.saturating_add(past.update(node, now));
            self.nodes.insert(node.id, past);
        }
        for past in self.nodes.values_mut() {
            let replaced = past.missing.min(arrived);
            (past.missing, arrived) = (past.missing - replaced, arrived - replaced);
        }
        if !self.has_heard_gossip && now >= FIRST_ANSWERS {
            self.has_heard_gossip = true;
            self.adopt_notified_loss(facts);
        }
    }

    /// A voter that starts after a loss has not seen it, and would notify the webhook that it is over. It assumes one
    /// slot for each absent worker.
    fn adopt_notified_loss(&mut self, facts: &HealthFacts) {
        let record = facts.settings.notified.get(&ProblemKind::WorkerGone);
        if record.is_some_and(|record| record.subjects.contains_key(CLUSTER)) {
            for node in facts.nodes.iter().filter(|node| has_vanished(node)) {
                let past = self.nodes.entry(node.id).or_default();
                past.missing = past.missing.max(1);
            }
        }
    }

    /// Returns the problems of a moment between two checks.
    pub fn problems(&self, facts: &HealthFacts) -> Vec<ProblemEntry> {
        self.tracker.problems(rules::apply(facts, self), facts)
    }

    /// Returns `None` for a node that has joined since the last check.
    pub fn past(&self, node: &NodeFacts) -> Option<&NodePast> {
        self.nodes.get(&node.id)
    }

    /// True for a worker that has been absent for `health.forget-after`.
    pub fn is_forgotten(&self, facts: &HealthFacts, node: &NodeFacts) -> bool {
        let now = facts.observed.uptime;
        let absence = self.past(node).map_or_default(|it| now.since(it.last_up));
        node.role == Role::Worker && !node.is_present() && absence >= facts.settings.forget_after
    }

    /// Returns the slots of the nodes that are neither lost nor drained.
    pub fn offered_slots(&self) -> u64 {
        self.nodes.values().map(|it| u64::from(it.offered)).sum()
    }

    /// Returns the first and last number of ready jobs, if it rose in most steps and fell in none.
    pub fn queue_growth(&self) -> Option<(u64, u64)> {
        let ready: Vec<_> = self.queue.iter().map(|(_, ready)| *ready).collect();
        let rises = ready.windows(2).filter(|pair| pair[0] < pair[1]).count();
        let last = *ready.get(QUEUE_STEPS)?;
        (ready.is_sorted() && rises >= QUEUE_RISES_MIN).then_some((ready[0], last))
    }
}

fn keep_recent(times: &mut Vec<Millis>, has_happened: bool, now: Millis) {
    times.retain(|at| now.since(*at) < RECENT);
    times.extend(has_happened.then_some(now));
}

/// True for a worker that is gone although it neither left nor was drained.
fn has_vanished(node: &NodeFacts) -> bool {
    let is_intended = node.draining || node.gossip.state == Some(NodeState::Left);
    node.role == Role::Worker && node.is_lost() && !is_intended
}
