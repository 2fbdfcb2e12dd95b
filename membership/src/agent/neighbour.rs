//! Neighbour pings: each member periodically pings the member with the next id.
//!
//! SWIM picks probe targets at random, so about one failure in fifty goes unprobed for seconds. These pings bound the
//! delay: a silent member is suspected within twice [`WATCH_EVERY`], unless the member that pings it has failed too.
//! When many fail at once, their ids form runs. So a member that finds its neighbour silent next pings as many members
//! as it knows suspects, up to [`NEIGHBOURS_MAX`].

use riftmesh_base::Millis;

use super::{Agent, Alarm};
use crate::message::MeshRequest;

/// The ping interval, which is also the ping timeout.
pub(super) const WATCH_EVERY: Millis = Millis::from_secs(1);
/// The neighbour's port is checked if a ping is unanswered for this long. This detects a killed process sooner, and
/// costs only a few packets if the neighbour is just far away.
const CHECK_PORT_AFTER: Millis = Millis(250);
/// The most members that are pinged at once.
const NEIGHBOURS_MAX: usize = 8;

impl Agent {
    /// Suspects the neighbours whose pings are unanswered, then pings the current ones.
    pub(super) fn watch_neighbour(&mut self, now: Millis) {
        if self.left {
            return;
        }
        self.check_reachable(now);
        self.check_relay(now);
        let may_suspect = now >= self.grace_until && !self.lacks_relay() && !self.is_cut_off(now);
        let mut wanted = 1;
        let unanswered = std::mem::take(&mut self.asked);
        for silent in unanswered.into_iter().filter(|_| may_suspect) {
            if self.member(silent.id().node).as_ref() == Some(&silent) {
                self.suspect(now, &silent);
                self.check_port(*silent.id());
            }
            wanted = self.tracker.suspects().clamp(1, NEIGHBOURS_MAX);
        }
        let next = self.tracker.living_after(self.identity().node).take(wanted);
        self.asked = next.filter_map(|next| self.member(next)).collect();
        for asked in self.asked.clone() {
            self.call(self.target(asked.id()), &MeshRequest::Ping);
            self.schedule(now, CHECK_PORT_AFTER, Alarm::NeighbourLate(asked));
        }
        self.schedule(now, WATCH_EVERY, Alarm::Watch);
    }
}
