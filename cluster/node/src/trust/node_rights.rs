//! Keeps tenants' files from the workers whose tokens do not allow them, and tells a worker what its token lacks.

use std::time::Duration;

use anyhow::bail;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::trust::rights::NodeRights;
use tokio::time::sleep;

use super::rotation::{CHECK_INTERVAL, POLL_INTERVAL};
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::{BlobRight, Request, Response};

const READ_TIMEOUT: Duration = Duration::from_secs(1);

fn right_in(state: &State, node: NodeId, blob: BlobHash) -> BlobRight {
    let rights = state.node_rights(node);
    // A node that the state does not know may have spent its token a moment ago, and an empty state knows none.
    let is_unbound = if state.has_level_10() {
        rights.is_none() && state.node(node).is_some()
    } else {
        state.cluster().is_some()
    };
    if is_unbound {
        return BlobRight::Open;
    }
    match state.file_table().get(blob) {
        Some(record) if !record.is_private() => BlobRight::Open,
        _ if rights.is_some_and(|rights| rights.store) => BlobRight::Entrusted,
        None => BlobRight::Unnamed,
        Some(_) if state.is_granted_file(node, blob) => BlobRight::Entrusted,
        Some(_) => BlobRight::Refused,
    }
}

/// Decides on a voter whether `node` may have a blob. It catches up before it says no, because the grant may be new.
pub async fn blob_right(raft: &RaftNode, node: NodeId, blob: BlobHash) -> BlobRight {
    let read = || raft.read(|_, state| right_in(state, node, blob));
    match read() {
        BlobRight::Unnamed | BlobRight::Refused
            if raft.linearizable(READ_TIMEOUT).await.is_ok() =>
        {
            read()
        }
        right => right,
    }
}

pub struct RightsSource {
    pub client: NodeClient,
    /// `None` on a worker, which asks the voters.
    pub raft: Option<RaftNode>,
}

impl RightsSource {
    /// Returns `None` below level 10, where nodes have no rights and a voter may not know the request.
    async fn ask(&self, request: Request) -> anyhow::Result<Option<Response>> {
        match self.client.level(10, deadlines::COMMAND).await? {
            10.. => Ok(Some(self.client.ask_patiently(request).await?)),
            9 => Ok(None),
            _ => bail!("the voter that answered has no state yet"),
        }
    }

    pub async fn blob_right(&self, node: NodeId, blob: BlobHash) -> anyhow::Result<BlobRight> {
        if let Some(raft) = &self.raft {
            return Ok(blob_right(raft, node, blob).await);
        }
        match self.ask(Request::BlobRight { node, blob }).await? {
            None => Ok(BlobRight::Open),
            Some(Response::BlobRight(right)) => Ok(right),
            Some(other) => bail!("unexpected answer {other:?}"),
        }
    }

    /// Says in the log of the worker `node` which of its `offers` it is not allowed, whenever that changes.
    pub async fn report_withheld(self, node: NodeId, offers: NodeRights) {
        let mut reported = None;
        loop {
            let allowed = match self.ask(Request::Rights).await {
                Ok(Some(Response::Rights(Some(allowed)))) => allowed,
                Ok(_) => offers.clone(),
                Err(error) => {
                    tracing::debug!("cannot fetch this node's rights: {error:#}");
                    sleep(CHECK_INTERVAL).await;
                    continue;
                }
            };
            let lacking = offers.beyond(&allowed);
            match &lacking {
                _ if lacking == reported => {}
                Some(lacking) => tracing::warn!(
                    "this node's token does not let it {lacking}; on a voter, `riftmesh node allow {node} {}` does",
                    allowed.and(lacking).options()
                ),
                None => tracing::info!("this node may do all that it offers"),
            }
            reported = lacking;
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::Body;
    use riftmesh_statemachine::task::{NewUpload, TaskVerb, Uploader};
    use riftmesh_statemachine::trust::TrustVerb;

    use super::*;
    use crate::monitoring::health::world::HealthWorld;

    const UPLOAD: BlobHash = BlobHash([0x77; 32]);
    const RENTAL: NodeId = NodeId(11);

    fn world(level: u32) -> HealthWorld {
        let mut world = HealthWorld::at_level(level, 1);
        world.apply(Body::Task(TaskVerb::Upload {
            by: Uploader::Tenant("lab".to_owned()),
            files: vec![NewUpload {
                hash: UPLOAD,
                bytes: 1,
                sha256: None,
                parts: Vec::new(),
            }],
            holder: NodeId(1),
            quota: 1,
        }));
        world
    }

    #[test]
    fn a_tenants_file_goes_to_no_rental_and_to_no_stranger() {
        let mut world = world(10);
        let right = |node, blob| right_in(&world.state, node, blob);
        let table = world.state.file_table();
        let (game, _) = table.iter().find(|(file, _)| *file != UPLOAD).unwrap();
        assert_eq!(right(RENTAL, game), BlobRight::Open);
        assert_eq!(right(RENTAL, BlobHash([0x78; 32])), BlobRight::Unnamed);
        assert_eq!(right(RENTAL, UPLOAD), BlobRight::Refused);
        assert_eq!(right(NodeId(500), UPLOAD), BlobRight::Refused);
        assert_eq!(right(NodeId(2), UPLOAD), BlobRight::Open);
        let rights = NodeRights {
            store: true,
            ..NodeRights::default()
        };
        world.apply(Body::Trust(TrustVerb::Allow {
            node: RENTAL,
            rights,
        }));
        assert_eq!(right_in(&world.state, RENTAL, UPLOAD), BlobRight::Entrusted);
    }

    #[test]
    fn workers_go_on_during_a_rollout_but_an_empty_state_allows_nothing() {
        assert_eq!(right_in(&world(9).state, RENTAL, UPLOAD), BlobRight::Open);
        assert_eq!(right_in(&State::new(), RENTAL, UPLOAD), BlobRight::Unnamed);
    }
}
