//! Keeps connections between voters open.
//!
//! Only the leader talks to every voter regularly. A candidate may need votes from peers that it has never called or
//! that have restarted, and on a busy machine a handshake takes much of the election timeout. Followers therefore
//! connect in advance.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{MissedTickBehavior, interval};

use crate::node::{Inner, RaftNode};
use crate::types::{is_voter, voters_except};

/// The interval between connection checks, and so the delay before a restarted voter is reconnected.
const EVERY: Duration = Duration::from_secs(1);

/// Maintains the connections until the node is dropped.
pub(crate) async fn keep(inner: Weak<Inner>) {
    let mut turns = interval(EVERY);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        turns.tick().await;
        let Some(node) = inner.upgrade().map(RaftNode) else {
            return;
        };
        let (metrics, network) = (node.metrics(), node.0.network.clone());
        drop(node);
        if !metrics.state.is_leader() && is_voter(&metrics.membership_config, metrics.id) {
            let others = voters_except(&metrics.membership_config, &[metrics.id]);
            let prepared = others
                .iter()
                .map(|(id, at)| network.prepare(*id, at, EVERY));
            join_all(prepared).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use riftmesh_base::time::wall_clock;
    use riftmesh_base::{ClusterId, Millis, NodeId, Role, SystemClock};
    use riftmesh_transport::{ClusterAuthority, Link as _, QuicLink, QuicSettings};

    use super::*;
    use crate::settings::{RaftSettings, RaftStore, RaftTimings};
    use crate::tests::cluster::{Serve, until};

    const HOUR: Millis = Millis::from_secs(3_600);

    struct Voter {
        raft: RaftNode,
        link: Arc<QuicLink>,
    }

    async fn start_voter(authority: &ClusterAuthority, node: NodeId) -> Voter {
        let now = wall_clock();
        let credential = authority.issue(node, Role::Voter, HOUR, now).unwrap();
        let address = (Ipv4Addr::LOCALHOST, 0).into();
        let link = QuicLink::bind(address, &credential, QuicSettings::default()).unwrap();
        let settings = RaftSettings {
            node,
            store: RaftStore::in_memory(),
            timings: RaftTimings::default(),
        };
        let clock = Arc::new(SystemClock::start());
        let raft = RaftNode::open(settings, link.clone(), clock).await.unwrap();
        link.serve(Arc::new(Serve::of(raft.clone())));
        Voter { raft, link }
    }

    #[tokio::test]
    async fn followers_connect_to_each_other_in_advance() {
        let authority = ClusterAuthority::create(ClusterId([1; 16]), wall_clock()).unwrap();
        let mut voters = BTreeMap::new();
        for node in (1..=3).map(NodeId) {
            voters.insert(node, start_voter(&authority, node).await);
        }
        let addresses = voters
            .iter()
            .map(|(node, voter)| (*node, voter.link.local_address().to_string()));
        let addresses: BTreeMap<_, _> = addresses.collect();
        voters[&NodeId(1)].raft.initialize(addresses).await.unwrap();
        for (own, voter) in &voters {
            let others = voters.keys().filter(|other| *other != own);
            for other in others {
                let reached = || voter.link.round_trips().contains_key(other).then_some(());
                until(&format!("{own} reaches {other}"), reached).await;
            }
        }
    }
}
