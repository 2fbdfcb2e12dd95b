//! Decides when a cluster begins to train networks of version 2, which nodes of riftmesh 0.1.0 cannot read.
//!
//! The decision is a setting, so that it outlasts the sessions that it was based on. An old worker that joins later
//! gets none of the loop's jobs.

use riftmesh_learning::net::checkpoint::NetVersion;
use riftmesh_node::settings::SettingSpec;
use riftmesh_statemachine::setting::{Expected, SettingRecord, SettingWrite};
use riftmesh_statemachine::{Body, State};

use super::keys::START;

/// The setting that holds the version.
pub const KEY: &str = "learning.network-version";

/// Describes the setting.
pub(super) fn spec() -> SettingSpec {
    SettingSpec::new(
        KEY,
        "1 or 2",
        "The version of new networks; 1 while it is unset. The leader sets 2 at level 9, once no worker runs 0.1.0.",
        |_, text| text.parse::<NetVersion>().map(drop),
    )
}

/// Returns the version that `record` holds. `status` reports an invalid value.
pub fn stored(record: Option<&SettingRecord>) -> NetVersion {
    let version = record.and_then(|record| record.value.parse().ok());
    version.unwrap_or(NetVersion::One)
}

/// Returns the command that moves a learning cluster to version 2, once that leaves no node behind.
pub fn raise(state: &State) -> Option<Body> {
    let is_open = state.setting(START).is_some() && state.setting(KEY).is_none();
    let is_possible = || {
        let mut sessions = state.sessions();
        state.has_level_9() && sessions.all(|session| session.abilities().reads_networks_2)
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
        let cluster = VirtualCluster::new("hex8_2p").cpu(1, 1.0);
        let mut cluster = cluster.offering(Offer::plain(1, false), 1.0);
        assert!(old_workers_jobs(&mut cluster) > 0);
        assert_eq!(raise(&cluster.state), None);
        cluster.lose(OLD_WORKER);
        cluster.apply(raise(&cluster.state).unwrap());
        assert_eq!(stored(cluster.state.setting(KEY)), NetVersion::Two);
        cluster.set("network-version", "1");
        assert_eq!(raise(&cluster.state), None, "the operator's value stays");
    }

    #[test]
    fn an_old_worker_gets_jobs_only_with_version_1() {
        let mut cluster = VirtualCluster::new("hex8_2p").cpu(1, 1.0);
        cluster.apply(raise(&cluster.state).unwrap());
        let mut cluster = cluster.offering(Offer::plain(1, false), 1.0);
        assert_eq!(old_workers_jobs(&mut cluster), 0);
        assert!(cluster.state.latest(&"hex8_2p".parse().unwrap()).is_some());
        cluster.lose(NodeId(1));
        cluster.set("network-version", "1");
        assert!(old_workers_jobs(&mut cluster) > 0);
    }
}
