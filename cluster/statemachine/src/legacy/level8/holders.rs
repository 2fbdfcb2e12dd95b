//! Up to level 8 there is no table of files: each segment, model and checkpoint lists its own holders.

use riftmesh_base::{BlobHash, NodeId, Role};

use crate::cluster::roster::add_holder;
use crate::files::{FileOwner, FileTable, StoreOffer};
use crate::state::State;

/// Returns the holders from all lists of a blob. Those of a manifest are the holders of its model.
pub(crate) fn of(state: &State, blob: BlobHash) -> Vec<NodeId> {
    let configurations = || state.configurations.values();
    let lists = configurations().flat_map(|known| {
        let segment = known.ledger.get(blob).map(|entry| &entry.holders);
        segment
            .into_iter()
            .chain(known.registry.get(blob).map(|entry| &entry.holders))
    });
    let mut lists: Vec<_> = lists.map(Vec::as_slice).collect();
    if lists.is_empty() {
        let checkpoints = state
            .preemptions
            .checkpoints()
            .values()
            .filter(|known| known.blob == blob);
        lists.extend(checkpoints.map(|known| std::slice::from_ref(&known.holder)));
        let models = configurations().flat_map(|known| known.registry.models());
        lists.extend(
            models
                .filter(|model| model.record.manifest == blob)
                .map(|model| model.holders.as_slice()),
        );
    }
    let mut holders = Vec::new();
    lists
        .into_iter()
        .flatten()
        .for_each(|node| add_holder(&mut holders, *node));
    holders
}

/// Adds a holder to the lists of a segment or model. Returns false if there are none.
pub(crate) fn add(state: &mut State, blob: BlobHash, node: NodeId) -> bool {
    let mut is_known = false;
    for configuration in state.configurations.values_mut() {
        // Look first, because a write copies a configuration that a reader still has.
        if configuration.ledger.get(blob).is_none() && configuration.registry.get(blob).is_none() {
            continue;
        }
        let configuration = &mut **configuration;
        let segment = configuration.ledger.holders_mut(blob);
        for holders in segment
            .into_iter()
            .chain(configuration.registry.holders_mut(blob))
        {
            add_holder(holders, node);
            is_known = true;
        }
    }
    is_known
}

/// Keeps only the holders that `keeps` accepts in the lists of segments and models.
pub(crate) fn retain(state: &mut State, keeps: impl Fn(&NodeId) -> bool) {
    for configuration in state.configurations.values_mut() {
        configuration.ledger.retain_holders(&keeps);
        configuration.registry.retain_holders(&keeps);
    }
}

/// Returns the lists as a table, without stores.
fn files(state: &State) -> FileTable {
    let mut table = FileTable::default();
    for file in state.owned_files() {
        let (hash, listed) = match file.owner {
            FileOwner::Manifest(_, weights) => (file.hash, weights),
            _ => (file.hash, file.hash),
        };
        table.own(file);
        for holder in of(state, listed) {
            table.add_holder(hash, holder);
        }
    }
    table
}

/// Returns the lists as a table for readers. Its stores are the voters, which have no budget at these levels.
pub(crate) fn as_table(state: &State) -> FileTable {
    let mut table = files(state);
    for voter in state.nodes().filter(|node| node.record.role == Role::Voter) {
        let offer = StoreOffer {
            budget: u64::MAX,
            ..StoreOffer::default()
        };
        table.set_store(voter.record.id, Some(offer));
    }
    table
}

/// Moves the lists into the state's table. Stores then make their offers themselves.
pub(crate) fn convert(state: &mut State) {
    *state.files = files(state);
    retain(state, |_| false);
}
