//! Named network sizes. They are defined here so that a job's network size can be validated on submission.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A named width and depth of the network's trunk.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum NetShape {
    /// 32 channels, 3 blocks. Suitable for CPUs.
    Tiny,
    /// 64 channels, 4 blocks.
    Small,
    /// 96 channels, 6 blocks: the size used by the system that riftmesh replaces.
    Parity,
    /// 128 channels, 10 blocks.
    Medium,
    /// 192 channels, 12 blocks.
    Large,
}

impl NetShape {
    /// Every shape, smallest first.
    pub const ALL: [Self; 5] = [
        Self::Tiny,
        Self::Small,
        Self::Parity,
        Self::Medium,
        Self::Large,
    ];

    pub const fn channels(self) -> usize {
        match self {
            Self::Tiny => 32,
            Self::Small => 64,
            Self::Parity => 96,
            Self::Medium => 128,
            Self::Large => 192,
        }
    }

    pub const fn blocks(self) -> usize {
        match self {
            Self::Tiny => 3,
            Self::Small => 4,
            Self::Parity => 6,
            Self::Medium => 10,
            Self::Large => 12,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Tiny => "tiny",
            Self::Small => "small",
            Self::Parity => "parity",
            Self::Medium => "medium",
            Self::Large => "large",
        }
    }
}

impl fmt::Display for NetShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a network shape: expected tiny, small, parity, medium or large")]
pub struct UnknownShape(pub String);

impl FromStr for NetShape {
    type Err = UnknownShape;

    fn from_str(text: &str) -> Result<Self, UnknownShape> {
        Self::ALL
            .into_iter()
            .find(|shape| shape.name() == text)
            .ok_or_else(|| UnknownShape(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_back() {
        for shape in NetShape::ALL {
            assert_eq!(shape.to_string().parse(), Ok(shape));
        }
        assert!("huge".parse::<NetShape>().is_err());
    }
}
