//! The reference model and command generator for locks and settings.

use proptest::prelude::*;
use riftmesh_base::{FencingToken, LogIndex, Millis};
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::lock::{LockGuard, LockVerb};
use riftmesh_statemachine::setting::{Expected, SettingWrite};

use crate::reference::{Answer, Answered};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainLock {
    pub name: String,
    pub owner: String,
    pub token: FencingToken,
    pub until: u64,
}

/// The keys that are written. Only the last three are the leader's records.
pub const KEYS: [&str; 5] = [
    "key",
    "health.drain",
    "health.drained.1",
    "health.silence.a",
    "health.told.a",
];

/// The held locks and all writes to settings.
#[derive(Debug, Default)]
pub struct Services {
    pub locks: Vec<PlainLock>,
    pub writes: Vec<(String, Option<String>)>,
    /// The number of writes before level 9, once it is reached.
    pub shared_writes: Option<usize>,
}

impl Services {
    fn held(&self, name: &str) -> Option<&PlainLock> {
        self.locks.iter().find(|lock| lock.name == name)
    }

    fn holds(&self, name: &str, token: FencingToken) -> bool {
        self.held(name).is_some_and(|lock| lock.token == token)
    }

    /// `token` is the one that an acquisition would get.
    pub fn lock(&mut self, verb: &LockVerb, now: u64, token: FencingToken) -> Answered {
        match verb {
            LockVerb::Acquire { name, owner, ttl } => {
                if self.held(name).is_some() {
                    return Err("held");
                }
                let until = now + ttl.0;
                self.locks.push(PlainLock {
                    name: name.clone(),
                    owner: owner.clone(),
                    token,
                    until,
                });
                Ok(Answer::Locked(token, until))
            }
            LockVerb::Renew { name, token, ttl } => {
                let mut locks = self.locks.iter_mut();
                let mine = locks.find(|lock| lock.name == *name && lock.token == *token);
                let lock = mine.ok_or("lock lost")?;
                lock.until = lock.until.max(now + ttl.0);
                Ok(Answer::Locked(*token, lock.until))
            }
            LockVerb::Release { name, token } => {
                if !self.holds(name, *token) {
                    return Err("lock lost");
                }
                self.locks.retain(|lock| lock.name != *name);
                Ok(Answer::Done)
            }
        }
    }

    pub fn is_kept_apart(&self, key: &str) -> bool {
        self.shared_writes.is_some() && KEYS[2..].contains(&key)
    }

    /// Counts the first `count` writes, without those that went to another table than that of `key`.
    fn revision(&self, key: &str, count: usize) -> u64 {
        let counts = |(at, (written, _)): &(usize, &(String, _))| {
            Some(*at) < self.shared_writes || self.is_kept_apart(written) == self.is_kept_apart(key)
        };
        self.writes[..count]
            .iter()
            .enumerate()
            .filter(counts)
            .count() as u64
    }

    /// Returns the revision and value, as the last write left them.
    pub fn setting(&self, key: &str) -> Option<(u64, String)> {
        let at = self
            .writes
            .iter()
            .rposition(|(written, _)| written == key)?;
        Some((self.revision(key, at + 1), self.writes[at].1.clone()?))
    }

    pub fn write(&mut self, write: &SettingWrite) -> Answered {
        if let Some(guard) = &write.guard
            && !self.holds(&guard.name, guard.token)
        {
            return Err("lock lost");
        }
        let found = self.setting(&write.key).map(|(revision, _)| revision);
        let fits = match write.expected {
            Expected::Any => true,
            Expected::Absent => found.is_none(),
            Expected::Revision(wanted) => found == Some(wanted),
        };
        if !fits {
            return Err("conflict");
        }
        if write.value.is_none() && found.is_none() {
            return Err("unknown");
        }
        self.writes.push((write.key.clone(), write.value.clone()));
        Ok(Answer::Revision(
            self.revision(&write.key, self.writes.len()),
        ))
    }
}

#[derive(Debug, Clone)]
pub enum ServiceAction {
    Acquire {
        name: u8,
        owner: u8,
        ttl: u64,
    },
    Renew {
        name: u8,
        invalid: bool,
        ttl: u64,
    },
    Release {
        name: u8,
        invalid: bool,
    },
    Write {
        key: u8,
        value: Option<u8>,
        expected: u8,
        guard: Option<(u8, bool)>,
    },
}

pub fn service_action() -> impl Strategy<Value = ServiceAction> {
    let invalid = || prop::bool::weighted(0.2);
    let write = (
        0..KEYS.len() as u8,
        prop::option::weighted(0.8, 0u8..4),
        0u8..6,
        prop::option::weighted(0.2, (0u8..3, invalid())),
    );
    prop_oneof![
        5 => (0u8..3, 0u8..2, 1_000u64..40_000).prop_map(|(name, owner, ttl)| ServiceAction::Acquire { name, owner, ttl }),
        4 => (0u8..3, invalid(), 1_000u64..40_000).prop_map(|(name, invalid, ttl)| ServiceAction::Renew { name, invalid, ttl }),
        4 => (0u8..3, invalid()).prop_map(|(name, invalid)| ServiceAction::Release { name, invalid }),
        5 => write.prop_map(|(key, value, expected, guard)| ServiceAction::Write { key, value, expected, guard }),
    ]
}

pub fn service_body(action: &ServiceAction, services: &Services) -> Body {
    let lock = |name: u8| format!("lock-{name}");
    let token = |name: u8, invalid: bool| {
        let held = services.held(&lock(name)).filter(|_| !invalid);
        held.map_or(FencingToken::new(LogIndex(1), 9), |held| held.token)
    };
    Body::Lock(match action.clone() {
        ServiceAction::Acquire { name, owner, ttl } => LockVerb::Acquire {
            name: lock(name),
            owner: format!("owner-{owner}"),
            ttl: Millis(ttl),
        },
        ServiceAction::Renew { name, invalid, ttl } => LockVerb::Renew {
            name: lock(name),
            token: token(name, invalid),
            ttl: Millis(ttl),
        },
        ServiceAction::Release { name, invalid } => LockVerb::Release {
            name: lock(name),
            token: token(name, invalid),
        },
        ServiceAction::Write {
            key,
            value,
            expected,
            guard,
        } => {
            let key = KEYS[usize::from(key)].to_owned();
            let revision = services.setting(&key).map(|(revision, _)| revision);
            return Body::WriteSetting(SettingWrite {
                value: value.map(|value| format!("value {value}")),
                expected: match expected {
                    0..3 => Expected::Any,
                    3 => Expected::Absent,
                    4 => Expected::Revision(revision.unwrap_or(1)),
                    _ => Expected::Revision(u64::from(expected)),
                },
                author: "somebody".to_owned(),
                guard: guard.map(|(name, invalid)| LockGuard {
                    name: lock(name),
                    token: token(name, invalid),
                }),
                key,
            });
        }
    })
}
