//! API keys. The state holds their hashes and rights, never the keys themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::num::NonZeroU32;

use riftmesh_base::{ApiKeyId, BlobHash, Millis, Scope};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TrustEvent;
use super::rate::RequestRate;
use super::table::same_secret;
use crate::cause::{Cause, NameKind};
use crate::check_label;
use crate::effect::Effect;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The maximum number of keys. Expired and revoked keys make room for new ones.
pub const KEYS_MAX: usize = 1_024;
const KEY_NAME_BYTES_MAX: usize = 64;

/// The stored form of an API key. Times are wall-clock milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyRecord {
    /// The key's public id.
    pub id: ApiKeyId,
    /// The BLAKE3 hash of the key's text. A key has 256 random bits, so the hash does not help to guess it.
    pub hash: BlobHash,
    /// A name for people. It may be empty and need not be unique.
    pub name: String,
    /// The requests that the key may make.
    pub scope: Scope,
    /// The tenant whose tasks the key sees, and to whom its jobs belong. A `submit` key that is made without one gets
    /// its name, or its id if that is no name for a tenant.
    pub tenant: Option<String>,
    /// The limit on requests, which each server counts by itself.
    pub rate: Option<RequestRate>,
    /// The maximum number of search simulations in one request for a move.
    pub simulations: Option<NonZeroU32>,
    /// The creation time.
    pub created: Millis,
    /// The expiry time, if the key has one.
    pub expires: Option<Millis>,
    /// True if the key was revoked.
    pub revoked: bool,
}

impl KeyRecord {
    pub fn check_active(&self, now: Millis) -> Result<(), KeyFault> {
        if self.revoked {
            return Err(KeyFault::Revoked(self.id));
        }
        match self.expires {
            Some(expires) if expires <= now => Err(KeyFault::Expired(self.id)),
            _ => Ok(()),
        }
    }

    pub fn lacks_tenant(&self) -> bool {
        self.scope == Scope::Submit && self.tenant.is_none()
    }

    /// Gives a `submit` key without a tenant one of its own: its name, or its id if that is taken or no tenant's name.
    pub(super) fn settle_tenant(&mut self, taken: &BTreeSet<String>) {
        if !self.lacks_tenant() {
            return;
        }
        let fits = check_label(NameKind::Tenant, &self.name).is_ok() && !taken.contains(&self.name);
        self.tenant = Some(if fits {
            self.name.clone()
        } else {
            self.id.to_string()
        });
    }

    fn check_fields(&self) -> Result<(), KeyFault> {
        if self.name.len() > KEY_NAME_BYTES_MAX || self.name.contains(char::is_control) {
            return Err(KeyFault::InvalidName);
        }
        match &self.tenant {
            Some(_) if self.scope == Scope::Admin => Err(KeyFault::AdminWithTenant),
            Some(tenant) => {
                check_label(NameKind::Tenant, tenant).map_err(|_| KeyFault::InvalidTenant)
            }
            None => Ok(()),
        }
    }
}

/// A change to the API keys. Repeating it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeyVerb {
    /// Adds a key.
    Create(KeyRecord),
    /// Revokes a key permanently.
    Revoke(ApiKeyId),
    /// Adds a key and ends another one, atomically.
    Rotate {
        /// The key to end. It must not be revoked.
        old: ApiKeyId,
        /// Its successor.
        new: KeyRecord,
        /// The time for which both keys work. `None` revokes the old key at once.
        grace: Option<Millis>,
    },
}

impl Display for KeyVerb {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(new) => write!(f, "create {} key {}", new.scope, new.id),
            Self::Revoke(id) => write!(f, "revoke key {id}"),
            Self::Rotate { old, new, .. } => write!(f, "replace key {old} by {}", new.id),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyFault {
    /// No key has this id, or the secret is wrong.
    #[error("key {0} is not known; `riftmesh key list` shows the keys")]
    Unknown(ApiKeyId),
    #[error("key {0} has expired; `riftmesh key rotate {0}` replaces it")]
    Expired(ApiKeyId),
    #[error("key {0} was revoked; `riftmesh key create` makes a new one")]
    Revoked(ApiKeyId),
    #[error("another key has the id {0}; choose a random id")]
    IdTaken(ApiKeyId),
    #[error("there are {KEYS_MAX} active keys already; revoke one first")]
    Full,
    #[error("the name of a key has at most {KEY_NAME_BYTES_MAX} bytes and no control characters")]
    InvalidName,
    #[error(
        "the name of a tenant has 1 to {} printable ASCII characters and no spaces",
        crate::bounds::LABEL_BYTES_MAX
    )]
    InvalidTenant,
    /// A tenant would suggest a limit that the key can lift.
    #[error(
        "an admin key can create other keys, so a tenant cannot limit it; use the scope submit"
    )]
    AdminWithTenant,
}

/// A new key is named like a tenant, and its maker has not said whether it belongs there.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "there is a tenant {0} already; add `--tenant {0}` to give the key its jobs and limits, or name another tenant"
)]
pub struct TenantTaken(String);

/// Encoded as a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<KeyRecord>", into = "Vec<KeyRecord>")]
pub struct KeyTable(BTreeMap<ApiKeyId, KeyRecord>);

