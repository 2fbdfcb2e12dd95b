//! The rights of an API key.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The set of requests that a key may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// Reads the cluster's state.
    Read,
    /// Asks for moves and predictions, and nothing else, so the key can be given to players.
    Play,
    /// Reads, plays, and submits jobs.
    Submit,
    /// Makes any request.
    Admin,
}

impl Scope {
    pub const ALL: [Self; 4] = [Self::Read, Self::Play, Self::Submit, Self::Admin];

    /// True if a key with this scope may make a request that needs the scope `needed`.
    pub fn allows(self, needed: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Submit => needed != Self::Admin,
            Self::Read | Self::Play => needed == self,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_named = |scope: &Self| scope.to_string().eq_ignore_ascii_case(text.trim());
        Self::ALL
            .into_iter()
            .find(is_named)
            .ok_or_else(|| format!("`{text}` is not a scope; use read, play, submit or admin"))
    }
}
