//! Tracks which networks may be used for self-play and further training.
//!
//! A new network is used at once; only promotion waits for a verdict. Some networks are evaluated, and if one is worse
//! than the champion, its descendants are abandoned with it. See `docs/adr/0041-the-newest-network-plays.md`.

use std::collections::{BTreeMap, BTreeSet};

use riftmesh_base::{BlobHash, NodeId};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_statemachine::models::{ModelState, RejectReason, StoredModel};

/// An unjudged network is abandoned after this many rejected children. A single rejection may be bad luck.
const REJECTED_CHILDREN_MAX: u32 = 2;

/// With fewer optimiser steps, a network's initial weights decide its match against untrained ones.
const TRAINED_STEPS_MIN: u64 = 300;

/// The most recent verdict among a network and its ancestors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ancestry {
    /// The last judged network is or was champion, or won at least half of its games against one. The second case keeps
    /// a long lineage trusted after the registry has dropped its link to the champion.
    Promoted,
    /// Neither the network nor any ancestor has been judged.
    Unjudged,
    /// The last judged network was clearly worse than the champion, regressed, or was rejected by an operator. Also
    /// applies to an unjudged network with several rejected children, to its ancestors since the last match, and to
    /// what was trained beside the champion, from an older network.
    Rejected,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lineage {
    pub ancestry: Ancestry,
    pub origin: NetworkOrigin,
    /// True if the parent is the previous network of this shape, as is usual in the learning loop.
    pub continues_parent: bool,
    pub has_successor: bool,
}

/// Returns the lineage of each model. `models` must be oldest first. Parents are reported by workers, so a parent that
/// is newer than its child is ignored.
pub fn lineages(models: &[StoredModel]) -> BTreeMap<BlobHash, Lineage> {
    let shapes = models.iter().map(|it| (it.record.hash, &*it.record.shape));
    let mut builder = LineageBuilder {
        shapes: shapes.collect(),
        champion: models.iter().find(|m| m.state == ModelState::Promoted),
        members: BTreeMap::new(),
    };
    let mut newest_of_shape = BTreeMap::new();
    for (model, origin) in with_origins(models) {
        let before = newest_of_shape.insert(&model.record.shape, model.record.hash);
        builder.add(model, origin, before);
    }
    let members = builder.members.into_iter();
    members.map(|(hash, it)| (hash, it.lineage)).collect()
}

/// The networks of a configuration that have been visited so far.
struct LineageBuilder<'a> {
    shapes: BTreeMap<BlobHash, &'a str>,
    champion: Option<&'a StoredModel>,
    members: BTreeMap<BlobHash, Member>,
}

struct Member {
    lineage: Lineage,
    number: u32,
    parent: Option<BlobHash>,
    is_judged: bool,
    /// True if it failed a promotion match, also if that says nothing about its lineage.
    failed_test: bool,
    rejected_children: u32,
}