impl From<Vec<KeyRecord>> for KeyTable {
    fn from(records: Vec<KeyRecord>) -> Self {
        Self(records.into_iter().map(|key| (key.id, key)).collect())
    }
}

impl From<KeyTable> for Vec<KeyRecord> {
    /// Lists the keys, oldest first.
    fn from(table: KeyTable) -> Self {
        let mut records: Self = table.0.into_values().collect();
        records.sort_by_key(|key| key.created);
        records
    }
}

impl KeyTable {
    /// Gives each `submit` key a tenant that is not `taken`.
    pub(super) fn give_tenants(&mut self, taken: &BTreeSet<String>) {
        for key in self.0.values_mut() {
            key.settle_tenant(taken);
        }
    }

    pub fn name(&self, id: ApiKeyId) -> Option<&str> {
        let name = self.0.get(&id)?.name.as_str();
        Some(name).filter(|name| !name.is_empty())
    }

    /// `now` is wall-clock time.
    pub fn verify(
        &self,
        id: ApiKeyId,
        hash: BlobHash,
        now: Millis,
    ) -> Result<&KeyRecord, KeyFault> {
        let known = self.0.get(&id).filter(|key| same_secret(key.hash, hash));
        let key = known.ok_or(KeyFault::Unknown(id))?;
        key.check_active(now).map(|()| key)
    }

    /// Returns the change's event, unless it was a repeat. A refused change leaves the table as it was.
    pub fn apply(&mut self, verb: &KeyVerb) -> Result<Option<TrustEvent>, KeyFault> {
        let event = match verb {
            KeyVerb::Create(new) | KeyVerb::Rotate { new, .. }
                if self.0.get(&new.id) == Some(new) =>
            {
                None
            }
            KeyVerb::Create(new) => {
                self.insert(new)?;
                Some(TrustEvent::KeyCreated { id: new.id })
            }
            &KeyVerb::Revoke(id) => {
                let key = self.0.get_mut(&id).ok_or(KeyFault::Unknown(id))?;
                let was_revoked = std::mem::replace(&mut key.revoked, true);
                (!was_revoked).then_some(TrustEvent::KeyRevoked { id })
            }
            KeyVerb::Rotate { old, new, grace } => {
                self.rotate(*old, new, *grace)?;
                Some(TrustEvent::KeyRotated {
                    old: *old,
                    new: new.id,
                })
            }
        };
        Ok(event)
    }

    fn rotate(
        &mut self,
        old: ApiKeyId,
        new: &KeyRecord,
        grace: Option<Millis>,
    ) -> Result<(), KeyFault> {
        if self.0.get(&old).ok_or(KeyFault::Unknown(old))?.revoked {
            return Err(KeyFault::Revoked(old));
        }
        self.insert(new)?;
        let end = grace.map(|grace| Millis(new.created.0.saturating_add(grace.0)));
        self.0.entry(old).and_modify(|key| match end {
            Some(end) => key.expires = Some(key.expires.map_or(end, |own| own.min(end))),
            None => key.revoked = true,
        });
        Ok(())
    }

    fn insert(&mut self, new: &KeyRecord) -> Result<(), KeyFault> {
        new.check_fields()?;
        if self.0.contains_key(&new.id) {
            return Err(KeyFault::IdTaken(new.id));
        }
        if self.0.len() >= KEYS_MAX {
            let has_ended = |key: &&KeyRecord| key.check_active(new.created).is_err();
            let ended = self.0.values().filter(has_ended);
            let oldest = ended.min_by_key(|key| key.created).map(|key| key.id);
            self.0.remove(&oldest.ok_or(KeyFault::Full)?);
        }
        self.0.insert(new.id, new.clone());
        Ok(())
    }
}

impl State {
    pub fn api_keys(&self) -> &KeyTable {
        &self.keys
    }

    /// Gives a new `submit` key without a tenant its name as one, unless the state knows that tenant or it
    /// `has_events`. A repeated key gets the same again.
    pub fn settle_tenant(&self, new: &mut KeyRecord, has_events: bool) -> Result<(), TenantTaken> {
        if let Some(known) = self.keys.0.get(&new.id) {
            new.tenant.clone_from(&known.tenant);
            return Ok(());
        }
        new.settle_tenant(&BTreeSet::new());
        let is_named = new.tenant.as_ref() == Some(&new.name);
        if is_named && (has_events || self.tenants_in_use().contains(&new.name)) {
            return Err(TenantTaken(new.name.clone()));
        }
        Ok(())
    }

    pub(super) fn tenants_in_use(&self) -> BTreeSet<String> {
        let of_jobs = self.queue.records().map(|job| &job.terms.tenant);
        let of_keys = self.keys.0.values().filter_map(|key| key.tenant.as_ref());
        let of_removed = self.tasks.deleted.iter().map(|label| &label.tenant);
        let all = of_jobs
            .chain(of_removed)
            .chain(self.tenants.shares.keys())
            .chain(of_keys);
        BTreeSet::from_iter(all).into_iter().cloned().collect()
    }

    pub(super) fn change_keys(&mut self, verb: &KeyVerb) -> Replied {
        let event = self.keys.apply(verb).map_err(Cause::Key)?;
        self.effects.extend(event.map(Effect::Trust));
        Ok(Reply::Done)
    }
}
