//! The rules by which games are played and networks are trained. They are defined here so that a job can carry them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A recipe holds the rules of self-play and training for every board and device. A missing field has its default.
///
/// Stored jobs and manifests hold it, so a new field needs a default for them that keeps their meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Recipe {
    /// A game explores for this many decisions: a random number of them are random, and the others are sampled.
    pub opening: u32,
    /// Gumbel search considers one root move for this many simulations, from 2 to 16 moves.
    pub root_visits: u32,
    /// The weight of values against the policy in Gumbel search.
    pub value_weight: u32,
    /// The care with which Gumbel search takes wins in one turn, and avoids allowing them. Unless it is off, a
    /// search of two players also counts material.
    pub tactics: Tactics,
    /// The percentage of the budget for a decision that becomes no row.
    pub quick_percent: u32,
    /// The percentage of a position's value that self-play takes from a count of material.
    pub material_percent: u32,
    /// The percentage of the value target that comes from the next searches. The rest is the winner.
    pub search_target_percent: u32,
    /// The weight of the heads for owners, ranks and scores, in percent of the usual one.
    pub side_heads_percent: u32,
    /// The optimiser.
    pub optimizer: OptimizerKind,
}

/// Tactics are the wins in one turn that the rules prove for a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Tactics {
    /// Only finished games are certain.
    Off,
    /// The rules look for short winning turns in the search, and briefly for longer ones around its final choice.
    Quick,
    /// They examine the replies to all considered moves, and many more turns around the final choice.
    Thorough,
}

impl fmt::Display for Tactics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The rule that turns gradients into steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OptimizerKind {
    /// AdamW in the eigenbasis of the gradients' covariance.
    Soap,
    /// Plain AdamW.
    Adamw,
}

impl fmt::Display for OptimizerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Default for Recipe {
    fn default() -> Self {
        Self {
            opening: 15,
            root_visits: 4,
            value_weight: 3,
            tactics: Tactics::Off,
            quick_percent: 25,
            material_percent: 0,
            search_target_percent: 85,
            side_heads_percent: 100,
            optimizer: OptimizerKind::Soap,
        }
    }
}

impl Recipe {
    /// Returns the usual share of material for a window of this many games. The outcomes of a few thousand games do
    /// not show what one move is worth, and a search that follows such values trains their noise into the policy.
    pub fn material_percent_after(games: u64) -> u32 {
        const FIRST_PERCENT: u64 = 70;
        const HALVING_GAMES: u64 = 2_000;
        (FIRST_PERCENT * HALVING_GAMES / HALVING_GAMES.saturating_add(games)) as u32
    }

    /// Checks that every field is in its range.
    pub fn check(&self) -> Result<(), String> {
        let mut fields = [
            ("opening", self.opening, 0),
            ("root_visits", self.root_visits, 1),
            ("value_weight", self.value_weight, 1),
            ("quick_percent", self.quick_percent, 0),
            ("material_percent", self.material_percent, 0),
            ("search_target_percent", self.search_target_percent, 0),
            ("side_heads_percent", self.side_heads_percent, 0),
        ]
        .into_iter();
        match fields.find(|(_, value, least)| !(*least..=100).contains(value)) {
            Some((name, value, least)) => {
                Err(format!("`{name}` is {value}: {least} to 100 are possible"))
            }
            None => Ok(()),
        }
    }
}
