//! Distributed locks with fencing tokens.
//!
//! A holder can be paused past the expiry of its lock without noticing. So every acquisition gets a higher token, and
//! the protected resource must refuse tokens below the highest that it has seen. Settings check tokens through
//! [`LockGuard`]; external resources must check them themselves.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use riftmesh_base::{FencingToken, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bounds::LOCKS_MAX;
use crate::cause::{Capacity, Cause, NameKind, Quantity};
use crate::display::under;
use crate::effect::Effect;
use crate::queue::job::lifecycle::{check_full, check_name};
use crate::reply::{Replied, Reply};
use crate::state::State;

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
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acquire { name, owner, ttl } => write!(f, "lock {name} for {owner}, {ttl}"),
            Self::Renew { name, token, ttl } => {
                write!(f, "renew lock {name} {} for {ttl}", under(token))
            }
            Self::Release { name, token } => write!(f, "unlock {name} {}", under(token)),
        }
    }
}

impl Display for LockRecord {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (name, owner, until) = (&self.name, &self.owner, self.until);
        write!(f, "{name}: {owner} {} until {until}", under(&self.token))
    }
}

impl Display for LockGuard {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "holding {} {}", self.name, under(&self.token))
    }
}

/// The locks that are held. A free lock has no entry: its next token is higher anyway, since log positions rise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Locks {
    pub held: BTreeMap<String, LockRecord>,
}

impl State {
    pub(crate) fn lock(&mut self, verb: &LockVerb) -> Replied {
        match verb {
            LockVerb::Acquire { name, owner, ttl } => self.acquire(name, owner, *ttl),
            LockVerb::Renew { name, token, ttl } => self.renew(name, *token, *ttl),
            LockVerb::Release { name, token } => self.unlock(name, *token),
        }
    }

    fn acquire(&mut self, name: &str, owner: &str, ttl: Millis) -> Replied {
        check_name(NameKind::Lock, name)?;
        check_name(NameKind::LockOwner, owner)?;
        Quantity::LockTtl.check(ttl.0)?;
        if let Some(held) = self.locks.held.get(name) {
            return Err(Cause::LockHeld {
                name: name.to_owned(),
                owner: held.owner.clone(),
                retry_after: held.until.since(self.head.now),
            });
        }
        let after = self.locks.held.len() + 1;
        check_full(Capacity::Locks, after, LOCKS_MAX)?;
        let ordinal = u16::try_from(self.tokens_issued).map_err(|_| Cause::TooManyGrants)?;
        self.tokens_issued += 1;
        let token = FencingToken::new(self.head.applied, ordinal);
        let until = self.head.now + ttl;
        let name = name.to_owned();
        let record = LockRecord {
            name: name.clone(),
            owner: owner.to_owned(),
            token,
            since: self.head.now,
            until,
        };
        self.locks.held.insert(name.clone(), record);
        self.effects.push(Effect::LockAcquired { name, token });
        Ok(Reply::Locked { token, until })
    }

    fn renew(&mut self, name: &str, token: FencingToken, ttl: Millis) -> Replied {
        Quantity::LockTtl.check(ttl.0)?;
        self.check_held(name, token)?;
        let mut until = self.head.now + ttl;
        if let Some(record) = self.locks.held.get_mut(name) {
            until = until.max(record.until);
            record.until = until;
        }
        Ok(Reply::Locked { token, until })
    }

    fn unlock(&mut self, name: &str, token: FencingToken) -> Replied {
        self.check_held(name, token)?;
        self.locks.held.remove(name);
        let name = name.to_owned();
        self.effects.push(Effect::LockReleased { name, token });
        Ok(Reply::Done)
    }

    fn check_held(&self, name: &str, token: FencingToken) -> Result<(), Cause> {
        let held = self.locks.held.get(name).map(|record| record.token);
        (held == Some(token)).ok_or_else(|| Cause::LockLost { name: name.into() })
    }

    pub(crate) fn check_guard(&self, guard: Option<&LockGuard>) -> Result<(), Cause> {
        guard.map_or(Ok(()), |guard| self.check_held(&guard.name, guard.token))
    }

    /// Frees the expired locks, the earliest first. Runs before the first command of an entry.
    pub(crate) fn expire_locks(&mut self) {
        let expired = self.locks().filter(|record| record.until <= self.head.now);
        let mut expired = Vec::from_iter(expired.cloned());
        expired.sort_by_key(|record| record.until);
        for LockRecord { name, token, .. } in expired {
            self.locks.held.remove(&name);
            self.effects.push(Effect::LockExpired { name, token });
        }
    }
}
