//! The checks that a candidate must pass in addition to beating the champion.

use super::baseline::FloorStanding;
use riftmesh_statemachine::models::{RejectReason, WEIGHTS_LOST};

use crate::leader::plan::{LoopFacts, ModelFact, is_held};
use crate::leader::settings::LoopSettings;

/// The decision whether to request a verdict on a candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FloorGate {
    /// The candidate meets all binding requirements, or has not beaten the champion yet.
    Open,
    /// More baseline games are needed.
    Waits,
    /// The candidate misses a requirement, has regressed or has lost its weights. Holds the reason and its description.
    Shut(RejectReason, String),
}

/// Checks a candidate for lost weights and, once it has beaten the champion, for regressions and missed baseline
/// requirements.
pub fn gate(facts: &LoopFacts, settings: &LoopSettings, candidate: &ModelFact) -> FloorGate {
    let mut gate = FloorGate::Open;
    if candidate.is_lost {
        return FloorGate::Shut(RejectReason::WeightsLost, WEIGHTS_LOST.to_owned());
    }
    if !candidate.is_favoured {
        return gate;
    }
    if let Some(worse) = &candidate.regression {
        let reason = format!("beats the champion, but {worse}");
        return FloorGate::Shut(RejectReason::Unlearned, reason);
    }
    for (at, floor) in settings.floors.iter().enumerate() {
        match candidate.floors.get(at) {
            _ if !is_held(facts, at) => {}
            Some(FloorStanding::Missed) => {
                let reason = format!(
                    "beats the champion, but not {} in {} % of the games as the champion does",
                    floor.against, floor.percent
                );
                return FloorGate::Shut(RejectReason::Unlearned, reason);
            }
            Some(FloorStanding::Clear | FloorStanding::Reached) => {}
            Some(FloorStanding::Open) | None => gate = FloorGate::Waits,
        }
    }
    gate
}
