//! The state kept between health checks. It does no I/O, so tests can run it through days in seconds.

use std::collections::BTreeMap;

use riftmesh_api::problem::ProblemEntry;
use riftmesh_base::{NodeId, Role};

use super::evidence::NodeEvidence;
use super::facts::{HealthFacts, NodeFacts};
use super::fleet::SlotHistory;
use super::rules;
use super::tracker::ProblemTracker;
use super::trends::Trends;
use super::vitals::VitalsReading;

/// The histories and the results of slower measurements that the rules read besides the facts.
#[derive(Debug, Default)]
pub struct HealthMemory {
    pub trends: Trends,
    pub slots: SlotHistory,
    pub evidence: NodeEvidence,
    /// The latest answer of each member that is not gone.
    pub vitals: BTreeMap<NodeId, VitalsReading>,
    /// The reason why this voter cannot use the webhook.
    pub webhook_error: Option<String>,
    tracker: ProblemTracker,
}

impl HealthMemory {
    pub fn check(&mut self, facts: &HealthFacts) -> Vec<ProblemEntry> {
        self.trends.update(facts);
        self.slots.update(facts);
        let findings = rules::apply(facts, self);
        self.tracker.update(&findings, facts);
        self.tracker.problems(findings, facts)
    }

    /// Returns the problems of a moment between two checks.
    pub fn problems(&self, facts: &HealthFacts) -> Vec<ProblemEntry> {
        self.tracker.problems(rules::apply(facts, self), facts)
    }

    /// True for a worker that has been absent for `health.forget-after`.
    pub fn is_forgotten(&self, facts: &HealthFacts, node: &NodeFacts) -> bool {
        let absence = self.trends.absence(node.id, facts.observed.uptime);
        node.role == Role::Worker && !node.is_present() && absence >= facts.settings.forget_after
    }
}
