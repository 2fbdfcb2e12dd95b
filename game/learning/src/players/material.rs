//! An evaluator that judges a position by its [material](riftmesh_search::material) alone. Networks that begin with
//! games of the heuristic seldom find out what a ring in hand is worth (ADR 0068).

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_rules::{Action, Position};
use riftmesh_search::material::{HAND, lead, material};
use riftmesh_search::transform::softmax;
use riftmesh_search::{Evaluation, Leaf, SeatValues};

use crate::decision::{Choice, Decision};

/// The log-odds of winning for a lead of the square root of the rings that win, because luck grows with that root.
const VALUE_SCALE: f64 = 1.6;
/// The prior logit for gaining one ring.
const PRIOR_SCALE: f64 = 0.75;
/// A search without noise would otherwise try only the first cells among hundreds of equal placements.
const TIE_BREAK: f64 = 0.01;

/// Returns each seat's chance of winning, judged by the material alone.
pub(crate) fn values(position: &Position) -> SeatValues {
    let configuration = position.configuration();
    let scale = VALUE_SCALE / (configuration.elimination_threshold() as f64).sqrt();
    let scores: Vec<_> = configuration
        .seats()
        .map(|seat| scale * material(position, seat))
        .collect();
    SeatValues::new(&softmax(&scores))
}

/// Returns [`values`], and priors from the change of material by each choice.
pub(super) fn evaluate(leaf: &Leaf<'_, Decision>) -> Evaluation {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(leaf.game.key());
    let logit =
        |choice: &Choice| PRIOR_SCALE * gain(leaf.game, *choice) + TIE_BREAK * rng.random::<f64>();
    Evaluation {
        logits: leaf.actions.iter().map(logit).collect(),
        values: values(leaf.game.position()),
    }
}

/// Returns the rings by which `choice` raises the decider's lead.
fn gain(decision: &Decision, choice: Choice) -> f64 {
    let Some(decider) = decision.decider() else {
        return 0.0;
    };
    let before = || lead(decision.position(), decider);
    match choice {
        // Most choices are placements, and playing them all would take most of the time.
        Choice::Act(Action::Place { count, .. }) => -HAND * f64::from(count),
        Choice::Act(Action::Swap) => -2.0 * before(),
        _ => {
            let mut after = decision.clone();
            after.choose(choice, &mut |_| {});
            lead(after.position(), decider) - before()
        }
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::Recipe;
    use riftmesh_rules::RuleOptions;
    use riftmesh_search::{Algorithm, GumbelSettings, Search, SearchSettings};

    use super::*;
    use crate::players::heuristic_evaluator::HeuristicEvaluator;

    /// Returns the mean number of rings per placement in a few games.
    fn rings_per_placement(mut evaluator: HeuristicEvaluator) -> f64 {
        let (mut counts, rng) = (Vec::new(), &mut Xoshiro256PlusPlus::seed_from_u64(1));
        // The beginner searches with a wide root.
        let wide = GumbelSettings::of(&Recipe {
            root_visits: 1,
            value_weight: 1,
            ..Recipe::default()
        });
        let settings = SearchSettings {
            simulations: 8,
            algorithm: Algorithm::Gumbel(wide),
        };
        for name in ["hex8_2p", "square8_2p", "hex8_4p"] {
            let mut decision = Decision::start(name.parse().unwrap(), RuleOptions::default());
            while decision.decider().is_some() {
                let mut search = Search::new(decision.clone(), settings, rng);
                let choice = riftmesh_search::run(&mut search, &mut evaluator).action();
                if let Choice::Act(Action::Place { count, .. }) = choice {
                    counts.push(f64::from(count));
                }
                decision.choose(choice, &mut |_| {});
            }
        }
        counts.iter().sum::<f64>() / counts.len() as f64
    }

    #[test]
    fn counting_material_spares_the_rings_in_hand() {
        let own = rings_per_placement(HeuristicEvaluator::material());
        let heuristic = rings_per_placement(HeuristicEvaluator::default());
        assert!(own < 1.2 && heuristic > 1.2, "{own} and {heuristic}");
    }
}
