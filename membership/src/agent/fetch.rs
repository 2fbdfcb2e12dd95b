//! Fetches missing metadata bodies, one small request at a time, from any member that may have them.
//!
//! In a large mesh only a few members ask the body's owner and the rest ask each other, so that the owner is not
//! flooded. Received bodies are verified by hash.

use bytes::Bytes;
use rand::RngExt;
use rand::seq::IteratorRandom;
use riftmesh_base::{BlobHash, Millis, encode};

use super::{Agent, Alarm};
use crate::bodies::{BODIES_PER_CALL, BODY_BYTES_MAX};
use crate::message::{MeshReply, MeshRequest};
use crate::metadata::within;

const FETCH_EVERY: Millis = Millis(500);
/// The maximum backoff after unsuccessful requests, as a multiple of the interval.
const FETCH_SLOWDOWN_MAX: u64 = 10;
/// The approximate number of members that fetch metadata directly from its owner in each interval.
const OWNER_FETCHERS: usize = 32;

impl Agent {
    /// Replaces this node's metadata body and announces its hash.
    pub(super) fn publish_body(&mut self, now: Millis, bytes: Bytes) {
        if let Err(error) = within("body", bytes.len(), BODY_BYTES_MAX) {
            return tracing::error!(%error, "could not publish this node's metadata");
        }
        let hash = BlobHash::of(&bytes);
        if self.own.body == Some(hash) {
            return;
        }
        self.bodies.keep(self.own.node, hash, bytes, now);
        self.own.body = Some(hash);
        self.own.version += 1;
        self.publish(now);
    }

    pub(super) fn want_bodies(&mut self, now: Millis) {
        if self.fetching || self.left || self.bodies.missing().is_empty() {
            return;
        }
        self.fetching = true;
        let jitter = Millis(self.rng.random_range(0..=FETCH_EVERY.0));
        self.schedule(now, jitter, Alarm::Fetch);
    }

    /// Requests missing bodies, and reschedules itself until none is missing.
    pub(super) fn fetch_bodies(&mut self, now: Millis) {
        let missing = self.bodies.missing();
        let wanted = missing.iter().choose(&mut self.rng);
        let Some((&owner, &hash)) = wanted.filter(|_| !self.left) else {
            self.fetching = false;
            self.failed_fetches = 0;
            return;
        };
        let members = self.core.num_members().max(1);
        // Skip the owner on every second retry, because it may be reachable only by other members.
        let asks_owner = self.failed_fetches.is_multiple_of(2)
            && self.rng.random_range(0..members) < OWNER_FETCHERS;
        let identities = self.core.iter_members().map(|member| *member.id());
        let identity = identities
            .filter(|identity| asks_owner == (identity.node == owner))
            .choose(&mut self.rng);
        let partner = identity.map(|identity| self.target(&identity));
        let rest = self.bodies.missing().values().copied();
        let rest = rest
            .filter(|other| *other != hash)
            .sample(&mut self.rng, BODIES_PER_CALL - 1);
        let hashes = [hash].into_iter().chain(rest).collect();
        if let Some(to) = partner {
            self.call(to, &MeshRequest::Bodies { hashes });
        }
        self.failed_fetches += 1;
        let slowdown = self.failed_fetches.min(FETCH_SLOWDOWN_MAX);
        self.schedule(now, Millis(FETCH_EVERY.0 * slowdown), Alarm::Fetch);
    }

    pub(super) fn answer_bodies(&self, hashes: &[BlobHash]) -> Result<Bytes, String> {
        let asked = hashes.len();
        if asked > BODIES_PER_CALL {
            return Err(format!(
                "{asked} bodies were requested; the limit per call is {BODIES_PER_CALL}"
            ));
        }
        Ok(encode(&MeshReply::Bodies(self.bodies.select(hashes))).into())
    }

    /// Stores each received body whose hash matches a missing one.
    pub(super) fn learn_bodies(&mut self, now: Millis, bodies: Vec<Vec<u8>>) {
        if bodies.len() > BODIES_PER_CALL {
            let count = bodies.len();
            return tracing::warn!(count, "an answer with too many bodies was refused");
        }
        // Several nodes may announce the same hash, and a response may contain duplicates.
        let missing = self.bodies.missing().clone();
        for bytes in bodies {
            if let Err(error) = within("body", bytes.len(), BODY_BYTES_MAX) {
                tracing::warn!(%error, "a body was refused");
                continue;
            }
            let (hash, bytes) = (BlobHash::of(&bytes), Bytes::from(bytes));
            // Nothing matches if the body is corrupt or has already been received.
            for (node, _) in missing.iter().filter(|(_, wanted)| **wanted == hash) {
                self.bodies.keep(*node, hash, bytes.clone(), now);
                self.failed_fetches = 0;
            }
        }
    }
}
