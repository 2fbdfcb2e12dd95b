//! Copies models to every voter, so that a champion is not lost with the worker that trained it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::{BlobHash, NodeId};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::models::ModelState;
use tokio::time::{MissedTickBehavior, interval};

use riftmesh_node::blobs::{BlobAccess, TooLarge};
use riftmesh_node::client::{NodeClient, deadlines};
use riftmesh_node::gossip::SharedMesh;
use riftmesh_node::protocol::Holder;

/// The interval between checks of the registry.
const INTERVAL: Duration = Duration::from_secs(1);
/// One in this many checks also verifies that already copied files still exist.
const THOROUGH_EVERY: u64 = 60;

/// The size limit for copied weights: four times the largest network.
const WEIGHTS_COPIED_MAX: u64 = 128 << 20;

/// A model this voter should have.
struct Wanted {
    weights: BlobHash,
    /// The registered size of the weights.
    bytes: u64,
    manifest: BlobHash,
    /// True if the state lists this node as a holder.
    is_holder: bool,
    holders: Vec<(NodeId, Option<String>)>,
}

/// Copies models for ever.
pub async fn run(raft: RaftNode, mesh: SharedMesh, blobs: Arc<BlobAccess>, client: NodeClient) {
    let mut checks = interval(INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Remember oversized models, so that they are not downloaded again.
    let mut refused = BTreeSet::new();
    for look in 0_u64.. {
        checks.tick().await;
        let is_thorough = look.is_multiple_of(THOROUGH_EVERY);
        let mut all = raft.read(|_, state| wanted(state, raft.node(), is_thorough));
        refused.retain(|model| all.iter().any(|wanted| wanted.weights == *model));
        all.retain(|wanted| !refused.contains(&wanted.weights));
        for wanted in all {
            let is_here = |blob| blobs.local(blob).is_some();
            if wanted.is_holder && is_here(&wanted.weights) && is_here(&wanted.manifest) {
                continue;
            }
            let addresses = mesh.members();
            let holder = |(node, roster): &(NodeId, Option<String>)| {
                let gossip = addresses
                    .iter()
                    .find(|member| member.node == *node)
                    .map(|member| member.address);
                let address = gossip.or_else(|| roster.as_ref()?.parse().ok())?;
                Some(Holder {
                    node: *node,
                    address,
                })
            };
            let holders: Vec<_> = wanted.holders.iter().filter_map(holder).collect();
            if let Err(error) = copy(&wanted, &holders, &blobs, &client, raft.node()).await {
                let model = wanted.weights.short();
                if error.is::<TooLarge>() {
                    tracing::error!(model, "a model is not copied: {error:#}");
                    refused.insert(wanted.weights);
                } else {
                    tracing::warn!(%error, model, "a model could not be copied yet");
                }
            }
        }
    }
}

async fn copy(
    wanted: &Wanted,
    holders: &[Holder],
    blobs: &BlobAccess,
    client: &NodeClient,
    node: NodeId,
) -> anyhow::Result<()> {
    blobs.fetch_manifest(wanted.manifest, holders).await?;
    let bytes_max = wanted.bytes.min(WEIGHTS_COPIED_MAX);
    blobs
        .fetch_within(wanted.weights, bytes_max, holders)
        .await?;
    client
        .propose(
            Body::AddHolder {
                blob: wanted.weights,
                node,
            },
            deadlines::COMMAND,
        )
        .await?;
    Ok(())
}

/// Returns the models to keep: current and former champions, candidates, and the latest model, which training continues
/// from. Skips models that list this node as a holder, unless `is_thorough` is set.
fn wanted(state: &State, node: NodeId, is_thorough: bool) -> Vec<Wanted> {
    if state.node(node).is_none() {
        return Vec::new();
    }
    let mut all = Vec::new();
    for name in state.configurations() {
        let latest: BTreeSet<_> = state.latest(name).into_iter().collect();
        let models = state.models(name).filter(|model| {
            let kept = !matches!(model.state, ModelState::Rejected { .. })
                || latest.contains(&model.record.hash);
            kept && (is_thorough || !model.holders.contains(&node))
        });
        all.extend(models.map(|model| {
            Wanted {
                weights: model.record.hash,
                bytes: model.record.bytes,
                manifest: model.record.manifest,
                is_holder: model.holders.contains(&node),
                holders: model
                    .holders
                    .iter()
                    .map(|node| {
                        (
                            *node,
                            state.node(*node).map(|entry| entry.record.address.clone()),
                        )
                    })
                    .collect(),
            }
        }));
    }
    all
}

#[cfg(test)]
mod tests {
    use riftmesh_learning::net::evaluator::dims_of;
    use riftmesh_learning::net::weights::{Layout, NetShape};
    use riftmesh_rules::Configuration;

    use super::*;

    /// A champion above the size limit would exist only on the worker that trained it.
    #[test]
    fn every_network_fits_the_copy_limit() {
        for configuration in Configuration::ALL {
            for shape in NetShape::ALL {
                let values = Layout::new(dims_of(shape, configuration)).len() as u64;
                assert!(8 * values < WEIGHTS_COPIED_MAX, "{shape} {configuration}");
            }
        }
    }
}
