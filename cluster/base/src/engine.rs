//! Names of the algorithms that players use to choose actions.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An algorithm for choosing an action. See `docs/reference/performance-learning.md` for measured strength and speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Engine {
    /// A random legal action. Needs no network.
    Random,
    /// The best action by weighted features, looking one move ahead. Needs no network.
    Heuristic,
    /// The network's policy without a search.
    PolicyOnly,
    /// Monte-Carlo tree search by the PUCT rule.
    Mcts,
    /// Gumbel AlphaZero.
    Gumbel,
    /// Search to a fixed depth over the network's values.
    NnueGuided,
    /// Best-first search over the network's values.
    NnDescent,
    /// Alpha-beta search over its own whole turn and the next player's. Needs no network.
    TwoTurn,
    /// Eliminates a ring in every turn, by landing on a marker. Needs no network.
    Racer,
    /// Walls itself into a corner, to take the rest of the board. Needs no network.
    WallBuilder,
}

impl Engine {
    pub const ALL: [Self; 10] = [
        Self::Random,
        Self::Heuristic,
        Self::PolicyOnly,
        Self::Mcts,
        Self::Gumbel,
        Self::NnueGuided,
        Self::NnDescent,
        Self::TwoTurn,
        Self::Racer,
        Self::WallBuilder,
    ];

    /// The opponents that share nothing with the learner, and so measure it.
    pub const RIVALS: [Self; 3] = [Self::TwoTurn, Self::Racer, Self::WallBuilder];

    /// True if the engine needs no network. It is then a player by itself, whose strength never changes.
    pub fn is_fixed(self) -> bool {
        matches!(self, Self::Random | Self::Heuristic) || Self::RIVALS.contains(&self)
    }

    /// True if the engine searches with a network, and so needs simulations.
    pub fn searches(self) -> bool {
        !self.is_fixed() && self != Self::PolicyOnly
    }

    pub fn fixed(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|engine| engine.is_fixed() && engine.as_str() == name)
    }

    /// Returns the name used on the command line and in jobs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::Heuristic => "heuristic",
            Self::PolicyOnly => "policy-only",
            Self::Mcts => "mcts",
            Self::Gumbel => "gumbel",
            Self::NnueGuided => "nnue-guided",
            Self::NnDescent => "nn-descent",
            Self::TwoTurn => "two-turn",
            Self::Racer => "racer",
            Self::WallBuilder => "wall-builder",
        }
    }
}

/// A weighted mix of engines. Each decision uses one engine, drawn at random in proportion to its share.
///
/// Written as `gumbel` or `gumbel=9,random=1`. `mixed` is short for equal shares of the four searches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineMix {
    /// Indexed like [`Engine::ALL`] and reduced to lowest terms. At least one share is non-zero.
    shares: [u16; Engine::ALL.len()],
}

const SHARE_MAX: u16 = 1_000;

impl EngineMix {
    pub fn only(engine: Engine) -> Self {
        Self {
            shares: Engine::ALL.map(|other| u16::from(other == engine)),
        }
    }

    /// Returns each engine that has a non-zero share, with that share.
    pub fn shares(&self) -> impl Iterator<Item = (Engine, u16)> {
        let shares = Engine::ALL.into_iter().zip(self.shares);
        shares.filter(|(_, share)| *share > 0)
    }

    pub fn sole(&self) -> Option<Engine> {
        let mut shares = self.shares();
        let (first, _) = shares.next()?;
        shares.next().is_none().then_some(first)
    }

    fn new(shares: [u16; Engine::ALL.len()]) -> Option<Self> {
        let divisor = shares.into_iter().fold(0, common_divisor);
        (divisor > 0).then(|| Self {
            shares: shares.map(|share| share / divisor),
        })
    }
}

impl Default for EngineMix {
    fn default() -> Self {
        Self::only(Engine::Gumbel)
    }
}

fn common_divisor(a: u16, b: u16) -> u16 {
    if b == 0 { a } else { common_divisor(b, a % b) }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` names no engine: expected random, heuristic, two-turn, racer, wall-builder, policy-only, mcts, gumbel, \
     nnue-guided, nn-descent or mixed, or several with shares from 1 to {SHARE_MAX} such as `gumbel=9,random=1`"
)]
pub struct UnknownEngine(String);

impl FromStr for EngineMix {
    type Err = UnknownEngine;

    fn from_str(text: &str) -> Result<Self, UnknownEngine> {
        let unknown = || UnknownEngine(text.chars().take(80).collect());
        let index = |name: &str| Engine::ALL.iter().position(|e| e.as_str() == name);
        if text == "mixed" {
            return Self::new(Engine::ALL.map(|e| u16::from(e.searches()))).ok_or_else(unknown);
        }
        if let Some(index) = index(text) {
            return Ok(Self::only(Engine::ALL[index]));
        }
        let mut shares = [0; Engine::ALL.len()];
        for part in text.split(',') {
            let (name, share) = part.split_once('=').ok_or_else(unknown)?;
            let share = share.parse().ok().filter(|s| (1..=SHARE_MAX).contains(s));
            let index = index(name).filter(|index| shares[*index] == 0);
            shares[index.ok_or_else(unknown)?] = share.ok_or_else(unknown)?;
        }
        Self::new(shares).ok_or_else(unknown)
    }
}

impl fmt::Display for EngineMix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(engine) = self.sole() {
            return f.pad(engine.as_str());
        }
        let shares = self.shares();
        let texts = shares.map(|(engine, share)| format!("{}={share}", engine.as_str()));
        f.pad(&texts.collect::<Vec<_>>().join(","))
    }
}

crate::text_schema!(EngineMix, "examples": ["gumbel", "random=1,mcts=9"]);

impl Serialize for EngineMix {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for EngineMix {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_mixes_have_a_canonical_text() {
        for engine in Engine::ALL {
            let mix: EngineMix = engine.as_str().parse().unwrap();
            assert_eq!(mix.sole(), Some(engine));
            assert_eq!(mix.to_string(), engine.as_str());
        }
        for (typed, shown) in [
            ("random=2,gumbel=18", "random=1,gumbel=9"),
            ("gumbel=7", "gumbel"),
            ("mixed", "mcts=1,gumbel=1,nnue-guided=1,nn-descent=1"),
        ] {
            let mix: EngineMix = typed.parse().unwrap();
            assert_eq!(mix.to_string(), shown);
            assert_eq!(shown.parse(), Ok(mix));
            assert_eq!(crate::decode::<EngineMix>(&crate::encode(&mix)), Ok(mix));
        }
        for wrong in [
            "",
            "gumbal",
            "gumbel=0",
            "gumbel=1,gumbel=2",
            "mcts,gumbel",
            "mcts=1001",
        ] {
            assert!(wrong.parse::<EngineMix>().is_err(), "{wrong}");
        }
    }
}
