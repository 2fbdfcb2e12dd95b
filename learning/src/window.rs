//! Selects the games to train on: a window over the newest segments, which grows more slowly than the data. Draws their
//! rows in a reproducible order.

use rand::{Rng, RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use riftmesh_base::{BlobHash, Seed};
use riftmesh_rules::{Configuration, RuleOptions};
use serde::{Deserialize, Serialize};

use crate::record::{GameRecord, SegmentHeader, game_id};
use crate::replay::replay;
use crate::rows::{TrainingRow, rows};

/// The size of the training window.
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
    /// Rows in the window when `total` rows exist.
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

/// A validated game, with the options needed to replay it.
#[derive(Debug, Clone)]
pub struct WindowGame {
    /// Rule options it was played with.
    pub options: RuleOptions,
    /// The id from [`game_id`].
    pub id: BlobHash,
    /// The game's moves and search results.
    pub record: GameRecord,
}

impl WindowGame {
    /// Wraps a `record` from the segment with this `header`.
    pub fn new(header: &SegmentHeader, record: GameRecord) -> Self {
        Self {
            options: RuleOptions { swap: header.swap },
            id: game_id(header.job, record.number),
            record,
        }
    }

    /// True if the game is held out for validation. The split is deterministic and selects about `share` of all games.
    pub fn is_held_out(&self, share: f64) -> bool {
        let [a, b, c, d, ..] = self.id.0;
        let number = u32::from_le_bytes([a, b, c, d]);
        f64::from(number) < share * f64::from(u32::MAX)
    }
}

/// The size of the shuffle buffer in rows. A larger buffer mixes games better but uses more memory.
const POOL_ROWS: usize = 4_096;

/// An endless stream of training rows from a set of games, in an order that depends only on the seed.
///
/// Each pass visits the games in shuffled order. A game is replayed and transformed by a random symmetry, and its rows
/// go into a shuffle buffer. Rows are drawn from the buffer at random, so a batch has few rows of any one game.
#[derive(Debug)]
pub struct RowStream<'a> {
    configuration: Configuration,
    games: &'a [WindowGame],
    /// The number of rows in `games`.
    rows: usize,
    search_share: f32,
    order: Vec<usize>,
    pool: Vec<TrainingRow>,
    rng: Xoshiro256PlusPlus,
}

impl<'a> RowStream<'a> {
    /// Creates a stream over `games`, which must have passed validation.
    pub fn new(configuration: Configuration, games: &'a [WindowGame], seed: Seed) -> Self {
        Self {
            configuration,
            games,
            rows: games.iter().map(|game| game.record.rows()).sum(),
            search_share: 0.0,
            order: Vec::new(),
            pool: Vec::new(),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed.derive("rows", 0).0),
        }
    }

    /// Sets the weight of the search value in the value targets; see [`rows`].
    #[must_use]
    pub fn with_search_share(mut self, share: f32) -> Self {
        self.search_share = share;
        self
    }

    /// Returns the next `count` rows, or an empty vector if the games have no rows.
    pub fn draw(&mut self, count: usize) -> Vec<TrainingRow> {
        if self.rows == 0 {
            return Vec::new();
        }
        // Keep the buffer full, but limit it to one pass over the games unless `count` needs more.
        let target = POOL_ROWS.min(self.rows).max(count);
        (0..count)
            .map(|_| {
                while self.pool.len() < target {
                    self.refill();
                }
                let index = self.rng.random_range(0..self.pool.len());
                self.pool.swap_remove(index)
            })
            .collect()
    }

    fn refill(&mut self) {
        if self.order.is_empty() {
            self.order = (0..self.games.len()).collect();
            shuffle(&mut self.order, &mut self.rng);
        }
        let Some(index) = self.order.pop() else {
            return;
        };
        let game = &self.games[index];
        // Validation already replayed every game, so a failure here means that memory was corrupted.
        match replay(self.configuration, game.options, &game.record) {
            Ok(replayed) => {
                let share = self.search_share;
                self.pool
                    .extend(rows(&game.record, &replayed, share, &mut self.rng));
            }
            Err(reject) => panic!(
                "game {} passed validation but fails to replay: {reject}",
                game.id
            ),
        }
    }
}

fn shuffle<T>(items: &mut [T], rng: &mut impl Rng) {
    for last in (1..items.len()).rev() {
        items.swap(last, rng.random_range(0..=last));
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
