//! The reference model and command generator for API keys. A run is too short to fill the table.

use proptest::prelude::*;
use riftmesh_base::{ApiKeyId, BlobHash, Millis, Scope};
use riftmesh_statemachine::State;
use riftmesh_statemachine::trust::keys::{KeyFault, KeyRecord, KeyVerb};

use crate::reference::{Answer, Answered};

/// The number of ids that commands use. It is small, so that they often collide.
const IDS: u64 = 6;
const BAD_NAME: &str = "two\nlines";
const BAD_TENANT: &str = "two words";

/// The keys, in the order of their creation.
#[derive(Debug, Default)]
pub struct PlainKeys(Vec<KeyRecord>);

impl PlainKeys {
    fn position(&self, id: ApiKeyId) -> Result<usize, &'static str> {
        self.0.iter().position(|key| key.id == id).ok_or("conflict")
    }

    pub fn run(&mut self, verb: &KeyVerb) -> Answered {
        match verb {
            KeyVerb::Create(new) | KeyVerb::Rotate { new, .. } if self.0.contains(new) => {}
            KeyVerb::Create(new) => self.add(new)?,
            KeyVerb::Revoke(id) => {
                let at = self.position(*id)?;
                self.0[at].revoked = true;
            }
            KeyVerb::Rotate { old, new, grace } => {
                let at = self.position(*old)?;
                if self.0[at].revoked {
                    return Err("conflict");
                }
                self.add(new)?;
                let old = &mut self.0[at];
                let end = grace.map(|grace| new.created + grace);
                old.expires = old.expires.into_iter().chain(end).min();
                old.revoked = grace.is_none();
            }
        }
        Ok(Answer::Done)
    }

    fn add(&mut self, new: &KeyRecord) -> Result<(), &'static str> {
        let faults = [
            new.name == BAD_NAME,
            new.tenant.as_deref() == Some(BAD_TENANT),
            new.tenant.is_some() && new.scope == Scope::Admin,
            self.position(new.id).is_ok(),
        ];
        if faults.contains(&true) {
            return Err("conflict");
        }
        self.0.push(new.clone());
        Ok(())
    }

    fn verify(&self, id: ApiKeyId, hash: BlobHash, now: Millis) -> Result<&KeyRecord, KeyFault> {
        match self.0.iter().find(|key| key.id == id && key.hash == hash) {
            None => Err(KeyFault::Unknown(id)),
            Some(key) if key.revoked => Err(KeyFault::Revoked(id)),
            Some(key) if key.expires.is_some_and(|end| end <= now) => Err(KeyFault::Expired(id)),
            Some(key) => Ok(key),
        }
    }

    /// No generated tenant has the name of a key.
    pub fn give_tenants(&mut self) {
        for key in self.0.iter_mut().filter(|key| key.scope == Scope::Submit) {
            key.tenant.get_or_insert_with(|| key.name.clone());
        }
    }

    pub fn compare(&self, state: &State) {
        let table = state.api_keys();
        let mut known = self.0.clone();
        known.sort_by_key(|key| (key.created, key.id));
        assert_eq!(Vec::from(table.clone()), known);
        for key in &known {
            let end = key.expires.unwrap_or(Millis(1_000));
            let wrong = BlobHash([0xff; 32]);
            for (hash, now) in [
                (key.hash, Millis(end.0 - 1)),
                (key.hash, end),
                (wrong, Millis(0)),
            ] {
                assert_eq!(
                    table.verify(key.id, hash, now),
                    self.verify(key.id, hash, now)
                );
            }
        }
    }
}

/// Generates a key. Half of them depend on their id alone, so that commands are repeated.
fn key() -> impl Strategy<Value = KeyRecord> {
    let plain = |id| KeyRecord {
        id: ApiKeyId(id),
        hash: BlobHash::of(&id.to_le_bytes()),
        name: String::new(),
        scope: Scope::Read,
        tenant: None,
        rate: None,
        simulations: None,
        created: Millis(10),
        expires: id.is_multiple_of(2).then_some(Millis(30)),
        revoked: false,
    };
    let name = prop_oneof![6 => Just("laptop"), 1 => Just(BAD_NAME)];
    let scope = prop::sample::select(Scope::ALL.to_vec());
    let tenant = prop::option::of(prop_oneof![4 => Just("blue"), 1 => Just(BAD_TENANT)]);
    let times = (1u64..40, prop::option::of(1u64..60));
    let varied = (0..IDS, name, scope, tenant, times).prop_map(
        move |(id, name, scope, tenant, (created, expires))| KeyRecord {
            name: name.to_owned(),
            scope,
            tenant: tenant.map(str::to_owned),
            created: Millis(created),
            expires: expires.map(Millis),
            ..plain(id)
        },
    );
    prop_oneof![(0..IDS).prop_map(plain), varied]
}

pub fn key_verb() -> impl Strategy<Value = KeyVerb> {
    let id = || (0..IDS).prop_map(ApiKeyId);
    let grace = prop::option::weighted(0.7, (0u64..40).prop_map(Millis));
    prop_oneof![
        3 => key().prop_map(KeyVerb::Create),
        1 => id().prop_map(KeyVerb::Revoke),
        3 => (id(), key(), grace).prop_map(|(old, new, grace)| KeyVerb::Rotate { old, new, grace }),
    ]
}