impl LineageBuilder<'_> {
    fn add(&mut self, model: &StoredModel, origin: NetworkOrigin, before: Option<BlobHash>) {
        let own_verdict = self.own_verdict(model);
        let (parent, is_bypassed) = (model.record.parent, self.is_bypassed(model));
        let inherited = parent.and_then(|parent| {
            let parent = self.members.get_mut(&parent)?;
            parent.lineage.has_successor = true;
            let bypassed = is_bypassed.then_some(Ancestry::Rejected);
            Some(bypassed.unwrap_or(parent.lineage.ancestry))
        });
        let lineage = Lineage {
            ancestry: own_verdict.or(inherited).unwrap_or(Ancestry::Unjudged),
            origin,
            continues_parent: inherited.is_some() && parent == before,
            has_successor: false,
        };
        if own_verdict == Some(Ancestry::Rejected) {
            self.count_rejected_child(parent);
        }
        let member = Member {
            lineage,
            number: model.number,
            parent,
            is_judged: own_verdict.is_some(),
            failed_test: model.rejected_for() == Some(RejectReason::FailedTest),
            rejected_children: 0,
        };
        self.members.insert(model.record.hash, member);
    }

    /// True if the model has the champion's shape and is newer, but continues an older network. Training goes on
    /// during the match of a transfer or import, and its result would otherwise be preferred to the winner.
    fn is_bypassed(&self, model: &StoredModel) -> bool {
        let parent = (model.record.parent).and_then(|parent| self.members.get(&parent));
        self.champion.zip(parent).is_some_and(|(champion, parent)| {
            model.record.shape == champion.record.shape
                && parent.number < champion.number
                && champion.number < model.number
        })
    }

    /// Returns the ancestry that follows from the model's own verdict, if that is conclusive.
    fn own_verdict(&self, model: &StoredModel) -> Option<Ancestry> {
        match &model.state {
            ModelState::Candidate => return None,
            ModelState::Promoted => return Some(Ancestry::Promoted),
            // A former champion that is newer than the current one was skipped by a rollback.
            ModelState::Superseded
                if self.champion.is_some_and(|now| model.number > now.number) =>
            {
                return Some(Ancestry::Rejected);
            }
            ModelState::Superseded => return Some(Ancestry::Promoted),
            ModelState::RolledBack { .. } => return Some(Ancestry::Rejected),
            ModelState::Rejected { .. } => {}
        }
        match model.rejected_for() {
            Some(RejectReason::FailedTest) => {}
            // These reasons say nothing about the model's strength.
            Some(
                RejectReason::Overtaken | RejectReason::PassedOver | RejectReason::WeightsLost,
            ) => return None,
            Some(RejectReason::Regressed | RejectReason::Ordered) | None => {
                return Some(Ancestry::Rejected);
            }
        }
        let evidence = &model.evidence;
        let score = MatchScore::new(evidence.wins, evidence.losses, &evidence.openings.0);
        if score.wilson().1 < 0.5 {
            return (!self.is_catching_up(model)).then_some(Ancestry::Rejected);
        }
        (evidence.opponent.is_some() && score.wins >= score.losses).then_some(Ancestry::Promoted)
    }

    /// True if a loss says nothing about the model's lineage, because that may have started far behind: it has another
    /// shape than the champion, or there is no champion and it is hardly trained. Dropping such a lineage would only
    /// repeat its start.
    fn is_catching_up(&self, model: &StoredModel) -> bool {
        let Some(champion) = model.evidence.opponent else {
            return model.record.steps < TRAINED_STEPS_MIN;
        };
        let shape = self.shapes.get(&champion);
        shape.is_some_and(|shape| *shape != model.record.shape)
    }

    /// Counts a rejected child against `parent`. If that rejects the parent, all networks since the last match go with
    /// it: the decline may have started at any of them, and asking each would take a match.
    fn count_rejected_child(&mut self, mut parent: Option<BlobHash>) {
        let mut is_above_parent = false;
        while let Some(member) = parent.and_then(|parent| self.members.get_mut(&parent)) {
            member.rejected_children += 1;
            let is_suspect = member.rejected_children >= REJECTED_CHILDREN_MAX
                || (is_above_parent && !member.failed_test);
            let is_rejected = member.lineage.ancestry == Ancestry::Rejected;
            if member.is_judged || is_rejected || !is_suspect {
                return;
            }
            member.lineage.ancestry = Ancestry::Rejected;
            (parent, is_above_parent) = (member.parent, true);
        }
    }
}

/// Returns how many of `models`, oldest first, were rejected since the last that led in its match.
pub fn losses_in_a_row<'a>(models: impl Iterator<Item = &'a StoredModel>) -> usize {
    models.fold(0, |row, model| match model.rejected_for() {
        // The test often rejects a network that is only a little better.
        Some(RejectReason::FailedTest) if model.evidence.wins > model.evidence.losses => 0,
        Some(RejectReason::FailedTest | RejectReason::Regressed) => row + 1,
        _ => row,
    })
}

/// Returns the model for self-play: the newest replicated network that has the champion's shape and promoted ancestry,
/// or else the champion. Returns `None` without a champion. `models` must be oldest first.
pub fn selfplay_model(
    models: &[StoredModel],
    champion: Option<BlobHash>,
    voters: &[NodeId],
) -> Option<BlobHash> {
    let champion = champion?;
    let known = models.iter().find(|model| model.record.hash == champion)?;
    let lineages = lineages(models);
    let can_play = |model: &&StoredModel| {
        let lineage = lineages.get(&model.record.hash);
        model.record.shape == known.record.shape
            && lineage.is_some_and(|lineage| lineage.ancestry == Ancestry::Promoted)
            && is_replicated(model, voters)
    };
    let newest = models.iter().rfind(can_play);
    Some(newest.map_or(champion, |model| model.record.hash))
}

/// True if every quorum includes a voter that holds the weights. Until then self-play would depend on the worker that
/// trained the model, which may fail at any time.
fn is_replicated(model: &StoredModel, voters: &[NodeId]) -> bool {
    let keepers = voters.iter().filter(|voter| model.holders.contains(voter));
    2 * keepers.count() >= voters.len().max(1)
}

