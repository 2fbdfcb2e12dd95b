//! Deterministic randomness: seeds, and child seeds derived from them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The seed of a random stream. A child is derived with a label and an index, so that cluster -> job -> game
/// seeds never collide by accident and any game can be replayed from the job's seed and the game's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Seed(pub u64);

impl Seed {
    /// Derives a child seed: the first eight bytes of BLAKE3(seed, index, label).
    pub fn derive(self, label: &str, index: u64) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0.to_le_bytes());
        hasher.update(&index.to_le_bytes());
        hasher.update(label.as_bytes());
        let mut first = [0; 8];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        Self(u64::from_le_bytes(first))
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The derivation must never change, because recorded games refer to their seed.
    #[test]
    fn derivation_is_pinned() {
        let child = Seed(7).derive("game", 3);
        assert_eq!(child, Seed(619_798_875_907_273_973));
        assert_ne!(child, Seed(7).derive("game", 4));
        assert_ne!(child, Seed(7).derive("job", 3));
        assert_ne!(child, Seed(8).derive("game", 3));
    }
}
