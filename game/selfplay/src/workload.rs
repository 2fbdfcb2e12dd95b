//! Hands the learning loop to a node.

use std::sync::Arc;

use riftmesh_base::ConfigurationName;
use riftmesh_httpd::route::Route;
use riftmesh_learning::games::segment::{MERGED_MAGIC, SEGMENT_MAGIC};
use riftmesh_node::cluster::scheduler::Planner;
use riftmesh_node::monitoring::workload_view::{VoterServices, WorkloadView};
use riftmesh_node::runtime::settings::{SettingRegistry, SettingSpec};
use riftmesh_node::worker::handler::JobHandler;
use riftmesh_node::workload::{NodeServices, Workload};
use riftmesh_rules::Configuration;
use serde_json::{Value, json};

use crate::data::merger::SegmentMerger;
use crate::data::recorder::CurveRecorder;
use crate::planner::driver::LoopPlanner;
use crate::planner::keys;
use crate::planner::start::StartOptions;
use crate::queries::LearningView;
use crate::runner::handler::LearningJobs;

/// RingRift's learning loop.
#[derive(Debug, Clone, Default)]
pub struct Selfplay {
    /// The cluster's first learning settings, used if this node is its first leader.
    pub start: StartOptions,
}

/// Returns the settings of a cluster that learns, with the defaults of the usual start options.
pub fn settings() -> SettingRegistry {
    SettingRegistry::new(Selfplay::default().settings())
}

impl Workload for Selfplay {
    fn configurations(&self) -> Vec<ConfigurationName> {
        Configuration::ALL.map(ConfigurationName::from).into()
    }

    fn jobs(&self) -> Arc<dyn JobHandler> {
        Arc::new(LearningJobs)
    }

    /// A training that has begun still fetches games that were merged or retired since.
    fn is_public(&self, start: &[u8]) -> bool {
        start.starts_with(&SEGMENT_MAGIC) || start.starts_with(&MERGED_MAGIC)
    }

    fn settings(&self) -> Vec<SettingSpec> {
        keys::specs(&self.start)
    }

    fn options(&self) -> Vec<(&'static str, Value)> {
        vec![("learning", json!(self.start))]
    }

    fn view(&self, voter: &VoterServices) -> Arc<dyn WorkloadView> {
        Arc::new(LearningView::new(voter.clone()))
    }

    fn planner(&self, voter: &VoterServices) -> Option<Box<dyn Planner>> {
        Some(Box::new(LoopPlanner::new(voter, &self.start)))
    }

    fn start(&self, node: &NodeServices) -> Vec<Route> {
        let merger = SegmentMerger {
            node: node.responder.node,
            blobs: Arc::clone(&node.blobs),
            client: node.clients.make(),
        };
        node.background.spawn(merger.run());
        if let Some(voter) = node.voter.clone() {
            let client = node.clients.make();
            node.background.spawn(CurveRecorder { voter, client }.run());
        }
        super::routes::all(node, &self.start)
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::script::Script;

    use super::*;

    #[test]
    fn every_key_is_declared_once_and_takes_its_default() {
        let registry = settings();
        for spec in registry.specs() {
            let first = registry.get(&spec.key).unwrap();
            assert!(std::ptr::eq(first, spec), "{}", spec.key);
            if let Some(default) = &spec.default {
                assert_eq!(registry.check(&spec.key, default), Ok(()));
            }
        }
    }

    #[test]
    fn every_reserved_key_refuses_nonsense() {
        let registry = settings();
        for key in registry.keys() {
            let error = registry.check(key, "2 hours x").unwrap_err();
            assert!(error.contains(key) && !error.contains("no such"), "{error}");
        }
        for (key, value) in [
            ("autopilot.enabled", "False"),
            ("autopilot.voters", "9000"),
            ("blobs.keep-unnamed", "1ms"),
        ] {
            assert!(settings().check(key, value).is_err(), "{key}");
        }
        for key in [
            "blobs.keep-unnamed",
            "autopilot.remove-after",
            "health.forget-after",
            "window",
        ] {
            assert_eq!(settings().check(key, "7d"), Ok(()));
        }
        assert_eq!(settings().check("health.disk-reserve-mib", "2 GiB"), Ok(()));
    }

    #[test]
    fn an_unknown_key_of_a_reserved_family_is_refused_with_the_nearest() {
        for (typed, meant) in [
            ("autopilot.enable", "autopilot.enabled"),
            ("blobs.keep-unamed", "blobs.keep-unnamed"),
            ("health.drian", "health.drain"),
            ("notify.stalled-after", "health.stalled-after"),
            ("keys.Python", "keys.python"),
            ("learning.shapes", "learning.shape"),
            ("learning.hex8_2p.wieght", "learning.hex8_2p.weight"),
        ] {
            let error = settings().check(typed, "false").unwrap_err();
            assert!(error.ends_with(&format!("nearest is {meant}")), "{error}");
        }
        for (typed, meant) in [
            ("autopilt.voters", Some("autopilot.voters")),
            ("autopilot.voters", None),
            ("tasks.quota", Some("tasks.quota-mib")),
            ("window", None),
        ] {
            assert_eq!(settings().probably_meant(typed), meant);
        }
    }

    #[test]
    fn stored_settings_that_cannot_be_used_are_found() {
        let mut script = Script::new();
        for line in [
            "set blobs.keep-unnamed to soon",
            "set autopilot.enable to false",
            "set autopilot.voters to 3",
            "set window to open",
        ] {
            script.line(line).unwrap();
        }
        let invalid = settings().invalid(script.state());
        let keys = invalid.into_iter().map(|(key, _)| key);
        assert!(keys.eq(["autopilot.enable", "blobs.keep-unnamed"]));
    }
}
