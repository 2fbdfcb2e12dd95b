//! The settings of searches.

use riftmesh_base::game::SIMULATIONS_MAX;
use riftmesh_base::{Recipe, Tactics};
use serde::{Deserialize, Serialize};

use crate::{Scrutiny, SiftLimits, ValueTransform};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchSettings {
    /// The budget in root visits. Each adds a leaf or revisits a finished game; the root's own evaluation is not
    /// counted. Zero plays from the policy alone. Minimax searches may use less than the budget.
    pub simulations: u32,
    pub algorithm: Algorithm,
}

impl SearchSettings {
    /// Returns the search of a match.
    pub fn gumbel(simulations: u32) -> Self {
        let tactics = match simulations {
            // Tactics and not the networks would decide such a match.
            0..4 => Tactics::Off,
            // A thorough final check would take several times as long as the search.
            4..32 => Tactics::Quick,
            32.. => Tactics::Thorough,
        };
        let gumbel = GumbelSettings {
            tactics,
            ..GumbelSettings::default()
        };
        Algorithm::Gumbel(gumbel).with_budget(simulations)
    }

    pub fn puct(simulations: u32) -> Self {
        Algorithm::Puct(PuctSettings::default()).with_budget(simulations)
    }

    pub fn fixed_depth(simulations: u32) -> Self {
        Algorithm::FixedDepth(FixedDepthSettings::default()).with_budget(simulations)
    }

    pub fn best_first(simulations: u32) -> Self {
        Algorithm::BestFirst(BestFirstSettings::default()).with_budget(simulations)
    }
}

/// Budgets by name, in simulations per decision.
pub const BUDGETS: [(&str, u32); 4] = [
    ("throughput", 64),
    ("standard", 150),
    ("quality", 800),
    ("ultimate", 1_600),
];

/// Parses a budget: a number of simulations, or a name from [`BUDGETS`].
pub fn parse_budget(text: &str) -> Result<u32, String> {
    let named = BUDGETS.iter().find(|(name, _)| *name == text);
    let number = named.map_or_else(|| text.parse().ok(), |(_, number)| Some(*number));
    number.filter(|n| *n <= SIMULATIONS_MAX).ok_or_else(|| {
        let names = BUDGETS.map(|(name, number)| format!("{name} ({number})"));
        format!(
            "`{text}` is not a budget: expected a number of simulations up to {SIMULATIONS_MAX}, or {}",
            names.join(", ")
        )
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Algorithm {
    /// Gumbel AlphaZero: sequential halving at the root, improved-policy selection below it.
    Gumbel(GumbelSettings),
    /// AlphaZero's PUCT with Dirichlet noise at the root.
    Puct(PuctSettings),
    /// Fixed-depth minimax (max^n) over the evaluator's values.
    FixedDepth(FixedDepthSettings),
    /// Unbounded best-first minimax (Korf and Chickering, 1996) over the evaluator's values. Always expands the leaf of
    /// the principal variation.
    BestFirst(BestFirstSettings),
}

impl Algorithm {
    pub fn with_budget(self, simulations: u32) -> SearchSettings {
        SearchSettings {
            simulations,
            algorithm: self,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GumbelSettings {
    pub considered_max: u32,
    /// The root considers only one move for this many simulations, but at least two; 0 sets no such limit. A turn has
    /// several decisions, so a move that is visited only once or twice never meets the reply.
    pub root_visits: u32,
    pub transform: ValueTransform,
    /// The scale of the root's Gumbel noise: 1 is the published algorithm, and 0 is deterministic (for matches).
    pub noise_scale: f64,
    pub batching: RootBatching,
    pub tactics: Tactics,
    /// The most work for the final check of thorough tactics, in actions that are played.
    pub check_steps: u64,
    /// True if the final check of a deep search also looks for a win in two turns.
    pub forces_wins: bool,
    /// Halves the root's moves again and again with doubling budgets, in one tree, so that the search can be stopped at
    /// any time.
    pub deepens: bool,
}

impl GumbelSettings {
    /// Returns the search of self-play with `recipe`.
    pub fn of(recipe: &Recipe) -> Self {
        Self {
            considered_max: 16,
            root_visits: recipe.root_visits,
            transform: ValueTransform {
                scale: recipe.value_weight.into(),
                ..ValueTransform::default()
            },
            noise_scale: 1.0,
            batching: RootBatching::Round,
            tactics: recipe.tactics,
            // Showing that every turn loses takes some 20,000 on a small board, and 400,000 on a large one.
            check_steps: 1_000_000,
            forces_wins: true,
            deepens: false,
        }
    }

    /// Returns the limits of the final check after this many `simulations`.
    pub fn final_check(&self, simulations: u32) -> SiftLimits {
        /// Looking for a win in two turns takes as long as several hundred simulations, so short searches do without.
        const FORCING_SIMULATIONS: u32 = 128;
        const FORCING_STEPS_PER_SIMULATION: u64 = 3_000;
        if self.tactics != Tactics::Thorough {
            return SiftLimits::quick(Scrutiny::LongTurns, 1);
        }
        let mut limits = SiftLimits::thorough(self.check_steps);
        if self.forces_wins && simulations >= FORCING_SIMULATIONS {
            let steps = FORCING_STEPS_PER_SIMULATION * u64::from(simulations);
            limits.forcing_steps = steps.min(limits.steps / 2);
        }
        limits
    }
}

/// The search of people's games: that of the usual recipe, with thorough tactics. Values count once, because more
/// weight only sharpens the targets of training.
impl Default for GumbelSettings {
    fn default() -> Self {
        Self::of(&Recipe {
            tactics: Tactics::Thorough,
            value_weight: 1,
            ..Recipe::default()
        })
    }
}

/// The number of leaves of one search that may wait at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RootBatching {
    /// One leaf; root moves are ranked anew before every simulation, as published.
    Single,
    /// One leaf under each root move still considered, ranked once per pass. The subtrees are disjoint, so each leaf is
    /// the same as [`Self::Single`] would reach under that move.
    Round,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PuctSettings {
    /// The base exploration constant.
    pub c_init: f64,
    /// Visits at which exploration starts to grow.
    pub c_base: f64,
    /// The lowest possible value, which an unvisited move is taken to have.
    pub value_min: f64,
    pub value_max: f64,
    /// Sum of the Dirichlet parameters, spread evenly over the legal root moves. Must be positive.
    pub dirichlet_total: f64,
    /// Share of Dirichlet noise in the root's priors, 0 to 1. 0 is deterministic.
    pub dirichlet_weight: f64,
}

impl Default for PuctSettings {
    fn default() -> Self {
        Self {
            c_init: 1.25,
            c_base: 19_652.0,
            value_min: 0.0,
            value_max: 1.0,
            dirichlet_total: 10.0,
            dirichlet_weight: 0.25,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct FixedDepthSettings {
    /// The search depth in decisions. The budget determines the number of moves expanded per position.
    pub depth: u32,
}

impl Default for FixedDepthSettings {
    fn default() -> Self {
        Self { depth: 2 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BestFirstSettings {
    /// The maximum number of moves expanded per position, highest prior first. Must be at least 1.
    pub width_max: u32,
}

impl Default for BestFirstSettings {
    fn default() -> Self {
        Self { width_max: 8 }
    }
}
