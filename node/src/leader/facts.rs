//! Derives the planner's input from a [`LoopCopy`].

use riftmesh_base::Millis;
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::models::{Evidence, ModelState, StoredModel};

use super::copy::LoopCopy;
use super::plan::{LoopFacts, ModelFact};
use super::settings::LoopSettings;
use crate::leader::promotion::baseline::score;
use crate::leader::promotion::lineage::{self, Lineage};
use crate::leader::promotion::regression::regression;

/// A model older than this with no live holder is lost, because voters normally copy it within seconds.
const LOST_AFTER: Millis = Millis::from_secs(60);

/// The facts of one configuration.
pub fn of(copy: &LoopCopy, settings: &LoopSettings) -> LoopFacts {
    let lineages = lineage::lineages(&copy.models);
    let models = copy.models.iter().filter_map(|entry| {
        let lineage = *lineages.get(&entry.record.hash)?;
        Some(model(copy, settings, entry, lineage))
    });
    LoopFacts {
        slots: copy.slots,
        live: copy
            .own_jobs
            .iter()
            .map(|job| job.purpose.clone())
            .collect(),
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

fn model(
    copy: &LoopCopy,
    settings: &LoopSettings,
    entry: &StoredModel,
    lineage: Lineage,
) -> ModelFact {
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
    let passes_promotion_test = copy.favoured.contains(&hash);
    let beaten_champion = champion.filter(|_| passes_promotion_test);
    // Only the champion and candidates need baseline results, and each lookup scans all pairs.
    let is_candidate = entry.state == ModelState::Candidate;
    let is_measured = is_candidate || champion == Some(hash);
    let baselines = settings
        .baselines
        .iter()
        .filter(|_| is_measured)
        .map(|baseline| {
            let opponent = baseline.against.player();
            let simulations = settings.match_simulations;
            baseline.status(score(hash, simulations, &opponent, &copy.pairs))
        });
    let bare_match = is_measured && score(hash, 0, &Player::Random, &copy.pairs).games() > 0;
    let has_live_holder = entry.holders.iter().any(|node| copy.keepers.contains(node));
    ModelFact {
        hash,
        is_candidate,
        is_lost: !has_live_holder && copy.now.since(entry.registered) > LOST_AFTER,
        shape: entry.record.shape.clone(),
        rows: entry.record.rows,
        lineage,
        evidence,
        bare_match,
        passes_promotion_test,
        baselines: baselines.collect(),
        regression: beaten_champion.and_then(|champion| {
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
    fn blobs_without_a_live_holder_are_unavailable() {
        let settings = settings();
        let mut script = Script::new();
        let mut after = |line: &str| {
            script.line(line).unwrap();
            let copy = LoopCopy::of(script.state(), &settings, &BTreeSet::new());
            let facts = of(&copy, &settings);
            let lost = facts.models.iter().filter(|model| model.is_lost).count();
            (facts.segments.len(), lost)
        };
        after("admit n1 worker ; open n1 slots=2");
        after("submit self-play hex8_2p ; submit train hex8_2p");
        after("claim s1 2");
        assert_eq!(after("complete j1 3.0 segment=aa:2:90"), (1, 0));
        assert_eq!(after("complete j2 3.1 model=bb"), (1, 0));
        after("at 20000s");
        assert_eq!(after("tick"), (1, 0));
        assert_eq!(after("expire s1 silent"), (0, 1));
        assert_eq!(after("open n1 slots=1"), (1, 0));
    }

    /// Row offsets include lost segments. A node that is down serves no segments, even while its session is open.
    #[test]
    fn row_offsets_include_lost_segments() {
        let settings = settings();
        let mut script = Script::new();
        for line in [
            "admit n1 worker ; open n1 slots=2 ; admit n2 worker ; open n2 slots=1",
            "submit self-play hex8_2p x=3",
            "claim s1 2 ; claim s2 1",
            "complete j1 3.0 segment=aa:2:90",
            "complete j3 3.2 segment=bb:2:50",
            "complete j2 3.1 segment=cc:2:70",
            "holder bb n2",
        ] {
            script.line(line).unwrap();
        }
        let ends = |script: &Script, gone: &[u64]| {
            let gone = gone.iter().map(|node| NodeId(*node)).collect();
            let copy = LoopCopy::of(script.state(), &settings, &gone);
            let segments = copy.segments.iter();
            segments.map(|segment| segment.end).collect::<Vec<_>>()
        };
        assert_eq!(ends(&script, &[]), [90, 140, 210]);
        assert_eq!(ends(&script, &[1]), [140]);
        script.line("expire s1 silent").unwrap();
        assert_eq!(ends(&script, &[]), [140]);
    }
}
