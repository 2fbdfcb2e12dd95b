//! Refutes announcements that carry this node's id but came from an earlier run or were forged. Members accept the
//! newest announcement, so this node publishes a newer one.

use std::net::SocketAddr;

use riftmesh_base::Millis;
use riftmesh_transport::relayed;

use super::Agent;
use crate::effect::MeshEffect;
use crate::identity::NodeIdentity;

/// The largest generation jump that this node makes to refute an announcement: ten years, since generations follow the
/// wall clock in milliseconds. Without a limit, a forged generation could exhaust the counter.
const GENERATION_JUMP_MAX: u64 = 10 * 366 * 24 * 3_600_000;
/// Above this version a node starts a new generation, so that the version cannot overflow.
const VERSION_MAX: u32 = u32::MAX / 2;

/// Returns the highest generation that a node of generation `own` accepts. It leaves room for a peer that has jumped by
/// `GENERATION_JUMP_MAX`.
pub(crate) const fn max_plausible_generation(own: u64) -> u64 {
    own.saturating_add(2 * GENERATION_JUMP_MAX)
}

impl Agent {
    /// Publishes a newer announcement, or starts a new generation, if a conflicting one could supersede this node's
    /// own.
    pub(super) fn refute(&mut self, now: Millis) {
        let foreign = self.announcements.store().foreign.take();
        let own = self.identity();
        let noted = self.member_changes.lock().members.get(&own.node).cloned();
        let lived = noted
            .map(|member| *member.id())
            .filter(|identity| identity.generation > own.generation);
        if let Some(identity) = lived {
            self.twin_address = self.address_of_twin(&identity).or(self.twin_address);
        }
        let foreign = foreign.max(lived.map(|identity| (identity.generation, 0)));
        let Some((generation, version)) = foreign.filter(|_| !self.left) else {
            return;
        };
        tracing::warn!(
            generation,
            version,
            "received a conflicting announcement with this node's id"
        );
        let leap = generation.saturating_sub(self.own.generation);
        match version.checked_add(1) {
            Some(newer) if leap == 0 && newer <= VERSION_MAX => {
                self.own.version = newer;
                self.publish(now);
            }
            _ if leap <= GENERATION_JUMP_MAX => {
                self.effects.push(MeshEffect::Renew { floor: generation })
            }
            _ => tracing::warn!(
                generation,
                "not refuting an announcement with an implausibly high generation"
            ),
        }
    }

    /// Notes the address if a peer lists this node's id elsewhere, in any generation. Gossip alone is not enough: two
    /// twins can each be told to rejoin, for ever, before either receives the other's address.
    pub(super) fn note_possible_twin(&mut self, listed: &NodeIdentity) {
        let own = self.identity();
        if listed.node == own.node && listed.address != own.address {
            self.twin_address = self.address_of_twin(listed).or(self.twin_address);
        }
    }

    fn address_of_twin(&self, identity: &NodeIdentity) -> Option<SocketAddr> {
        if !identity.is_dial_out() {
            return Some(identity.address);
        }
        let relay = self.announcements.store().foreign_relay?;
        relayed::through(relay, identity.node)
    }
}
