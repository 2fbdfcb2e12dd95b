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
const LEAP_MAX: u64 = 10 * 366 * 24 * 3_600_000;
/// Above this version a node starts a new generation, so that the version cannot overflow.
const VERSION_MAX: u32 = u32::MAX / 2;

/// Returns the highest generation that a node of generation `own` accepts. It leaves room for a peer that has jumped by
/// `LEAP_MAX`.
pub(crate) const fn latest_life(own: u64) -> u64 {
    own.saturating_add(2 * LEAP_MAX)
}

impl Agent {
    /// Publishes a newer announcement, or starts a new generation, if a conflicting one could supersede this node's
    /// own.
    pub(super) fn refute(&mut self, now: Millis) {
        let foreign = self.announcements.book().take_foreign();
        let own = self.identity();
        let lived = self.notes.life_of(own.node);
        let lived = lived.filter(|life| life.generation > own.generation);
        if let Some(life) = lived {
            self.rival = self.place_of_rival(&life).or(self.rival);
        }
        let foreign = foreign.max(lived.map(|life| (life.generation, 0)));
        let Some((generation, version)) = foreign.filter(|_| !self.left) else {
            return;
        };
        tracing::warn!(
            generation,
            version,
            "somebody else spoke in this node's name"
        );
        let leap = generation.saturating_sub(self.own.generation);
        match version.checked_add(1) {
            Some(newer) if leap == 0 && newer <= VERSION_MAX => {
                self.own.version = newer;
                self.publish(now);
            }
            _ if leap <= LEAP_MAX => self.effects.push(MeshEffect::Renew { floor: generation }),
            _ => tracing::warn!(
                generation,
                "no node has lived that often; it is not outdone"
            ),
        }
    }

    fn place_of_rival(&self, life: &NodeIdentity) -> Option<SocketAddr> {
        if !life.is_dial_out() {
            return Some(life.address);
        }
        let relay = self.announcements.book().foreign_relay()?;
        relayed::through(relay, life.node)
    }

    /// Takes the address at which a higher generation of this node was last reported. The report may be stale, forged,
    /// or from a process started from a copy of this node's data directory.
    pub(crate) fn take_rival(&mut self) -> Option<SocketAddr> {
        self.rival.take()
    }
}
