//! Derives the planner's input from a [`LoopCopy`].

use riftmesh_base::Millis;
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::models::{Evidence, ModelEntry, ModelState};

use super::copy::LoopCopy;
use super::plan::{LoopFacts, ModelFact};
use super::settings::LoopSettings;
use crate::leader::promotion::baseline::score;
use crate::leader::promotion::lineage::{self, Kin};
use crate::leader::promotion::regression::regression;

/// A model older than this with no live holder is lost, because voters normally copy it within seconds.
const LOST_AFTER: Millis = Millis::from_secs(60);

/// The facts of one configuration.
pub fn of(copy: &LoopCopy, settings: &LoopSettings) -> LoopFacts {
    let kin = lineage::kin(&copy.models);
    let models = copy.models.iter().filter_map(|entry| {
        let kin = *kin.get(&entry.record.hash)?;
        Some(model(copy, settings, entry, kin))
    });
    LoopFacts {
        slots: copy.slots,
        live: copy.own_jobs.iter().map(|job| job.key.clone()).collect(),
        rows: copy.rows,
        segments: copy.segments.clone(),
        models: models.collect(),
        champion: copy.champion,
        now: copy.now,
        deaths: copy.deaths.clone(),
        serial: copy.serial,
        judging: Vec::new(),
    }
}

fn model(copy: &LoopCopy, settings: &LoopSettings, entry: &ModelEntry, kin: Kin) -> ModelFact {
    let (hash, champion) = (entry.record.hash, copy.champion);
    let evidence = match entry.evidence {
        current if current.opponent == champion => current,
        // Discard games against a former champion, but keep the budget: games with a smaller one do not count.
        past => Evidence {
            opponent: champion,
            simulations: past.simulations,
            ..Evidence::default()
        },
    };
    let is_favoured = copy.favoured.contains(&hash);
    let heir_to = champion.filter(|_| is_favoured);
    // Only the champion and candidates need baseline results, and each lookup scans all pairs.
    let is_candidate = entry.state == ModelState::Candidate;
    let is_measured = is_candidate || champion == Some(hash);
    let floors = settings.floors.iter().filter(|_| is_measured).map(|floor| {
        let opponent = floor.against.player();
        let simulations = settings.match_simulations;
        floor.standing(score(hash, simulations, &opponent, &copy.pairs))
    });
    let bare_match = is_measured && score(hash, 0, &Player::Random, &copy.pairs).games() > 0;
    let is_with_somebody = entry.holders.iter().any(|node| copy.keepers.contains(node));
    ModelFact {
        hash,
        is_candidate,
        is_lost: !is_with_somebody && copy.now.since(entry.registered) > LOST_AFTER,
        shape: entry.record.shape.clone(),
        rows: entry.record.rows,
        kin,
        evidence,
        bare_match,
        is_favoured,
        floors: floors.collect(),
        regression: heir_to.and_then(|champion| {
            regression(hash, champion, settings.match_simulations, &copy.pairs)
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use riftmesh_base::{ConfigurationName, NodeId, Seed};
    use riftmesh_statemachine::script::Script;

    use super::*;
    use crate::leader::settings::Preset;

    fn settings() -> LoopSettings {
        let name: ConfigurationName = "hex8_2p".parse().unwrap();
        LoopSettings::preset(Preset::Tiny, name, Seed(7))
    }

    /// Games whose worker is gone cannot be trained on. A network that only such a worker has is lost after a while.
    #[test]
    fn what_nobody_has_is_no_fact() {
        let settings = settings();
        let mut story = Script::new();
        let mut told = |line: &str| {
            story.line(line).unwrap();
            let copy = LoopCopy::of(story.state(), &settings, &BTreeSet::new());
            let facts = of(&copy, &settings);
            let lost = facts.models.iter().filter(|model| model.is_lost).count();
            (facts.segments.len(), lost)
        };
        told("admit n1 worker ; open n1 slots=2");
        told("submit self-play hex8_2p ; submit train hex8_2p");
        told("claim s1 2");
        assert_eq!(told("complete j1 3.0 segment=aa:2:90"), (1, 0));
        assert_eq!(told("complete j2 3.1 model=bb"), (1, 0));
        told("at 20000s");
        assert_eq!(told("tick"), (1, 0));
        assert_eq!(told("expire s1 silent"), (0, 1));
        assert_eq!(told("open n1 slots=1"), (1, 0));
    }

    /// Row offsets include lost segments. A node that is down serves no segments, even while its session is open.
    #[test]
    fn segments_keep_their_places_when_others_are_lost() {
        let settings = settings();
        let mut story = Script::new();
        for line in [
            "admit n1 worker ; open n1 slots=2 ; admit n2 worker ; open n2 slots=1",
            "submit self-play hex8_2p x=3",
            "claim s1 2 ; claim s2 1",
            "complete j1 3.0 segment=aa:2:90",
            "complete j3 3.2 segment=bb:2:50",
            "complete j2 3.1 segment=cc:2:70",
            "holder bb n2",
        ] {
            story.line(line).unwrap();
        }
        let ends = |story: &Script, gone: &[u64]| {
            let gone = gone.iter().map(|node| NodeId(*node)).collect();
            let copy = LoopCopy::of(story.state(), &settings, &gone);
            let segments = copy.segments.iter();
            segments.map(|segment| segment.end).collect::<Vec<_>>()
        };
        assert_eq!(ends(&story, &[]), [90, 140, 210]);
        assert_eq!(ends(&story, &[1]), [140]);
        story.line("expire s1 silent").unwrap();
        assert_eq!(ends(&story, &[]), [140]);
    }
}
