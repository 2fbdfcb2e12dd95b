//! Up to level 8 there is no table of files: each segment, model and checkpoint lists its own holders.

use riftmesh_base::{BlobHash, NodeId};

use crate::cluster::roster::add_holder;
use crate::files::{FileOwner, FileTable, StoreOffer};
use crate::state::State;

/// Returns the holders from all lists of a blob. Those of a manifest are the holders of its model.
pub(crate) fn of(state: &State, blob: BlobHash) -> Vec<NodeId> {
    let mut lists: Vec<&[NodeId]> = Vec::new();
    for known in state.configurations.values() {
        lists.extend(known.ledger.get(blob).map(|entry| &entry.holders[..]));
        lists.extend(known.registry.get(blob).map(|entry| &entry.holders[..]));
    }
    if lists.is_empty() {
        let checkpoints = state.preemptions.checkpoints.values();
        let checkpoints = checkpoints.filter(|known| known.blob == blob);
        lists.extend(checkpoints.map(|known| std::slice::from_ref(&known.holder)));
        let models = state.configurations().flat_map(|name| state.models(name));
        let models = models.filter(|model| model.record.manifest == blob);
        lists.extend(models.map(|model| &model.holders[..]));
    }
    let mut holders = Vec::new();
    for node in lists.concat() {
        add_holder(&mut holders, node);
    }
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
        let model = configuration.registry.holders_mut(blob);
        for holders in segment.into_iter().chain(model) {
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
    for voter in state.voters() {
        let offer = StoreOffer {
            budget: u64::MAX,
            ..StoreOffer::default()
        };
        table.set_store(voter, Some(offer));
    }
    table
}

/// Moves the lists into the state's table. Stores then make their offers themselves.
pub(crate) fn convert(state: &mut State) {
    *state.files = files(state);
    retain(state, |_| false);
}
