//! Short histories, for the problems that no single moment shows.

use std::collections::{BTreeMap, VecDeque};

use riftmesh_base::{Millis, NodeId};

use super::facts::HealthFacts;
use crate::gossip::MeshState;

/// Returns of nodes and changes of leader are counted over this time.
pub const RECENT: Millis = Millis::from_secs(600);
/// The queue is sampled this many times per `health.stalled-after`.
const QUEUE_STEPS: usize = 6;
/// The queue must rise in this many steps, so that one large submission is no problem.
const QUEUE_RISES_MIN: usize = 4;

/// The uptimes at which something happened within [`RECENT`].
#[derive(Debug, Default)]
struct RecentEvents(Vec<Millis>);

impl RecentEvents {
    fn update(&mut self, happened: bool, now: Millis) {
        self.0.retain(|at| now.since(*at) < RECENT);
        self.0.extend(happened.then_some(now));
    }
}

#[derive(Debug, Default)]
struct Presence {
    state: Option<MeshState>,
    /// The uptime at which the node was last up, or else first seen in the roster.
    last_up: Millis,
    returns: RecentEvents,
}

#[derive(Debug, Default)]
pub struct Trends {
    nodes: BTreeMap<NodeId, Presence>,
    /// The last term that had a leader.
    term: Option<u64>,
    elections: RecentEvents,
    /// Uptimes and numbers of ready jobs, oldest first.
    queue: VecDeque<(Millis, u64)>,
}

impl Trends {
    pub fn update(&mut self, facts: &HealthFacts) {
        let (observed, now) = (&facts.observed, facts.observed.uptime);
        let mut before = std::mem::take(&mut self.nodes);
        for node in &facts.nodes {
            let mut known = before.remove(&node.id).unwrap_or(Presence {
                last_up: now,
                ..Presence::default()
            });
            let is_up = node.gossip.state == Some(MeshState::Up);
            let was_lost = matches!(known.state, Some(MeshState::Suspect | MeshState::Down));
            known.returns.update(is_up && was_lost, now);
            known.state = node.gossip.state;
            if is_up {
                known.last_up = now;
            }
            self.nodes.insert(node.id, known);
        }
        let is_new_term = self.term.is_some() && observed.term > self.term;
        self.term = self.term.max(observed.term);
        self.elections.update(is_new_term, now);
        let step = Millis(facts.settings.stalled_after.0 / QUEUE_STEPS as u64);
        if self
            .queue
            .back()
            .is_none_or(|(at, _)| now.since(*at) >= step)
        {
            self.queue.push_back((now, facts.all_ready));
        }
        if self.queue.len() > QUEUE_STEPS + 1 {
            self.queue.pop_front();
        }
    }

    pub fn absence(&self, node: NodeId, uptime: Millis) -> Millis {
        self.nodes
            .get(&node)
            .map_or(Millis(0), |known| uptime.since(known.last_up))
    }

    /// Counts the node's recent returns from being suspected or down.
    pub fn returns(&self, node: NodeId) -> usize {
        self.nodes
            .get(&node)
            .map_or(0, |known| known.returns.0.len())
    }

    pub fn elections(&self) -> usize {
        self.elections.0.len()
    }

    /// Returns the first and last number of ready jobs, if it rose in most steps and fell in none.
    pub fn queue_growth(&self) -> Option<(u64, u64)> {
        let ready: Vec<_> = self.queue.iter().map(|(_, ready)| *ready).collect();
        let rises = ready.windows(2).filter(|pair| pair[0] < pair[1]).count();
        let last = *ready.get(QUEUE_STEPS)?;
        (ready.is_sorted() && rises >= QUEUE_RISES_MIN).then_some((ready[0], last))
    }
}
