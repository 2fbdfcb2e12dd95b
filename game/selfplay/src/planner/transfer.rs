//! Enters the champion of a small board as a candidate for the large one, and a two-player champion for more players.
//!
//! The usual promotion match then measures whether it is better than what the configuration has.

use std::sync::Arc;

use anyhow::Context;
use riftmesh_base::build::name_and_version;
use riftmesh_base::{BlobHash, ConfigurationName, NetShape, NodeId};
use riftmesh_learning::net::checkpoint::Checkpoint;
use riftmesh_learning::net::transfer::{teachers, transfer};
use riftmesh_rules::Configuration;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::job::{JobKind, ModelRecord};

use super::growth::is_free;
use super::round::{LoopInput, RoundInput};
use riftmesh_node::files::BlobAccess;

/// A champion is transferred only if it has this many times the training steps of every network of the receiver. The
/// result inherits the steps, so a transfer is not repeated until the source has pulled as far ahead again.
const STEPS_AHEAD: u64 = 2;

#[derive(Debug, Clone)]
pub struct DueTransfer {
    pub source: ModelRecord,
    pub to: ConfigurationName,
    /// The rows at the receiver's last training, so that the transfer does not postpone the next one.
    rows: u64,
}

/// Returns the teachers of `input` that are on the list, the best first.
fn sources_of<'a>(round: &'a RoundInput, input: &LoopInput) -> impl Iterator<Item = &'a LoopInput> {
    let known = Configuration::try_from(&input.effort.name).ok();
    let names = known.into_iter().flat_map(teachers);
    let names = names.map(ConfigurationName::from);
    names.filter_map(|name| round.loops.iter().find(|other| other.effort.name == name))
}

pub fn due_transfers(round: &RoundInput) -> Vec<DueTransfer> {
    let due = round.learning().filter_map(|input| {
        let teacher = sources_of(round, input).find(|source| source.copy.champion.is_some())?;
        let (settings, copy, from) = (input.settings(), &input.copy, &teacher.copy);
        let source = from.records().find(|it| Some(it.hash) == from.champion)?;
        let mut own = copy.records().filter(|own| own.shape == source.shape);
        let is_ahead = own.all(|own| {
            own.parent != Some(source.hash) && own.steps.saturating_mul(STEPS_AHEAD) <= source.steps
        });
        // The result of a running training would be newer, and training would continue from that.
        let is_training = copy.own_jobs.iter().any(|job| job.kind == JobKind::Train);
        let shape: NetShape = source.shape.parse().ok()?;
        let is_growth = shape > settings.shape && is_free(&input.effort.entry, "shape");
        let is_due =
            settings.transfer && (shape == settings.shape || is_growth) && is_ahead && !is_training;
        let shape = settings.shape.name();
        let trained = copy.records().rfind(|own| own.shape == shape);
        is_due.then(|| DueTransfer {
            source: source.clone(),
            to: input.effort.name.clone(),
            rows: trained.map_or(0, |own| own.rows),
        })
    });
    due.collect()
}

/// Returns the teacher's network from which the champion descends, as far as the registries remember.
pub fn transferred_from(round: &RoundInput, input: &LoopInput) -> Option<BlobHash> {
    let mut ancestor = input.copy.champion?;
    for model in input.copy.records().rev() {
        if model.hash == ancestor {
            ancestor = model.parent?;
        }
    }
    let mut models = sources_of(round, input).flat_map(|source| source.copy.records());
    models.any(|it| it.hash == ancestor).then_some(ancestor)
}

impl DueTransfer {
    /// True once this voter has copied the source.
    pub fn is_possible(&self, blobs: &BlobAccess) -> bool {
        blobs.local(&self.source.hash).is_some() && blobs.local(&self.source.manifest).is_some()
    }