/// The point at which a network's training began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkOrigin {
    /// At an earlier network of this configuration.
    Continued,
    /// At random weights, in this run or before an import.
    Fresh,
    /// At a network of another configuration or run, so it was transferred or imported.
    Foreign,
}

/// Pairs each of a configuration's `models`, which must be oldest first, with its origin.
pub fn with_origins<'a>(
    models: impl IntoIterator<Item = &'a StoredModel>,
) -> impl Iterator<Item = (&'a StoredModel, NetworkOrigin)> {
    let (mut earlier, mut last_numbers) = (BTreeSet::new(), [0; 2]);
    models.into_iter().map(move |model| {
        // The parent is nearly always the network before it, or the one before that where two shapes took turns.
        let follows_gap = last_numbers != [2, 1].map(|back| model.number.saturating_sub(back));
        let origin = match model.record.parent {
            None => NetworkOrigin::Fresh,
            Some(parent) if follows_gap || earlier.contains(&parent) => NetworkOrigin::Continued,
            Some(_) => NetworkOrigin::Foreign,
        };
        earlier.insert(model.record.hash);
        last_numbers = [last_numbers[1], model.number];
        (model, origin)
    })
}

#[cfg(test)]
mod tests {
    use riftmesh_statemachine::State;

    use riftmesh_statemachine::script::Script;

    use super::*;

    // Scripts run at level 7, where these sentences stand for the reasons.
    const PASSED_OVER: &str = "passed over: later networks stand for it";
    const WEIGHTS_LOST: &str = "nobody has its weights any more";

    /// Returns the first hash byte of the self-play model.
    fn plays(state: &State, voters: &[NodeId]) -> Option<u8> {
        let name = "hex8_2p".parse().unwrap();
        let models: Vec<_> = state.models(&name).cloned().collect();
        let model = selfplay_model(&models, state.champion(&name), voters)?;
        Some(model.0[0])
    }

    /// Returns the self-play model after each script line.
    fn players(lines: &[&str]) -> Vec<Option<u8>> {
        let mut script = Script::new();
        let mut after = |line: &&str| {
            script.line(line).unwrap();
            plays(script.state(), &VOTERS)
        };
        lines.iter().map(&mut after).collect()
    }

    /// The script registers all models with node 1 as their holder.
    const VOTERS: [NodeId; 1] = [NodeId(1)];

    const FOUNDED: [&str; 4] = [
        "admit n1 voter ; open n1 slots=2",
        "register hex8_2p a1",
        "match hex8_2p 01 a1@16:40-0:untrained@16",
        "promote hex8_2p a1 over=none",
    ];

    #[test]
    fn selfplay_uses_the_newest_descendant_of_a_champion() {
        let mut script = FOUNDED.to_vec();
        script.extend(["register hex8_2p a2:a1", "register hex8_2p a3:a2"]);
        // A model without a parent must be evaluated first.
        script.push("register hex8_2p b1");
        let (a1, a2, a3) = (Some(0xa1), Some(0xa2), Some(0xa3));
        assert_eq!(players(&script), [None, None, None, a1, a2, a3, a3]);
    }

    #[test]
    fn clear_loss_rejects_all_descendants() {
        let mut script = FOUNDED.to_vec();
        script.extend([
            "register hex8_2p a2:a1",
            "register hex8_2p a3:a2",
            "register hex8_2p a4:a3",
            "match hex8_2p 02 a3@16:20-60:a1@16",
            "promote hex8_2p a3 over=a1",
            "register hex8_2p a5:a4",
        ]);
        assert_eq!(players(&script)[8..], [Some(0xa2), Some(0xa2)]);
        script[7] = "match hex8_2p 02 a3@16:200-200:a1@16";
        assert_eq!(players(&script)[8..], [Some(0xa4), Some(0xa5)]);
    }

    #[test]
    fn lineage_survives_registry_eviction() {
        let mut script = vec!["bounds models_kept=6"];
        script.extend(FOUNDED);
        script.extend([
            "register hex8_2p a2:a1",
            "register hex8_2p a3:a2",
            "register hex8_2p a4:a3",
            "match hex8_2p 02 a4@16:200-200:a1@16",
            "promote hex8_2p a4 over=a1",
            "register hex8_2p a5:a4",
            "register hex8_2p a6:a5",
            "register hex8_2p a7:a6",
        ]);
        let models = [0xa2, 0xa3, 0xa4, 0xa4, 0xa4, 0xa5, 0xa6, 0xa7].map(Some);
        assert_eq!(players(&script)[5..], models);
    }

