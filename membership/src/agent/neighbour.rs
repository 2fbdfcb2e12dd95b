//! Neighbour pings: each member periodically pings the member with the next id.
//!
//! SWIM picks probe targets at random, so about one failure in fifty goes unprobed for seconds. These pings bound the
//! delay: a silent member is suspected within twice [`WATCH_EVERY`], unless the member that pings it has failed too.

use foca::Member;
use riftmesh_base::{Millis, encode};

use super::{Agent, Alarm};
use crate::effect::MeshEffect;
use crate::identity::NodeIdentity;
use crate::message::MeshRequest;

/// The ping interval, which is also the ping timeout.
pub(super) const WATCH_EVERY: Millis = Millis::from_secs(1);
/// The neighbour's port is checked if a ping is unanswered for this long. This detects a killed process sooner, and
/// costs only a few packets if the neighbour is just far away.
const LOOK_AFTER: Millis = Millis(250);

impl Agent {
    /// Suspects the neighbour if the last ping is unanswered, then pings the current neighbour.
    pub(super) fn watch_neighbour(&mut self, now: Millis) {
        if self.left {
            return;
        }
        self.look_for_visitors(now);
        self.look_for_relayed(now);
        let is_to_blame = now >= self.steady_from && !self.is_deaf() && !self.is_cut_off(now);
        if let Some(silent) = self.asked.take()
            && is_to_blame
            && self.member(silent.id().node).as_ref() == Some(&silent)
        {
            self.suspect(now, &silent);
            self.look_at_port(*silent.id());
        }
        let next = self.tracker.living_after(self.identity().node).next();
        self.asked = next.and_then(|next| self.member(next));
        if let Some(asked) = &self.asked {
            let to = self.target(asked.id());
            let body = encode(&MeshRequest::Ping).into();
            let late = Alarm::NeighbourLate(asked.clone());
            self.effects.push(MeshEffect::Exchange { to, body });
            self.schedule(now, LOOK_AFTER, late);
        }
        self.schedule(now, WATCH_EVERY, Alarm::Watch);
    }

    /// Checks the neighbour's port if the ping is still unanswered.
    pub(super) fn neighbour_late(&mut self, asked: &Member<NodeIdentity>) {
        if self.asked.as_ref() == Some(asked) {
            self.look_at_port(*asked.id());
        }
    }

    /// Records the ack of a neighbour ping.
    pub(super) fn heard_of_neighbour(&mut self, life: NodeIdentity) {
        self.asked.take_if(|asked| *asked.id() == life);
    }
}
