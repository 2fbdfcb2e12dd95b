//! Distributed locks with fencing tokens.
//!
//! A holder can be paused past the expiry of its lock without noticing. So every acquisition gets a higher token, and
//! the protected resource must refuse tokens below the highest that it has seen. Settings check tokens through
//! [`LockGuard`]; external resources must check them themselves.

pub(crate) mod table;

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{FencingToken, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::display::token_position;

/// An operation on a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LockVerb {
    /// Acquires a free lock with a new token. Refused while the lock is held, even by the same owner, because a
    /// restarted process must not share the lock with its predecessor.
    Acquire {
        /// The lock's name: 1 to `NAME_BYTES_MAX` bytes of printable ASCII without spaces.
        name: String,
        /// The holder's name, for display. It has the same limits as `name`.
        owner: String,
        /// The time to live in cluster time, from `LOCK_TTL_MIN` to `LOCK_TTL_MAX`.
        ttl: Millis,
    },
    /// Extends the lock. The expiry never moves earlier.
    Renew {
        /// The lock's name.
        name: String,
        /// The token it was acquired under.
        token: FencingToken,
        /// The new time to live, counted from now.
        ttl: Millis,
    },
    /// Releases the lock before it expires.
    Release {
        /// The lock's name.
        name: String,
        /// The token it was acquired under.
        token: FencingToken,
    },
}

/// A lock that is currently held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockRecord {
    /// The lock's name.
    pub name: String,
    /// The holder's name.
    pub owner: String,
    /// The fencing token. Higher than that of every earlier holder.
    pub token: FencingToken,
    /// Cluster time at which it was acquired.
    pub since: Millis,
    /// Cluster time at which it is free again unless it is renewed.
    pub until: Millis,
}

/// A condition on a command: it is refused unless the lock is held under this very token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockGuard {
    /// The lock's name.
    pub name: String,
    /// The token the sender holds it under.
    pub token: FencingToken,
}

impl Display for LockVerb {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Acquire { name, owner, ttl } => write!(f, "lock {name} for {owner}, {ttl}"),
            Self::Renew { name, token, ttl } => {
                write!(
                    f,
                    "renew lock {name} under {} for {ttl}",
                    token_position(*token)
                )
            }
            Self::Release { name, token } => {
                write!(f, "unlock {name} under {}", token_position(*token))
            }
        }
    }
}

impl Display for LockRecord {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let (name, owner, until) = (&self.name, &self.owner, self.until);
        write!(
            f,
            "{name}: {owner} under {} until {until}",
            token_position(self.token)
        )
    }
}

impl Display for LockGuard {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(
            f,
            "holding {} under {}",
            self.name,
            token_position(self.token)
        )
    }
}
