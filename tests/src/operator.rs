//! A simulated operator, which raises the cluster's level and temporarily drains workers.

use rand::RngExt as _;
use rand::rngs::StdRng;
use riftmesh_base::{LogIndex, Millis, NodeId};
use riftmesh_statemachine::level::{BASE_LEVEL, LEVEL};
use riftmesh_statemachine::{Body, Reply};

use crate::jobs;
use crate::oracle::Oracle;

/// A placeholder voter. Raising the level needs a voter in the roster, and the simulated voters are not in it.
const VOTER: NodeId = NodeId(9_000);

/// The operator's state. It never abandons a command, so it knows the outcome of each.
#[derive(Debug, Clone)]
pub struct Operator {
    workers: Vec<NodeId>,
    admitted: bool,
    level: u32,
    drained: Option<NodeId>,
    winding_down: bool,
}

impl Operator {
    pub fn of(workers: Vec<NodeId>) -> Self {
        Self {
            workers,
            admitted: false,
            level: 1,
            drained: None,
            winding_down: false,
        }
    }

    /// Returns true until the log has counted up to the first release's level, which a real leader does without pauses.
    pub fn is_founding(&self) -> bool {
        self.level < BASE_LEVEL
    }

    /// From now on, the operator only undoes its current drain.
    pub fn wind_down(&mut self) {
        self.winding_down = true;
    }

    pub fn next_command(&self, rng: &mut StdRng, oracle: &mut Oracle) -> Option<Body> {
        if let Some(node) = self.drained {
            oracle.undraining(node);
            return Some(Body::UndrainNode { node });
        }
        if self.winding_down {
            return None;
        }
        if !self.admitted {
            return Some(jobs::voter(VOTER));
        }
        // It stays at each released level for a while, so that jobs of that level live through the upgrades.
        if self.is_founding() || (self.level < LEVEL && rng.random_bool(0.6)) {
            return Some(Body::UpgradeTo {
                level: self.level + 1,
                advertised: vec![VOTER],
            });
        }
        let node = self.workers[rng.random_range(0..self.workers.len())];
        let grace = Millis(rng.random_range(0..10_000));
        Some(Body::DrainNode {
            node,
            grace: Some(grace),
        })
    }

    /// Handles the reply to `asked`, which was applied at `index`.
    pub fn take(&mut self, asked: &Body, index: LogIndex, reply: &Reply, oracle: &mut Oracle) {
        match (asked, reply) {
            (Body::AdmitNode(_), Reply::Done) => self.admitted = true,
            (Body::UpgradeTo { level, .. }, Reply::Done) => self.level = *level,
            (Body::DrainNode { node, .. }, Reply::Done) => {
                oracle.drained(*node, index);
                self.drained = Some(*node);
            }
            // A refusal is fine too, because a node that is not in the roster needs no undraining.
            (Body::UndrainNode { .. }, _) => self.drained = None,
            _ => {}
        }
    }
}
