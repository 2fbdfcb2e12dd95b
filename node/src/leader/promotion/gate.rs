//! The checks that a candidate must pass in addition to beating the champion.

use super::baseline::BaselineStatus;
use riftmesh_statemachine::note::ModelReason;

use crate::leader::plan::{LoopFacts, ModelFact, is_binding};
use crate::leader::settings::LoopSettings;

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
                    opponent: baseline.against.player(),
                    percent: baseline.percent,
                });
            }
            Some(BaselineStatus::Clear | BaselineStatus::Reached) => {}
            Some(BaselineStatus::Open) | None => gate = PromotionGate::Pending,
        }
    }
    gate
}
