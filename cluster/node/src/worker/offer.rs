//! Describes a worker's abilities in the offer with which it opens a session.

use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::roster::abilities::{Abilities, RECIPES_LABEL};
use riftmesh_statemachine::terms::Offer;

/// Adds the abilities of a worker with these `kinds` of jobs and this many `gpus` to what its operator has given.
pub fn with_abilities(mut offer: Offer, kinds: &[JobKind], gpus: usize) -> Offer {
    offer.abilities = Abilities::new(kinds, gpus);
    offer.labels.push(RECIPES_LABEL.to_owned());
    offer.labels.sort();
    offer.labels.dedup();
    offer
}
