//! Decides when a cluster begins to train networks of version 2, which nodes of riftmesh 0.1.0 cannot read.
//!
//! The decision is a setting, so that it outlasts the sessions that it was based on. The state grants no jobs to an
//! old worker that joins later.

use riftmesh_learning::net::checkpoint::NetVersion;
use riftmesh_node::settings::SettingSpec;
use riftmesh_statemachine::roster::SessionRecord;
use riftmesh_statemachine::roster::abilities::{NETWORK_VERSION_KEY, RECIPES_LABEL};
use riftmesh_statemachine::setting::{Expected, SettingRecord, SettingWrite};
use riftmesh_statemachine::{Body, State};

use super::keys::START;

pub const KEY: &str = NETWORK_VERSION_KEY;

pub(super) fn spec() -> SettingSpec {
    SettingSpec::new(
        KEY,
        "1 or 2",
        "The version of new networks; 1 while it is unset. The leader sets 2 at level 9, once no worker runs 0.1.0. \
         Going back converts no network, so such workers then fail.",
        |_, text| text.parse::<NetVersion>().map(drop),
    )
}

/// Returns the version that `record` holds. `status` reports an invalid value.
pub fn stored(record: Option<&SettingRecord>) -> NetVersion {
    let version = record.and_then(|record| record.value.parse().ok());
    version.unwrap_or(NetVersion::One)
}

/// True if the cluster has networks or recipes that none of its workers can read.
pub fn excludes_all_workers(state: &State) -> bool {
    let none = |can: fn(&SessionRecord) -> bool| !state.sessions().any(can);
    (stored(state.setting(KEY)) == NetVersion::Two && none(|it| it.abilities().reads_networks_2))
        || (state.has_level_10() && none(|it| it.labels.iter().any(|label| label == RECIPES_LABEL)))
}

/// Returns the command that moves a learning cluster to version 2, once that leaves no node behind.
pub fn raise(state: &State) -> Option<Body> {
    let is_open = state.setting(START).is_some() && state.setting(KEY).is_none();
    let is_possible = || {
        let mut sessions = state.sessions();
        // Without any session, the workers that come may all be old.
        state.has_level_9()
            && state.sessions().next().is_some()
            && sessions.all(|session| session.abilities().reads_networks_2)
    };
    (is_open && is_possible()).then(|| {
        Body::WriteSetting(SettingWrite {
            key: KEY.to_owned(),
            value: Some(NetVersion::Two.to_string()),
            expected: Expected::Absent,
            author: "scheduler".to_owned(),
            guard: None,
        })
    })
}

#[cfg(test)]
mod tests {
    use riftmesh_base::NodeId;
    use riftmesh_statemachine::terms::Offer;

    use super::*;
    use crate::planner::virtual_cluster::VirtualCluster;

    const OLD_WORKER: NodeId = NodeId(2);

    /// Returns the number of jobs that the old worker begins in the next two minutes.
    fn old_workers_jobs(cluster: &mut VirtualCluster) -> usize {
        let before = cluster.runs.len();
        cluster.run(120);
        let runs = cluster.runs[before..].iter();
        runs.filter(|run| run.node == OLD_WORKER).count()
    }

    #[test]
    fn the_version_waits_for_level_9_and_for_every_worker() {
        let below = VirtualCluster::at_level("hex8_2p", 8).cpu(1, 1.0);
        assert_eq!(raise(&below.state), None);
        assert_eq!(raise(&VirtualCluster::new("hex8_2p").state), None);
        let cluster = VirtualCluster::at_level("hex8_2p", 9).cpu(1, 1.0);
        let mut cluster = cluster.offering(Offer::plain(1, false), 1.0);
        assert!(old_workers_jobs(&mut cluster) > 0);
        assert_eq!(raise(&cluster.state), None);
        cluster.lose(OLD_WORKER);
        cluster.apply(raise(&cluster.state).unwrap());
        assert_eq!(stored(cluster.state.setting(KEY)), NetVersion::Two);
        cluster.set("network-version", "1");
        assert_eq!(raise(&cluster.state), None, "the operator's value stays");
    }

    /// Returns a cluster at version 2, which an old worker has joined since.
    fn with_late_old_worker() -> VirtualCluster {
        let mut cluster = VirtualCluster::at_level("hex8_2p", 9).cpu(1, 1.0);
        cluster.apply(raise(&cluster.state).unwrap());
        cluster.offering(Offer::plain(1, false), 1.0)
    }

    #[test]
    fn the_loop_goes_on_without_an_old_worker_that_joins_later() {
        let mut cluster = with_late_old_worker();
        assert_eq!(old_workers_jobs(&mut cluster), 0);
        assert!(cluster.state.latest(&"hex8_2p".parse().unwrap()).is_some());
        assert!(!excludes_all_workers(&cluster.state));
    }

    #[test]
    fn a_worker_that_knows_no_recipes_gets_no_jobs_at_level_10() {
        let mut offer = Offer::plain(1, false);
        offer.abilities.reads_networks_2 = true;
        let mut cluster = VirtualCluster::new("hex8_2p")
            .cpu(1, 1.0)
            .offering(offer, 1.0);
        assert_eq!(old_workers_jobs(&mut cluster), 0);
        assert!(!cluster.runs.is_empty() && !excludes_all_workers(&cluster.state));
        cluster.lose(NodeId(1));
        assert!(excludes_all_workers(&cluster.state));
    }

    #[test]
    fn going_back_before_the_first_network_frees_the_queued_jobs() {
        let mut cluster = with_late_old_worker();
        cluster.run(1);
        cluster.lose(NodeId(1));
        assert!(excludes_all_workers(&cluster.state));
        cluster.set("network-version", "1");
        assert!(!excludes_all_workers(&cluster.state));
        assert!(old_workers_jobs(&mut cluster) > 0);
    }
}
