//! Detects problems of the local node (partitions, stalls, poor health), so that it does not blame peers for them.

use foca::Timer;
use riftmesh_base::{Millis, NodeId};

use super::{Agent, Alarm, STALL_GRACE};
use crate::effect::{MeshEffect, MeshEvent};
use crate::identity::NodeIdentity;

/// A node with at least two peers assumes that it is partitioned after receiving nothing for this long. Even in a mesh
/// of three, a node is probed every 0.7 s.
const CUT_OFF_AFTER: Millis = Millis::from_secs(5);
/// After this much silence, a partitioned node declares its peers down anyway.
const CUT_OFF_MAX: Millis = Millis::from_secs(5 * 60);
/// A node assumes that it cannot be dialled if it gets responses but no incoming requests for this long. Normally its
/// neighbour pings it every second, and other members probe it.
const UNREACHED_AFTER: Millis = Millis::from_secs(15);
/// The delay before [`MeshEvent::Unreached`] is repeated.
const UNREACHED_AGAIN: Millis = Millis::from_secs(5 * 60);
/// Local health recovers by one step per interval, so that only repeated problems accumulate.
const RECOVER_EVERY: Millis = Millis::from_secs(5);
/// The number of members to exchange views with after a stall. Some of them may be down or stalled too.
const EXCHANGES_AFTER_STALL: usize = 3;

impl Agent {
    pub(super) fn record_contact(&mut self, now: Millis) {
        if self.is_cut_off(now) {
            tracing::info!(silence = %now.since(self.heard), "this node was cut off; delaying failure detection");
            // Wait to see whether the partition has healed or only one message got through.
            self.grace_until = self.grace_until.max(now + CUT_OFF_AFTER);
        }
        self.heard = now;
    }

    /// Handles a stall of this process that lasted `late`. Peers probably suspect this node by now, so it exchanges
    /// views with a few of them to refute the suspicion before it times out.
    pub(super) fn handle_stall(&mut self, now: Millis, late: Millis) {
        if now >= self.grace_until {
            tracing::warn!(%late, "this process was frozen; delaying failure detection");
            for _ in 0..EXCHANGES_AFTER_STALL {
                if let Some(member) = self.random_member() {
                    self.exchange(member);
                }
            }
        }
        self.grace_until = now + STALL_GRACE;
        self.update_health(now, LocalHealth::stalled);
    }

    /// Returns true if this node seems to be partitioned from all peers. It must not declare them down then, because
    /// that would spread once the partition heals. With a single peer, it cannot tell which side failed.
    pub(super) fn is_cut_off(&self, now: Millis) -> bool {
        let silence = now.since(self.heard);
        self.core.num_members() >= 2 && (CUT_OFF_AFTER..=CUT_OFF_MAX).contains(&silence)
    }

    /// Periodically emits [`MeshEvent::Unreached`] while peers respond to this node but never contact it.
    pub(super) fn check_reachable(&mut self, now: Millis) {
        let is_answered = now.since(self.heard) < CUT_OFF_AFTER && now >= self.grace_until;
        let is_lonely = self.settings.dial_out || self.core.num_members() == 0;
        if is_answered && !is_lonely && now.since(self.reached) >= UNREACHED_AFTER {
            self.reached = now + UNREACHED_AGAIN;
            self.effects.push(MeshEffect::Notify(MeshEvent::Unreached));
        }
    }

    /// Emits an event if a member has a different pause tolerance, unless that value was the last one reported. A
    /// mismatch matters because the shortest tolerance effectively applies to the whole mesh.
    pub(super) fn compare_tolerance(&mut self, node: NodeId, theirs: Millis) {
        let ours = self.settings.pause_tolerance;
        if theirs != ours && self.other_tolerance != Some(theirs) {
            self.other_tolerance = Some(theirs);
            let event = MeshEvent::ToleranceMismatch { node, theirs, ours };
            self.effects.push(MeshEffect::Notify(event));
        }
    }

    /// Updates local health, which scales this node's timeouts, and schedules its recovery.
    pub(super) fn update_health(&mut self, now: Millis, sign: impl FnOnce(&mut LocalHealth)) {
        let before = self.health;
        sign(&mut self.health);
        if self.health != before
            && let config = self.settings.protocol(self.suspicion_timeout())
            && let Err(error) = self.core.set_config(config)
        {
            tracing::error!(%error, "foca refused its settings");
        }
        if !self.recovering && self.health != LocalHealth::default() {
            self.recovering = true;
            self.schedule(now, RECOVER_EVERY, Alarm::Recover);
        }
    }

    /// Returns the delay for a foca timer. An unhealthy node probes and gossips less often and waits longer for acks.
    /// The scaling is done here because foca's periods cannot be changed at run time.
    pub(super) fn pace(&self, after: Millis, timer: &Timer<NodeIdentity>) -> Millis {
        match timer {
            Timer::ProbeRandomMember(_)
            | Timer::SendIndirectProbe { .. }
            | Timer::PeriodicGossip(_) => self.health.slow(after),
            _ => after,
        }
    }

    /// Returns the suspicion timeout, scaled by local health.
    pub(super) fn suspicion_timeout(&self) -> Millis {
        self.health.stretch(self.settings.pause_tolerance)
    }
}

/// Lifeguard's local health score, from 0 (healthy) to 8. A node that stalls or is often suspected probes less often,
/// and waits longer for acks and refutations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LocalHealth(pub(super) u8);

const WORST: u8 = 8;

impl LocalHealth {
    pub(crate) fn stalled(&mut self) {
        self.0 = (self.0 + 2).min(WORST);
    }

    /// Records that a member wrongly suspected this node.
    pub(crate) fn suspected(&mut self) {
        self.0 = (self.0 + 1).min(WORST);
    }

    pub(crate) fn recover(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Scales the suspicion timeout by a factor of up to 2.
    pub(crate) fn stretch(self, suspicion: Millis) -> Millis {
        Millis(suspicion.0 + suspicion.0 * u64::from(self.0) / u64::from(WORST))
    }

    /// Scales a probe or gossip interval by a factor of up to 9.
    pub(crate) fn slow(self, period: Millis) -> Millis {
        Millis(period.0 * (1 + u64::from(self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_scale_with_health() {
        let mut health = LocalHealth::default();
        assert_eq!(health.stretch(Millis(1_000)), Millis(1_000));
        health.stalled();
        health.suspected();
        assert_eq!(health.stretch(Millis(1_000)), Millis(1_375));
        assert_eq!(health.slow(Millis(1_000)), Millis(4_000));
        for _ in 0..9 {
            health.stalled();
        }
        assert_eq!(health.stretch(Millis(1_000)), Millis(2_000));
        for _ in 0..9 {
            health.recover();
        }
        assert_eq!(health, LocalHealth::default());
    }
}
