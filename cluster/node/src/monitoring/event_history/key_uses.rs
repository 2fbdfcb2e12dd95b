//! Hands the orders that came with an API key from the leader to its recorder. The log has no field for the key, so no
//! other voter can record it.

use std::sync::Arc;

use riftmesh_api::event_history::StoredEvent;
use riftmesh_base::Millis;
use riftmesh_base::time::wall_clock;

use super::describe;
use crate::runtime::mutex::Mutex;

/// The most events that wait for a recorder whose disk is slow.
const WAITING_MAX: usize = 4_096;

/// The events that are not recorded yet. Clones share them.
#[derive(Clone, Default)]
pub struct KeyUses(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    events: Vec<StoredEvent>,
    /// The time of the first event that found no room.
    lost_from: Option<Millis>,
}

impl KeyUses {
    /// Adds an event without waiting for the disk.
    pub fn add(&self, event: StoredEvent) {
        let mut waiting = self.0.lock();
        if waiting.events.len() < WAITING_MAX {
            waiting.events.push(event);
        } else {
            waiting.lost_from.get_or_insert(event.unix_ms);
        }
    }

    /// Removes and returns the events, followed by a gap if some were dropped.
    pub fn take(&self) -> Vec<StoredEvent> {
        let mut waiting = std::mem::take(&mut *self.0.lock());
        if let Some(from) = waiting.lost_from {
            let why = "orders came faster than they were written";
            waiting.events.push(describe::gap(from, wall_clock(), why));
        }
        waiting.events
    }
}
