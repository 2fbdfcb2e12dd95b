//! Identifier newtypes shared between crates, each with one text form.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::CONFIGURATION_NAME_BYTES_MAX;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a {kind}: expected {expected}")]
pub struct ParseIdError {
    /// The kind of identifier, such as `node id`.
    pub kind: &'static str,
    /// The input, truncated to 80 characters.
    pub text: String,
    pub expected: &'static str,
}

impl ParseIdError {
    fn new(kind: &'static str, text: &str, expected: &'static str) -> Self {
        Self {
            kind,
            text: text.chars().take(80).collect(),
            expected,
        }
    }
}

/// Serialises as text in human-readable formats (JSON) and as the inner value in binary ones (postcard).
macro_rules! serde_by_text {
    ($name:ident, $inner:ty, $pattern:expr, $example:expr) => {
        crate::text_schema!($name, "pattern": $pattern, "examples": [$example]);
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    self.0.serialize(serializer)
                }
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    let text = String::deserialize(deserializer)?;
                    text.parse().map_err(serde::de::Error::custom)
                } else {
                    <$inner>::deserialize(deserializer).map(Self)
                }
            }
        }
    };
}

/// Defines an id that is displayed as sixteen hexadecimal digits.
macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:016x}", self.0)
            }
        }
        impl FromStr for $name {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let error = || ParseIdError::new($kind, text, "16 hexadecimal digits");
                if text.len() != 16 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
                    return Err(error());
                }
                u64::from_str_radix(text, 16).map(Self).map_err(|_| error())
            }
        }
        serde_by_text!($name, u64, "^[0-9a-fA-F]{16}$", "5f0c2a9e41d7b368");
    };
}

/// Defines an id that is displayed as a letter and a decimal number, such as `j42`.
macro_rules! decimal_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}{}", $prefix, self.0)
            }
        }
        impl FromStr for $name {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let error = || ParseIdError::new($kind, text, concat!("`", $prefix, "` and a decimal number"));
                let digits = text.strip_prefix($prefix).ok_or_else(error)?;
                if !digits.bytes().all(|b| b.is_ascii_digit()) {
                    return Err(error());
                }
                digits.parse().map(Self).map_err(|_| error())
            }
        }
        serde_by_text!($name, u64, concat!("^", $prefix, "[0-9]+$"), concat!($prefix, "42"));
    };
}

hex_id!(
    /// Identifies a node for the lifetime of its data directory. Never reused: a node with a wiped disk gets a new id.
    NodeId,
    "node id"
);
hex_id!(
    /// Identifies a join token. The id is public, unlike the secret that the token also contains.
    JoinTokenId,
    "join token id"
);
hex_id!(
    /// Identifies an API key. The id is public, unlike the secret that the key also contains.
    ApiKeyId,
    "key id"
);
decimal_id!(
    /// Identifies a job in the replicated queue. Increases in submission order within a cluster.
    JobId,
    "job id",
    "j"
);
decimal_id!(
    /// Identifies a worker's session with the leader.
    SessionId,
    "session id",
    "s"
);
decimal_id!(
    /// The fencing token of a grant: `log index << 16 | ordinal`. Strictly increases in log order.
    FencingToken,
    "token",
    "t"
);

impl FencingToken {
    /// Returns the token of the `ordinal`-th grant made by the entry at `index`.
    pub fn new(index: LogIndex, ordinal: u16) -> Self {
        Self(index.0 << 16 | u64::from(ordinal))
    }

    /// Returns the index of the entry that made the grant.
    pub fn index(self) -> LogIndex {
        LogIndex(self.0 >> 16)
    }
}

/// A position in the replicated log.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct LogIndex(pub u64);

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A Raft term.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct Term(pub u64);

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Defines a byte array id that is displayed in lower-case hexadecimal.
macro_rules! hex_bytes {
    ($(#[$doc:meta])* $name:ident, $len:literal, $kind:literal, $expected:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub [u8; $len]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }
        impl FromStr for $name {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let error = || ParseIdError::new($kind, text, $expected);
                if text.len() != 2 * $len || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return Err(error());
                }
                let mut bytes = [0; $len];
                for (i, byte) in bytes.iter_mut().enumerate() {
                    *byte = u8::from_str_radix(&text[2 * i..2 * i + 2], 16).map_err(|_| error())?;
                }
                Ok(Self(bytes))
            }
        }
        serde_by_text!($name, [u8; $len], format!("^[0-9a-fA-F]{{{}}}$", 2 * $len), "5f0c".repeat($len / 2));
    };
}

hex_bytes!(
    /// Identifies a cluster. Generated once, when the cluster is created.
    ClusterId,
    16,
    "cluster id",
    "32 hexadecimal digits"
);
hex_bytes!(
    /// The BLAKE3 hash of some bytes: the name of a replay segment, a checkpoint or a model.
    BlobHash,
    32,
    "blob hash",
    "64 hexadecimal digits"
);

hex_bytes!(
    /// Connects the log lines of one request on all nodes, as in W3C Trace Context.
    TraceId,
    16,
    "trace id",
    "32 hexadecimal digits"
);

impl BlobHash {
    pub fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }

    /// Returns the first eight hexadecimal digits, for display.
    pub fn short(&self) -> String {
        self.to_string()[..8].to_owned()
    }
}

/// The name of a configuration (a board type and a player count), such as `hex8_2p`.
///
/// This crate checks only the syntax: 1 to [`CONFIGURATION_NAME_BYTES_MAX`] lower-case letters, digits or `_`. The
/// rules crate defines which names exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema)]
pub struct ConfigurationName(String);

impl ConfigurationName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ConfigurationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for ConfigurationName {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let fits = (1..=CONFIGURATION_NAME_BYTES_MAX).contains(&text.len());
        let is_plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
        if !fits || !text.bytes().all(is_plain) {
            let expected = "a name such as `hex8_2p`";
            return Err(ParseIdError::new("configuration name", text, expected));
        }
        Ok(Self(text.to_owned()))
    }
}

impl Serialize for ConfigurationName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for ConfigurationName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ids_round_trip(n: u64, bytes: [u8; 32]) {
            let hash = BlobHash(bytes);
            prop_assert_eq!(hash.to_string().parse::<BlobHash>().unwrap(), hash);
            prop_assert_eq!(NodeId(n).to_string().parse::<NodeId>().unwrap(), NodeId(n));
            prop_assert_eq!(JobId(n).to_string().parse::<JobId>().unwrap(), JobId(n));
            let binary = crate::encode(&(NodeId(n), JobId(n), hash));
            prop_assert_eq!(crate::decode::<(NodeId, JobId, BlobHash)>(&binary).unwrap(), (NodeId(n), JobId(n), hash));
        }

        #[test]
        fn parsing_never_panics(text: String) {
            prop_assert!(text.parse::<NodeId>().is_ok_and(|id| id.to_string() == text.to_lowercase()) || text.parse::<NodeId>().is_err());
            prop_assert!(text.parse::<BlobHash>().is_err() || text.len() == 64);
            prop_assert!(text.parse::<JobId>().is_err() || text.starts_with('j'));
        }
    }

    #[test]
    fn parse_errors_give_the_expected_format() {
        let error = "42".parse::<JobId>().unwrap_err();
        assert_eq!(
            error.to_string(),
            "`42` is not a job id: expected `j` and a decimal number"
        );
        assert!("+a".repeat(32).parse::<BlobHash>().is_err());
        assert!("Hex8".parse::<ConfigurationName>().is_err());
        assert!("+123456789abcdef".parse::<NodeId>().is_err());
    }
}