    /// Returns each model's ancestry, by the first byte of its hash.
    fn ancestries(lines: &[&str]) -> BTreeMap<u8, Ancestry> {
        let mut script = Script::new();
        for line in lines {
            script.line(line).unwrap();
        }
        let name = "hex8_2p".parse().unwrap();
        let models: Vec<_> = script.state().models(&name).cloned().collect();
        let lineages = lineages(&models).into_iter();
        lineages
            .map(|(model, lineage)| (model.0[0], lineage.ancestry))
            .collect()
    }

    /// A decline may start at a network that was never evaluated. Training must not return to it for ever.
    #[test]
    fn children_that_fail_lead_back_to_the_champion() {
        let lost = |n: u8, parent: &str| {
            format!(
                "register hex8_2p c{n}:{parent} ; match hex8_2p 1{n} c{n}@16:20-60:a1@16 ; promote hex8_2p c{n} over=a1"
            )
        };
        let after = |failures: usize| {
            let passed =
                format!("reject hex8_2p a2 {PASSED_OVER} ; reject hex8_2p a3 {PASSED_OVER}");
            let failed = [lost(1, "a3"), lost(2, "a3")];
            let mut script = FOUNDED.to_vec();
            script.push("register hex8_2p a2:a1 ; register hex8_2p a3:a2");
            script.push(&passed);
            script.extend(failed[..failures].iter().map(String::as_str));
            let found = ancestries(&script);
            [0xa1, 0xa2, 0xa3].map(|model| found[&model] == Ancestry::Promoted)
        };
        assert_eq!(after(1), [true, true, true]);
        assert_eq!(after(2), [true, false, false]);
    }

    #[test]
    fn going_back_stops_at_a_narrow_loss() {
        let mut script = FOUNDED.to_vec();
        script.extend([
            "register hex8_2p a2:a1 ; match hex8_2p 02 a2@16:195-205:a1@16 ; promote hex8_2p a2 over=a1",
            "register hex8_2p a3:a2",
            "register hex8_2p c1:a3 ; reject hex8_2p c1 bad",
            "register hex8_2p c2:a3 ; reject hex8_2p c2 bad",
        ]);
        assert_eq!(players(&script).last(), Some(&Some(0xa2)));
    }

    /// A new shape may start from random weights, so its lineage survives losses to the champion.
    #[test]
    fn another_shape_has_time_to_learn() {
        let mut script = FOUNDED.to_vec();
        let lost = "match hex8_2p 02 b1@16:10-90:a1@16 ; promote hex8_2p b1 over=a1";
        script.extend(["register hex8_2p b1::small", lost]);
        assert_eq!(ancestries(&script)[&0xb1], Ancestry::Unjudged);
        script[4] = "register hex8_2p b1";
        assert_eq!(ancestries(&script)[&0xb1], Ancestry::Rejected);
    }

    /// Dropping it would repeat its first training for ever.
    #[test]
    fn a_shape_other_than_the_champions_goes_on_after_a_clear_loss() {
        let mut script = FOUNDED.to_vec();
        script.push("register hex8_2p b1:a1:small ; match hex8_2p 02 b1@16:10-90:a1@16 ; promote hex8_2p b1 over=a1");
        assert_eq!(ancestries(&script)[&0xb1], Ancestry::Promoted);
        script.extend([
            "register hex8_2p b2:b1:small ; match hex8_2p 03 b2@16:70-24:a1@16 ; promote hex8_2p b2 over=a1",
            "register hex8_2p a2:a1 ; match hex8_2p 04 a2@16:10-90:b2@16 ; promote hex8_2p a2 over=b2",
        ]);
        assert_eq!(ancestries(&script)[&0xa2], Ancestry::Promoted);
    }

    #[test]
    fn an_imported_child_of_the_champion_plays_instead_of_its_sibling_once_it_has_won() {
        let mut script = FOUNDED.to_vec();
        script.extend([
            "register hex8_2p c1:a1 ; register hex8_2p a2:a1",
            "match hex8_2p 02 c1@16:70-24:a1@16 ; promote hex8_2p c1 over=a1",
        ]);
        assert_eq!(players(&script)[4..], [Some(0xa2), Some(0xc1)]);
    }

