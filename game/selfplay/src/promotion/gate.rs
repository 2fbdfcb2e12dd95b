//! The checks that a candidate must pass in addition to beating the champion.
//!
//! Successive networks can exploit each other's weaknesses while getting worse overall. The [baseline](super::baseline)
//! matches reveal this. Every champion nearly always beats random play, so the heuristic is the more sensitive test.

use riftmesh_base::BlobHash;
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::note::{ModelReason, Regression};
use riftmesh_statemachine::query::PairView;

use super::baseline::{BaselineStatus, score};
use crate::planner::plan::{LoopFacts, ModelFact, is_binding};
use crate::planner::settings::LoopSettings;

/// The decision whether to request a verdict on a candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PromotionGate {
    /// The candidate meets all binding requirements, or has not beaten the champion yet.
    Open,
    /// More baseline games are needed.
    Pending,
    /// The candidate misses a requirement, has regressed or has lost its weights.
    Closed(ModelReason),
}

/// Checks a candidate for lost weights and, once it has beaten the champion, for regressions and missed baseline
/// requirements.
pub fn gate(facts: &LoopFacts, settings: &LoopSettings, candidate: &ModelFact) -> PromotionGate {
    let mut gate = PromotionGate::Open;
    if candidate.is_lost {
        return PromotionGate::Closed(ModelReason::WeightsLost);
    }
    if !candidate.passes_promotion_test {
        return gate;
    }
    if let Some(worse) = &candidate.regression {
        return PromotionGate::Closed(ModelReason::CandidateRegressed(worse.clone()));
    }
    for (at, baseline) in settings.baselines.iter().enumerate() {
        match candidate.baselines.get(at) {
            _ if !is_binding(facts, at) => {}
            Some(BaselineStatus::Missed) => {
                return PromotionGate::Closed(ModelReason::BelowBaseline {
                    opponent: baseline.against.clone(),
                    percent: baseline.percent,
                });
            }
            Some(BaselineStatus::Clear | BaselineStatus::Reached) => {}
            Some(BaselineStatus::Open) | None => gate = PromotionGate::Pending,
        }
    }
    gate
}

const GAMES_MIN: u32 = 40;

/// Returns a description if `later` scores worse than `earlier` against a baseline at the same budget, with disjoint 95
/// % intervals.
pub fn regression(
    later: BlobHash,
    earlier: BlobHash,
    simulations: u32,
    pairs: &[PairView],
) -> Option<Box<Regression>> {
    let opponents = [Player::Random, Player::Heuristic];
    opponents.into_iter().find_map(|opponent| {
        let score = |model| score(model, simulations, &opponent, pairs);
        let (now, before) = (score(later), score(earlier));
        let met = now.games().min(before.games()) >= GAMES_MIN;
        (met && now.wilson().1 < before.wilson().0).then(|| {
            Box::new(Regression {
                opponent,
                score: (now.wins, now.games()),
                earlier,
                earlier_score: (before.wins, before.games()),
            })
        })
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    const OLD: BlobHash = BlobHash([1; 32]);
    const NEW: BlobHash = BlobHash([2; 32]);

    fn met(first: Player, model: BlobHash, simulations: u32, wins: u64, losses: u64) -> PairView {
        PairView {
            first,
            second: Player::Model { model, simulations },
            first_wins: losses,
            second_wins: wins,
            openings: Default::default(),
        }
    }

    fn random(model: BlobHash, simulations: u32, wins: u64, losses: u64) -> PairView {
        met(Player::Random, model, simulations, wins, losses)
    }

    #[test]
    fn regression_requires_a_significant_difference() {
        let judge = |pairs: &[PairView]| regression(NEW, OLD, 16, pairs);
        let old = random(OLD, 16, 40, 0);
        let worse = judge(&[old.clone(), random(NEW, 16, 30, 10)]);
        let reason = worse.unwrap().to_string();
        assert!(
            reason.contains("30 of 40") && reason.contains("40 of 40"),
            "{reason}"
        );
        assert_eq!(judge(&[old.clone(), random(NEW, 16, 35, 5)]), None);
        assert_eq!(judge(&[old.clone(), random(NEW, 0, 10, 30)]), None);
        assert_eq!(judge(&[old]), None);
        assert_eq!(judge(&[random(NEW, 16, 10, 30)]), None);
        assert_eq!(
            judge(&[random(OLD, 16, 20, 0), random(NEW, 16, 0, 20)]),
            None
        );
    }

    /// Both models nearly always beat random play.
    #[test]
    fn regression_against_only_the_heuristic_is_detected() {
        let heuristic = |model, wins, losses| met(Player::Heuristic, model, 16, wins, losses);
        let mut pairs = vec![
            random(OLD, 16, 79, 1),
            random(NEW, 16, 77, 3),
            heuristic(OLD, 68, 12),
            heuristic(NEW, 62, 18),
        ];
        assert_eq!(regression(NEW, OLD, 16, &pairs), None);
        pairs[3] = heuristic(NEW, 66, 54);
        let reason = regression(NEW, OLD, 16, &pairs).unwrap().to_string();
        assert!(
            reason.contains("heuristic") && reason.contains("66 of 120"),
            "{reason}"
        );
    }
}
