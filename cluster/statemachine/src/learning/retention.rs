//! Bounds the bytes of a configuration's games and models, and says which games are its training window.

use riftmesh_base::ConfigurationName;
use serde::{Deserialize, Serialize};

use crate::files::FileOwner;
use crate::learning::configuration::existing;
use crate::learning::ledger::{Ledger, SegmentEntry};
use crate::learning::models::registry::Registry;
use crate::reply::{Replied, Reply};
use crate::state::State;

/// A retention policy bounds a configuration. The limits are applied once, and only the window is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The serial number of the oldest segment of the training window.
    pub window_start: u64,
    /// Segments before the window are retired, oldest first, while all listed ones have more bytes than this.
    pub game_bytes: u64,
    /// Models are retired, oldest first, while all have more bytes than this. Candidates, the latest model, the
    /// champion and its predecessor stay.
    pub network_bytes: u64,
}

impl Retention {
    fn retires_games(self, ledger: &Ledger) -> bool {
        let oldest = ledger.segments().next();
        oldest.is_some_and(|oldest| oldest.serial < self.window_start)
            && ledger.bytes_listed() > self.game_bytes
    }

    fn retires_models(self, registry: &Registry) -> bool {
        registry.bytes() > self.network_bytes && registry.oldest_judged().is_some()
    }
}

impl State {
    /// True if [`Body::Retain`](crate::Body::Retain) would change a configuration.
    pub fn is_retention_due(&self, name: &ConfigurationName, retention: Retention) -> bool {
        self.configurations.get(name).is_some_and(|known| {
            known.ledger.window_start != retention.window_start
                || retention.retires_games(&known.ledger)
                || retention.retires_models(&known.registry)
        })
    }

    pub(crate) fn retain(&mut self, name: &ConfigurationName, retention: Retention) -> Replied {
        let ledger = &mut existing(&mut self.configurations, name)?.ledger;
        let before = std::mem::replace(&mut ledger.window_start, retention.window_start);
        let moved = before.min(retention.window_start)..before.max(retention.window_start);
        for entry in ledger.range(moved) {
            self.files.own(ledger.file(name, entry));
            self.files
                .disown(entry.record.hash, &owner(name, entry, before));
        }
        let mut excess = ledger.bytes_listed().saturating_sub(retention.game_bytes);
        let mut retired = Vec::new();
        for entry in ledger.range(0..retention.window_start) {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(entry.record.bytes);
            retired.push(entry.record.hash);
        }
        for segment in retired {
            self.retire_segment(name, segment);
        }
        while let Some(registry) = self.configurations.get(name).map(|known| &known.registry)
            && retention.retires_models(registry)
            && let Some(model) = registry.oldest_judged()
        {
            self.retire_model(name, model);
        }
        Ok(Reply::Done)
    }
}

/// Returns the owner of a segment's file if the window starts at `window_start`.
pub(crate) fn owner(
    name: &ConfigurationName,
    entry: &SegmentEntry,
    window_start: u64,
) -> FileOwner {
    if entry.serial < window_start {
        FileOwner::OldGames(name.clone())
    } else {
        FileOwner::Games(name.clone())
    }
}
