//! Relay selection for dial-out nodes, which cannot accept incoming connections.

use std::net::SocketAddr;

use rand::seq::SliceRandom;
use riftmesh_base::{Millis, NodeId};
use riftmesh_transport::{Target, relayed};

use super::{Agent, Alarm, STALL_GRACE};
use crate::effect::MeshEffect;
use crate::identity::NodeIdentity;
use crate::track::{reach, relay_of};

const CANDIDATES_MAX: usize = 8;
/// A relay is abandoned if no other member has reached this node through it for this long, because they probably cannot
/// dial it. With two other members, about one message per second is expected.
const USELESS_AFTER: Millis = Millis::from_secs(10);
/// The retry delay after no candidate accepted.
const SEEK_AGAIN: Millis = Millis::from_secs(1);

impl Agent {
    /// Returns the target for messages to a member, through its relay if it has one.
    pub(super) fn target(&self, identity: &NodeIdentity) -> Target {
        let store = self.announcements.store();
        let relay = relay_of(identity, store.announcement_of(identity.node));
        reach(identity, relay)
    }

    /// Returns true for a dial-out node without a relay. It receives no acks, so it must not declare members down.
    pub(super) fn lacks_relay(&self) -> bool {
        self.settings.dial_out && self.own.relay.is_none()
    }

    /// Starts a relay search among the seeds and members, then among the peers from a previous run if there are too
    /// few.
    pub(super) fn seek_relay(&mut self) {
        if self.left || !self.lacks_relay() {
            return;
        }
        let own = self.identity().node;
        let mut members: Vec<_> = self
            .core
            .iter_members()
            .map(|member| *member.id())
            .filter(|identity| identity.node != own && !identity.is_dial_out())
            .map(|identity| self.target(&identity))
            .collect();
        members.shuffle(&mut self.rng);
        let mut candidates: Vec<Target> = Vec::new();
        let seeds = self.foreign_seeds().into_iter().map(Target::any_node_at);
        let mut met: Vec<_> = self.saved_peers().collect();
        met.shuffle(&mut self.rng);
        let all = seeds.take(CANDIDATES_MAX / 2).chain(members).chain(met);
        for candidate in all {
            let known = candidates.iter().any(|c| c.address == candidate.address);
            // Skip candidates whose address cannot be encoded in a relayed address.
            let usable = relayed::through(candidate.address, own).is_some()
                && !self.useless_relays.contains(&candidate.address);
            if usable && !known && candidates.len() < CANDIDATES_MAX {
                candidates.push(candidate);
            }
        }
        self.effects.push(MeshEffect::SeekRelay { candidates });
    }

    pub(super) fn is_relay(&self, node: NodeId) -> bool {
        self.own.relay.is_some() && self.tracker.address(node) == self.own.relay
    }

    /// Abandons the relay if no member reaches this node through it, for example because it is behind the same NAT.
    pub(super) fn check_relay(&mut self, now: Millis) {
        if let Some(relay) = self.own.relay
            && self.core.num_members() > 2
            && now >= self.grace_until
            && now.since(self.reached) >= USELESS_AFTER
        {
            tracing::warn!(%relay, "no member reaches this node through its relay; looking for another relay");
            self.useless_relays.insert(relay);
            self.own.relay = None;
            self.seek_relay();
        }
    }

    /// Handles the result of a relay search, or the loss of the relay.
    pub(super) fn relayed(&mut self, now: Millis, relay: Option<SocketAddr>) {
        let had_one = !self.lacks_relay();
        self.own.relay = relay;
        match relay {
            Some(_) => {
                self.reached = now;
                self.own.version += 1;
                self.publish(now);
                // Allow time to repeat the probes whose acks were lost while there was no relay.
                self.grace_until = now + STALL_GRACE;
                self.seek(now, 0);
            }
            None if had_one => self.seek_relay(),
            None => {
                // A relay that other members cannot reach is still better than none.
                self.useless_relays.clear();
                self.schedule(now, SEEK_AGAIN, Alarm::SeekRelay);
            }
        }
    }
}
