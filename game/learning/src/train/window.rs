//! Selects the games to train on: a window over the newest segments, which grows more slowly than the data.

use riftmesh_base::BlobHash;
use riftmesh_rules::RuleOptions;
use serde::{Deserialize, Serialize};

use crate::games::record::{GameRecord, SegmentHeader, game_id};
use crate::games::replay::GameOutline;

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WindowSettings {
    /// The window holds everything until there are this many rows.
    pub floor_rows: u64,
    /// Above `floor_rows`, the window grows as the total row count to this power.
    pub power: f64,
}

impl Default for WindowSettings {
    fn default() -> Self {
        Self {
            floor_rows: 20_000,
            power: 0.7,
        }
    }
}

impl WindowSettings {
    pub fn rows(&self, total: u64) -> u64 {
        if total <= self.floor_rows {
            return total;
        }
        let grown = (total as f64 / self.floor_rows as f64).powf(self.power);
        ((self.floor_rows as f64 * grown) as u64).min(total)
    }

    /// Returns the number of newest segments needed to cover the window. `sizes` holds their row counts, oldest first.
    pub fn segments(&self, sizes: &[u64]) -> usize {
        let wanted = self.rows(sizes.iter().sum());
        let mut covered = 0;
        let newest = sizes.iter().rev().take_while(|size| {
            let needed = covered < wanted;
            covered += **size;
            needed
        });
        newest.count()
    }
}

/// A validated game, with what is needed to build its rows.
#[derive(Debug, Clone)]
pub struct WindowGame {
    pub options: RuleOptions,
    pub id: BlobHash,
    pub record: GameRecord,
    pub outline: GameOutline,
}

impl WindowGame {
    pub fn new(header: &SegmentHeader, record: GameRecord, outline: GameOutline) -> Self {
        Self {
            options: header.options(),
            id: game_id(header.job, record.number),
            record,
            outline,
        }
    }

    pub fn rows(&self) -> usize {
        self.outline.decisions.len()
    }

    /// True if the game is held out for validation. The split is deterministic and selects about `share` of all games.
    pub fn is_held_out(&self, share: f64) -> bool {
        let [a, b, c, d, ..] = self.id.0;
        let number = u32::from_le_bytes([a, b, c, d]);
        f64::from(number) < share * f64::from(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_slower_than_the_data() {
        let window = WindowSettings::default();
        assert_eq!(window.rows(5_000), 5_000);
        assert_eq!(window.rows(20_000), 20_000);
        let (at_forty, at_eighty) = (window.rows(40_000), window.rows(80_000));
        assert!((32_000..33_000).contains(&at_forty), "{at_forty}");
        assert!(at_eighty < 2 * at_forty && at_eighty > at_forty);
    }

    #[test]
    fn newest_segments_cover_the_window() {
        let window = WindowSettings {
            floor_rows: 100,
            power: 0.5,
        };
        assert_eq!(window.segments(&[]), 0);
        assert_eq!(window.segments(&[60, 30]), 2);
        // 400 rows: the window is 200 of them.
        assert_eq!(window.segments(&[100, 100, 100, 100]), 2);
        assert_eq!(window.segments(&[100, 100, 150, 50]), 2);
    }
}
