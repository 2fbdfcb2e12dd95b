//! API keys as clients hold them, and the answers about keys.

use std::fmt::{self, Debug, Formatter};
use std::str::FromStr;

use riftmesh_base::{ApiKeyId, BlobHash, Scope};
use riftmesh_statemachine::trust::keys::KeyRecord;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The start of every key, by which servers and secret scanners recognize it.
pub const KEY_PREFIX: &str = "rmk_";

/// The id of every node's owner's key. Other ids are random.
const OWNER_ID: ApiKeyId = ApiKeyId(0);

/// An API key: `rmk_`, a public id, `_` and a secret of 256 random bits. Debug output shows only the id.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    id: ApiKeyId,
    secret: [u8; 32],
}

/// The error for text that is not an API key. It does not quote the text, which may be most of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not an API key: expected the 85 characters from `riftmesh key create`, starting with rmk_"
)]
pub struct ParseKeyError;

impl ApiKey {
    /// Generates a key with a cryptographically secure generator.
    pub fn generate() -> Self {
        Self {
            id: ApiKeyId(rand::random()),
            secret: rand::random(),
        }
    }

    /// Generates a key for [a node's owner](crate::owner_key).
    pub fn generate_for_owner() -> Self {
        Self {
            id: OWNER_ID,
            ..Self::generate()
        }
    }

    /// True if some node has made this key for its owner. The cluster does not know such keys.
    pub fn is_for_owner(&self) -> bool {
        self.id == OWNER_ID
    }

    /// Returns the public id.
    pub fn id(&self) -> ApiKeyId {
        self.id
    }

    /// Returns the hash that servers store.
    pub fn hash(&self) -> BlobHash {
        BlobHash::of(self.to_text().as_bytes())
    }

    /// Returns the key as it is sent and typed. The result must be kept secret.
    pub fn to_text(&self) -> String {
        format!("{KEY_PREFIX}{}_{}", self.id, BlobHash(self.secret))
    }
}

impl Debug for ApiKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ApiKey({})", self.id)
    }
}

impl FromStr for ApiKey {
    type Err = ParseKeyError;

    /// Ignores a byte order mark and surrounding whitespace.
    fn from_str(text: &str) -> Result<Self, ParseKeyError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let rest = text.strip_prefix(KEY_PREFIX).ok_or(ParseKeyError)?;
        let (id, secret) = rest.split_once('_').ok_or(ParseKeyError)?;
        let id = id.parse().map_err(|_| ParseKeyError)?;
        let BlobHash(secret) = secret.parse().map_err(|_| ParseKeyError)?;
        Ok(Self { id, secret })
    }
}

/// The rights of a request's sender: the response to `GET /v1/whoami`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhoAmI {
    /// The sender's scope. Without a key it is `play` at `--http`, and `None` at `--api`.
    pub scope: Option<Scope>,
    /// The id of the key that was sent, unless it is that of the node's owner.
    pub key: Option<ApiKeyId>,
    /// The key's tenant.
    pub tenant: Option<String>,
    /// The key's limit on search simulations in one request.
    pub simulations: Option<u32>,
}

impl From<&KeyRecord> for WhoAmI {
    fn from(key: &KeyRecord) -> Self {
        Self {
            scope: Some(key.scope),
            key: Some(key.id),
            tenant: key.tenant.clone(),
            simulations: key.simulations.map(u32::from),
        }
    }
}

/// Everything that a server needs to check keys: the response to `GET /v1/keys/hashes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyList {
    /// The keys, oldest first.
    pub keys: Vec<KeyRecord>,
    /// Always true: a server that cannot confirm this list must refuse all keys.
    pub strict: bool,
}
