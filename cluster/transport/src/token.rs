//! Join tokens, which admit new nodes to a cluster.
//!
//! A token names the cluster and certificate authority to trust, and carries a secret whose hash the cluster stores.
//! Its expiry and use count are only for display and early errors; the cluster's record is authoritative.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE64URL_NOPAD;
use rand::RngExt;
use riftmesh_base::codec::{open_any, seal};
use riftmesh_base::{
    BlobHash, ClusterId, DecodeError, HostAddress, JoinTokenId, Millis, Role, decode, encode,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

/// The prefix of every token, so that people and secret scanners can recognise it.
const PREFIX: &str = "riftmesh-join-";
const MAGIC: [u8; 4] = *b"RMjt";
/// The version of a token without seeds, which riftmesh 0.1.0 reads too.
const PLAIN_VERSION: u16 = 1;
/// The version that appends the seeds.
const VERSION: u16 = 2;
/// The maximum length of a token after its prefix.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The domain separation string for hashing token secrets.
const CONTEXT: &str = "riftmesh 2026 join token secret";

/// The secret of a join token. It is zeroed on drop and omitted from `Debug` output.
#[derive(Clone)]
pub struct TokenSecret(pub(crate) Zeroizing<[u8; 32]>);

impl TokenSecret {
    pub fn generate() -> Self {
        Self(Zeroizing::new(rand::rng().random()))
    }

    /// Returns the hash that the cluster stores.
    pub fn hash(&self) -> BlobHash {
        BlobHash(blake3::derive_key(CONTEXT, self.0.as_slice()))
    }
}

/// Compares hashes, so that timing reveals nothing about the secrets.
impl PartialEq for TokenSecret {
    fn eq(&self, other: &Self) -> bool {
        self.hash() == other.hash()
    }
}

impl Eq for TokenSecret {}

impl Serialize for TokenSecret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (*self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for TokenSecret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <[u8; 32]>::deserialize(deserializer).map(|bytes| Self(Zeroizing::new(bytes)))
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret(not shown)")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub cluster: ClusterId,
    pub id: JoinTokenId,
    pub secret: TokenSecret,
    /// The role given to nodes that join with this token.
    pub role: Role,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires: Millis,
    /// The number of nodes that may join with this token.
    pub uses: u32,
    /// The hash of the certificate of the cluster's authority.
    pub authority: BlobHash,
    /// The addresses of the voters.
    #[serde(skip)]
    pub seeds: Vec<HostAddress>,
}

/// An error from parsing a [`JoinToken`]. It never includes the input, which may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("not a join token: one begins with `{PREFIX}`; `riftmesh token create` makes one")]
    NotAToken,
    /// The token is truncated or mistyped.
    #[error("damaged join token: {0}; copy it again, all of it")]
    Damaged(String),
    #[error("join token of version {found}: this build knows version {VERSION}")]
    Version { found: u16 },
}

impl JoinToken {
    /// Returns the text to give to a joining node. It contains the secret.
    pub fn to_text(&self) -> Zeroizing<String> {
        let seeds: Vec<_> = self.seeds.iter().map(ToString::to_string).collect();
        let (version, bytes) = if seeds.is_empty() {
            (PLAIN_VERSION, encode(self))
        } else {
            (VERSION, encode(&(self, seeds)))
        };
        let sealed = Zeroizing::new(seal(MAGIC, version, &Zeroizing::new(bytes)));
        Zeroizing::new(format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&sealed)))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let body = text.trim().strip_prefix(PREFIX);
        let body = body.ok_or(TokenError::NotAToken)?;
        if body.len() > TEXT_BYTES_MAX {
            let reason = format!("{} characters, at most {TEXT_BYTES_MAX}", body.len());
            return Err(TokenError::Damaged(reason));
        }
        let sealed = BASE64URL_NOPAD.decode(body.as_bytes());
        let sealed = Zeroizing::new(sealed.map_err(|error| damaged(error.kind))?);
        let opened = open_any(MAGIC, PLAIN_VERSION..=VERSION, &sealed);
        let (version, payload, rest) = opened.map_err(|error| match error {
            DecodeError::Version { found, .. } => TokenError::Version { found },
            DecodeError::Magic { .. } => TokenError::NotAToken,
            other => damaged(other),
        })?;
        if !rest.is_empty() {
            return Err(damaged("trailing data"));
        }
        if version == PLAIN_VERSION {
            return decode(payload).map_err(damaged);
        }
        let (token, seeds): (Self, Vec<String>) = decode(payload).map_err(damaged)?;
        let seeds = seeds.iter().map(|seed| seed.parse().map_err(damaged));
        Ok(Self {
            seeds: seeds.collect::<Result<_, _>>()?,
            ..token
        })
    }
}

fn damaged(error: impl fmt::Display) -> TokenError {
    TokenError::Damaged(error.to_string())
}