    #[test]
    fn an_imported_champion_plays_instead_of_what_was_trained_during_its_match() {
        let mut script = FOUNDED.to_vec();
        script.extend([
            "register hex8_2p b1 ; register hex8_2p a2:a1",
            "match hex8_2p 02 b1@16:70-24:a1@16 ; promote hex8_2p b1 over=a1",
            "register hex8_2p a3:a2",
            "register hex8_2p b2:b1",
        ]);
        assert_eq!(players(&script)[4..], [0xa2, 0xb1, 0xb1, 0xb2].map(Some));
    }

    #[test]
    fn loss_against_untrained_networks_ends_only_a_trained_lineage() {
        let mut script = Script::new();
        let lost = "register hex8_2p a2:a1 ; match hex8_2p 01 a1@16:20-60:untrained@16";
        for line in [FOUNDED[0], FOUNDED[1], lost, FOUNDED[3]] {
            script.line(line).unwrap();
        }
        let name = "hex8_2p".parse().unwrap();
        let mut models: Vec<_> = script.state().models(&name).cloned().collect();
        for (steps, ancestry) in [(8, Ancestry::Unjudged), (375, Ancestry::Rejected)] {
            models[0].record.steps = steps;
            let child = lineages(&models)[&models[1].record.hash];
            assert_eq!(child.ancestry, ancestry, "after {steps} steps");
        }
    }

    #[test]
    fn operator_rejection_ends_a_lineage() {
        let mut script = FOUNDED.to_vec();
        script.push("register hex8_2p a2:a1 ; match hex8_2p 02 a2@16:16-14:a1@16");
        script.push("reject hex8_2p a2 trained on damaged games");
        assert_eq!(ancestries(&script)[&0xa2], Ancestry::Rejected);
        script[5] = "reject hex8_2p a2 overtaken by events: trained on damaged games";
        assert_eq!(ancestries(&script)[&0xa2], Ancestry::Rejected);
        let lost = format!("reject hex8_2p a2 {WEIGHTS_LOST}");
        script[5] = &lost;
        assert_eq!(ancestries(&script)[&0xa2], Ancestry::Promoted);
        // From level 8, an operator's text is never parsed as a built-in reason.
        let levels = (2..=8).map(|level| format!("upgrade {level} n9"));
        let upgrade = levels.collect::<Vec<_>>().join(" ; ");
        script.insert(0, &upgrade);
        script.insert(0, "admit n9 voter");
        assert_eq!(ancestries(&script)[&0xa2], Ancestry::Rejected);
    }

    #[test]
    fn rollback_rejects_skipped_champions() {
        let mut script = FOUNDED.to_vec();
        script.extend([
            "register hex8_2p a2:a1 ; match hex8_2p 02 a2@16:70-24:a1@16 ; promote hex8_2p a2 over=a1",
            "register hex8_2p a3:a2 ; match hex8_2p 03 a3@16:70-24:a2@16 ; promote hex8_2p a3 over=a2",
            "rollback hex8_2p a1 both lose to the heuristic",
        ]);
        assert_eq!(players(&script)[4..], [0xa2, 0xa3, 0xa1].map(Some));
    }

    #[test]
    fn unreplicated_model_is_not_used_for_selfplay() {
        let mut script = Script::new();
        let lines = FOUNDED.iter().chain(&["register hex8_2p a2:a1"]);
        lines.for_each(|line| drop(script.line(line).unwrap()));
        let voters = [2, 3, 4].map(NodeId);
        let mut plays = |line: &str| {
            script.line(line).unwrap();
            plays(script.state(), &voters)
        };
        assert_eq!(plays("admit n2 voter ; admit n4 voter"), Some(0xa1));
        assert_eq!(plays("holder a2 n2"), Some(0xa1), "one voter may be away");
        assert_eq!(plays("holder a2 n4"), Some(0xa2));
    }

    #[test]
    fn an_unknown_parent_is_foreign_unless_the_registry_has_dropped_it() {
        use NetworkOrigin::{Continued, Foreign, Fresh};
        let mut script = Script::new();
        let models = ["a1", "a2:a1", "a3:a1", "c1:ff"].map(|it| format!("register hex8_2p {it}"));
        script.line("admit n1 voter").unwrap();
        script.line(&models.join(" ; ")).unwrap();
        let name = "hex8_2p".parse().unwrap();
        let origins = |dropped| {
            let models = with_origins(script.state().models(&name).skip(dropped));
            models.map(|(_, origin)| origin).collect::<Vec<_>>()
        };
        assert_eq!(origins(0), [Fresh, Continued, Continued, Foreign]);
        assert_eq!(origins(1), [Continued, Continued, Foreign]);
    }
}
