//! Enters the two-player champion of a board as a candidate for three and four players.
//!
//! The usual promotion match then measures whether it is better than what the configuration has.

use std::sync::Arc;

use anyhow::Context;
use riftmesh_base::{BlobHash, ConfigurationName, NodeId};
use riftmesh_learning::checkpoint::Checkpoint;
use riftmesh_learning::transfer::transfer;
use riftmesh_rules::Configuration;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{JobKind, ModelRecord};

use super::round::{LoopInput, RoundInput};
use crate::blobs::BlobAccess;
use crate::job::run::REVISION;

/// A champion is transferred only if it has this many times the training steps of every network of the receiver. The
/// result inherits the steps, so a transfer is not repeated until the source has pulled as far ahead again.
const STEPS_AHEAD: u64 = 2;

/// A transfer that is due.
#[derive(Debug, Clone)]
pub struct DueTransfer {
    pub source: ModelRecord,
    pub to: ConfigurationName,
    /// The rows at the receiver's last training, so that the transfer does not postpone the next one.
    rows: u64,
}

/// Returns the two-player configuration of the same board, unless that is `input` itself.
fn source_of<'a>(round: &'a RoundInput, input: &LoopInput) -> Option<&'a LoopInput> {
    let own = Configuration::try_from(&input.effort.name)
        .ok()
        .filter(|own| own.players() > 2)?;
    let name = ConfigurationName::from(Configuration::new(own.board(), 2)?);
    round.loops.iter().find(|other| other.effort.name == name)
}

/// Returns the transfers that are due.
pub fn due_transfers(round: &RoundInput) -> Vec<DueTransfer> {
    let due = round.learning().filter_map(|input| {
        let (settings, from) = (input.settings(), &source_of(round, input)?.copy);
        let source = &from
            .models
            .iter()
            .find(|model| Some(model.record.hash) == from.champion)?
            .record;
        let own = || {
            input
                .copy
                .models
                .iter()
                .map(|model| &model.record)
                .filter(|own| own.shape == source.shape)
        };
        let is_ahead = own().all(|own| {
            own.parent != Some(source.hash) && own.steps.saturating_mul(STEPS_AHEAD) <= source.steps
        });
        // The result of a running training would be newer, and training would continue from that.
        let is_training = input
            .copy
            .own_jobs
            .iter()
            .any(|job| job.kind == JobKind::Train);
        let is_due =
            settings.transfer && source.shape == settings.shape.name() && is_ahead && !is_training;
        is_due.then(|| DueTransfer {
            source: source.clone(),
            to: input.effort.name.clone(),
            rows: own().next_back().map_or(0, |own| own.rows),
        })
    });
    due.collect()
}

/// Returns the two-player network from which the champion descends, as far as the registries remember.
pub fn transferred_from(round: &RoundInput, input: &LoopInput) -> Option<BlobHash> {
    let mut ancestor = input.copy.champion?;
    for model in input.copy.models.iter().rev() {
        if model.record.hash == ancestor {
            ancestor = model.record.parent?;
        }
    }
    let mut sources = source_of(round, input)?.copy.models.iter();
    sources
        .any(|model| model.record.hash == ancestor)
        .then_some(ancestor)
}

impl DueTransfer {
    /// True once this voter has copied the source.
    pub fn is_possible(&self, blobs: &BlobAccess) -> bool {
        [self.source.hash, self.source.manifest]
            .iter()
            .all(|hash| blobs.local(hash).is_some())
    }

    /// Stores the adapted network on this node, `holder`, and returns the command that registers it.
    pub async fn run(self, blobs: &Arc<BlobAccess>, holder: NodeId) -> anyhow::Result<Body> {
        let (store, source) = (Arc::clone(blobs), self.source.clone());
        let to = Configuration::try_from(&self.to)?;
        let adapting = tokio::task::spawn_blocking(move || {
            let read = |hash| store.read_whole(hash).map_err(anyhow::Error::msg);
            let parent = Checkpoint::from_bytes(&read(&source.manifest)?, &read(&source.hash)?)?;
            let child = transfer(&parent, to, REVISION)?;
            anyhow::Ok((child.manifest_bytes(), child.weights_bytes()))
        });
        let (manifest, weights) = adapting.await?.context("adapting the network")?;
        let model = ModelRecord {
            bytes: weights.len() as u64,
            hash: blobs.put_bytes(weights).await?,
            manifest: blobs.put_bytes(manifest).await?,
            parent: Some(self.source.hash),
            rows: self.rows,
            holder,
            ..self.source
        };
        Ok(Body::RegisterModel {
            configuration: self.to,
            model,
        })
    }
}
