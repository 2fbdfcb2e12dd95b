//! Selects the engine for each of a player's decisions: either one fixed search, or a random draw from a mix.

use rand::{Rng, RngExt};
use riftmesh_base::{Engine, EngineMix};
use riftmesh_search::{Algorithm, SearchSettings};
use serde::{Deserialize, Serialize};

use crate::decision::{Choice, Decision};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Play {
    Search(SearchSettings),
    /// Each decision uses a randomly drawn engine with its default settings.
    Mix {
        engines: EngineMix,
        simulations: u32,
    },
}

/// An engine's response to a decision: an immediate choice, or a search to run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Turn {
    /// The engine chose without a search.
    Made(Choice),
    /// The caller must run this search. With zero simulations the raw policy plays.
    Search(SearchSettings),
}

impl From<SearchSettings> for Play {
    fn from(search: SearchSettings) -> Self {
        Self::Search(search)
    }
}

/// For engines that do not search: the budget is zero.
impl From<Engine> for Play {
    fn from(engine: Engine) -> Self {
        Self::Mix {
            engines: EngineMix::only(engine),
            simulations: 0,
        }
    }
}

impl Play {
    pub fn simulations(&self) -> u32 {
        match self {
            Self::Search(search) => search.simulations,
            Self::Mix { simulations, .. } => *simulations,
        }
    }

    /// Returns a choice, or the settings of the search to run. Uses `rng` only for a mix of several engines and for the
    /// engines without a network. The game must not be over.
    pub fn turn(&self, decision: &Decision, rng: &mut impl Rng) -> Turn {
        let (engines, simulations) = match self {
            Self::Search(search) => return Turn::Search(*search),
            Self::Mix {
                engines,
                simulations,
            } => (engines, *simulations),
        };
        Turn::Search(match engines.sole().unwrap_or_else(|| draw(engines, rng)) {
            Engine::Random => {
                let choices = decision.choices();
                return Turn::Made(choices[rng.random_range(0..choices.len())]);
            }
            engine
            @ (Engine::Heuristic | Engine::TwoTurn | Engine::Racer | Engine::WallBuilder) => {
                return Turn::Made(decision.fixed_choice(engine, rng));
            }
            Engine::PolicyOnly => SearchSettings::gumbel(0),
            Engine::Mcts => SearchSettings::puct(simulations),
            Engine::Gumbel => SearchSettings::gumbel(simulations),
            Engine::NnueGuided => SearchSettings::fixed_depth(simulations),
            Engine::NnDescent => SearchSettings::best_first(simulations),
        })
    }
}

fn draw(engines: &EngineMix, rng: &mut impl Rng) -> Engine {
    let all: u16 = engines.shares().map(|(_, share)| share).sum();
    let mut rest = rng.random_range(0..all);
    for (engine, share) in engines.shares() {
        if rest < share {
            return engine;
        }
        rest -= share;
    }
    unreachable!("the draw is below the sum of the shares")
}

/// Returns `settings` with root noise disabled, for matches.
pub fn without_noise(mut settings: SearchSettings) -> SearchSettings {
    match &mut settings.algorithm {
        Algorithm::Gumbel(gumbel) => gumbel.noise_scale = 0.0,
        Algorithm::Puct(puct) => puct.dirichlet_weight = 0.0,
        Algorithm::FixedDepth(_) | Algorithm::BestFirst(_) => {}
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_xoshiro::Xoshiro256PlusPlus;
    use rand_xoshiro::rand_core::SeedableRng;

    #[test]
    fn engines_are_drawn_by_their_shares() {
        let engines = "gumbel=9,random=1".parse().unwrap();
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let drawn: Vec<Engine> = (0..10_000).map(|_| draw(&engines, &mut rng)).collect();
        let random = drawn.iter().filter(|e| **e == Engine::Random).count();
        assert!((850..1_150).contains(&random), "{random}");
        let gumbel = drawn.iter().filter(|e| **e == Engine::Gumbel).count();
        assert_eq!(random + gumbel, drawn.len());
    }
}
