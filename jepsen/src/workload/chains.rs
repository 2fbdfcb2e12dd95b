//! Submits pairs of dependent jobs. Some parents are preemptible, and some orders are repeated, possibly long after
//! their job has finished.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::Process;
use super::jobs::{JobOrder, selfplay, short_match};
use super::queue::KEY_PREFIX;
use crate::phase::RunPhase;

/// The games of a self-play parent, enough that faults sometimes interrupt it.
const PARENT_GAMES: u32 = 8;
/// The number of recent orders that may be repeated. The cluster caches replies only for a limited time.
const REMEMBERED: usize = 3;
/// The number of level raises needed to enable preemption.
const LEVELS: usize = 2;

impl Process<'_> {
    pub fn chain_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let configuration = self.clients.configuration.clone();
        let mut given = Vec::new();
        for count in 0_u64.. {
            // Preemptible jobs are refused until the cluster's level supports them. An upgrade raises the level
            // only after its last node.
            if !self.clients.cluster.has_other_build() {
                for _ in 0..LEVELS {
                    self.send_order(&json!("raise-level"));
                }
            }
            if let Some(earlier) = given.choose(&mut self.rng) {
                self.resubmit(earlier)?;
            }
            let key = format!("{KEY_PREFIX}-chain-{}-{count}", self.number);
            let is_preemptible = self.rng.random_bool(0.5);
            let (kind, payload) = if self.rng.random_bool(0.5) {
                ("selfplay", selfplay(PARENT_GAMES))
            } else {
                ("evaluate", short_match())
            };
            let parent = JobOrder {
                key: &key,
                kind,
                configuration: &configuration,
                payload,
                priority: self.rng.random_range(100..200),
                after: &[],
                not_before: 0,
            };
            if let Some(above) = self.submit_job("parent", &parent, is_preemptible)? {
                let child = JobOrder {
                    key: &format!("{key}-child"),
                    kind: "evaluate",
                    payload: short_match(),
                    priority: 255,
                    after: &[above.job],
                    ..parent
                };
                self.submit_job("chain", &child, false)?;
                given.push(above);
            }
            if given.len() > REMEMBERED {
                given.remove(0);
            }
            if !self.rest(phase, 1_500..5_000) {
                break;
            }
        }
        Ok(())
    }
}