    /// Stores the adapted network on this node, `holder`, and returns the command that registers it.
    pub async fn run(self, blobs: &Arc<BlobAccess>, holder: NodeId) -> anyhow::Result<Body> {
        let (store, source) = (Arc::clone(blobs), self.source.clone());
        let to = Configuration::try_from(&self.to)?;
        let adapting = tokio::task::spawn_blocking(move || {
            let read = |hash| store.read_whole(hash).map_err(anyhow::Error::msg);
            let parent = Checkpoint::from_bytes(&read(&source.manifest)?, &read(&source.hash)?)?;
            let child = transfer(&parent, to, &name_and_version())?;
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use riftmesh_api::payload::Payload;
    use riftmesh_base::Seed;
    use riftmesh_statemachine::job::Player;
    use riftmesh_statemachine::script::Script;

    use crate::planner::facts::{LoopSnapshot, unmeasured};
    use crate::planner::plan::{SegmentFact, plan};
    use crate::planner::settings::{LoopSettings, Preset};

    const OWN_CHAMPION: &str = "register hex8_3p b1 ; match hex8_3p 01 b1@16:40-0:untrained@16 ; \
                                promote hex8_3p b1 over=none";
    const TRANSFER: &str = "register hex8_3p c1:a1";

    /// Returns the first hash byte of the next training's parent and of the candidate that is judged, for hex8_3p.
    /// There are enough rows for a training, but not for a regular verdict.
    fn parent_and_candidate(lines: &[&str]) -> (Option<u8>, Option<u8>) {
        let mut script = Script::new();
        let start = ["admit n1 worker ; open n1 slots=2 ; register hex8_2p a1"];
        for line in start.iter().chain(lines) {
            script.line(line).unwrap();
        }
        let settings = LoopSettings::preset(Preset::Tiny, "hex8_3p".parse().unwrap(), Seed(1));
        let copy = LoopSnapshot::of(script.state(), &settings, &BTreeSet::new());
        let mut facts = unmeasured(script.state(), &copy, &settings);
        facts.segments = vec![SegmentFact {
            rows: 20_000,
            end: 20_000,
        }];
        let (mut parent, mut judged) = (None, None);
        for job in plan(&facts, &settings) {
            match Payload::from_json(&job.spec.payload).unwrap() {
                Payload::Train(order) => parent = order.parent,
                Payload::Evaluate {
                    candidate: Player::Model { model, .. },
                    opponent: Player::Model { .. } | Player::Untrained { .. },
                    ..
                } => judged = Some(model),
                _ => {}
            }
        }
        (parent.map(|hash| hash.0[0]), judged.map(|hash| hash.0[0]))
    }

    #[test]
    fn training_continues_from_a_transferred_network_only_after_its_promotion() {
        let after = |score: &str| {
            let verdict =
                format!("match hex8_3p 02 c1@16:{score}:b1@16 ; promote hex8_3p c1 over=b1");
            parent_and_candidate(&[OWN_CHAMPION, TRANSFER, &verdict])
        };
        assert_eq!(
            parent_and_candidate(&[OWN_CHAMPION, TRANSFER]),
            (Some(0xb1), Some(0xc1))
        );
        assert_eq!(after("190-210"), (Some(0xb1), None));
        assert_eq!(after("200-200"), (Some(0xb1), None));
        assert_eq!(after("70-24"), (Some(0xc1), None));
    }

    #[test]
    fn an_import_from_another_run_must_win_like_a_transfer() {
        let lines = [OWN_CHAMPION, "register hex8_3p c1:ff"];
        assert_eq!(parent_and_candidate(&lines), (Some(0xb1), Some(0xc1)));
    }

    #[test]
    fn a_transferred_champion_replaces_what_was_trained_during_its_match() {
        let mut lines = vec![
            OWN_CHAMPION,
            TRANSFER,
            "register hex8_3p b2:b1 ; register hex8_3p b3:b2",
            "match hex8_3p 02 c1@16:70-24:b1@16 ; promote hex8_3p c1 over=b1",
        ];
        assert_eq!(parent_and_candidate(&lines).0, Some(0xc1));
        lines.push("register hex8_3p c2:c1");
        assert_eq!(parent_and_candidate(&lines).0, Some(0xc2));
    }

    #[test]
    fn a_transferred_candidate_is_a_better_start_than_random_weights() {
        assert_eq!(parent_and_candidate(&[TRANSFER]), (Some(0xc1), Some(0xc1)));
    }
}
