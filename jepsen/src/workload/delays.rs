//! Reads cluster time and submits delayed jobs.

use std::time::Duration;

use rand::RngExt as _;

use super::Process;
use super::jobs::{JobOrder, short_match};
use super::queue::KEY_PREFIX;
use crate::cluster::NodePlan;
use crate::observed::ObservedPosition;
use crate::phase::RunPhase;

/// The route that returns the cluster time, linearizably if there is a quorum.
const NEWEST: &str = "/v1/queue";

impl Process<'_> {
    /// Reads the cluster time from each voter in turn until the phase ends. Half of the reads may be stale.
    pub fn look_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        for voter in self.voters().iter().cycle() {
            let path = if self.rng.random_bool(0.5) {
                NEWEST
            } else {
                "/v1/queue?read=stale"
            };
            self.look(voter, path)?;
            if !phase.wait(Duration::from_millis(200)) {
                break;
            }
        }
        Ok(())
    }

    /// Submits jobs delayed by a few seconds of cluster time, until the phase ends.
    pub fn delay_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let configuration = self.clients.configuration.clone();
        for count in 0_u64.. {
            let voter = self.any_voter();
            if let Some(position) = self.look(&voter, NEWEST)? {
                let later = self.rng.random_range(2_000..8_000);
                let job = JobOrder {
                    key: &format!("{KEY_PREFIX}-later-{}-{count}", self.number),
                    kind: "evaluate",
                    configuration: &configuration,
                    payload: short_match(),
                    priority: 255,
                    after: &[],
                    not_before: position.now + later,
                };
                self.submit_job("delay", &job, false)?;
            }
            if !self.rest(phase, 2_000..5_000) {
                break;
            }
        }
        Ok(())
    }

    /// Reads a voter's applied index and cluster time. Returns `None` if the query fails.
    fn look(&mut self, voter: &NodePlan, path: &str) -> anyhow::Result<Option<ObservedPosition>> {
        let seen = self.operation("look", voter.to_edn(), |api| {
            Ok(ObservedPosition::from_json(&api.get(voter, path)?)?.to_edn(&voter.name))
        })?;
        Ok(seen.as_ref().and_then(ObservedPosition::from_edn))
    }
}
