//! Keeps the QUIC endpoint's revocation list current. Voters read it from the state, and workers poll the voters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::NodeId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::bounds::REVOCATIONS_MAX;
use riftmesh_transport::QuicLink;
use tokio::time::sleep;

use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{Request, Response};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(15);

pub async fn watch_revocations(raft: RaftNode, link: Arc<QuicLink>) {
    loop {
        link.revoke(raft.read(|_, state| state.revocations().map(|known| known.node).collect()));
        sleep(CHECK_INTERVAL).await;
    }
}

/// Polls the voters for revocations. The last list stays in force while no voter responds.
pub async fn poll_revocations(client: NodeClient, link: Arc<QuicLink>) {
    let mut known = BTreeSet::new();
    loop {
        match client.ask_any(Request::Revoked, deadlines::COMMAND).await {
            Ok(Response::Revoked { nodes }) if nodes.len() <= REVOCATIONS_MAX => {
                merge_revocations(&mut known, nodes);
                link.revoke(known.clone());
            }
            Ok(other) => tracing::warn!(?other, "unexpected list of revoked nodes"),
            Err(error) => tracing::debug!(%error, "cannot fetch the revocation list"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Merges an answer into `known`, because revocations are permanent and the voter may be stale. If the union exceeds
/// the state's own limit, keeps only the new answer.
fn merge_revocations(known: &mut BTreeSet<NodeId>, nodes: Vec<NodeId>) {
    known.extend(&nodes);
    if known.len() > REVOCATIONS_MAX {
        *known = nodes.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocations_are_permanent() {
        let mut known = BTreeSet::new();
        merge_revocations(&mut known, vec![NodeId(5), NodeId(6)]);
        merge_revocations(&mut known, vec![NodeId(5)]);
        merge_revocations(&mut known, vec![]);
        assert_eq!(known, BTreeSet::from([NodeId(5), NodeId(6)]));
        let others: Vec<_> = (10..).map(NodeId).take(REVOCATIONS_MAX).collect();
        merge_revocations(&mut known, others.clone());
        assert_eq!(known, BTreeSet::from_iter(others));
    }
}
