//! Computes the ratings of a configuration from a copy of its scores.
//!
//! Fitting hundreds of models takes a tenth of a second. It works on a copy because a reader of the state blocks the
//! applying of entries.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, ConfigurationName};

use crate::learning::ledger::LedgerTotals;
use crate::learning::models::rating::{Rating, fit};
use crate::learning::models::{Evidence, StoredModel};
use crate::query::{ConfigurationView, ModelView, PlayerRating};
use crate::queue::job::Player;
use crate::state::State;

/// The rating of each player in a configuration.
pub type Ratings = BTreeMap<Player, Rating>;

/// A cache key for a configuration's ratings: within one cluster, equal versions mean equal ratings. Both counters only
/// increase, and scores change only with a match or a registration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RatingVersion {
    /// The number of matches counted so far.
    matches: u64,
    /// The number of models registered so far.
    models: u32,
}

/// A copy of the data from which a configuration's ratings are fitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RatingInput {
    /// Pairs of players, with the wins of the first and of the second.
    games: Vec<(Player, Player, u64, u64)>,
    /// Maps each model to its parent.
    parents: BTreeMap<BlobHash, BlobHash>,
}

impl RatingInput {
    /// Fits the ratings. This is slow with many players.
    pub fn fit(&self) -> Ratings {
        fit(&self.games, |model| self.parents.get(&model).copied())
    }
}

/// A copy of a configuration, without ratings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigurationCopy {
    /// The configuration's name, such as `hex8_2p`.
    pub name: ConfigurationName,
    /// The current champion, if any.
    pub champion: Option<BlobHash>,
    /// All training data ever accepted.
    pub ledger: LedgerTotals,
    previous: Option<BlobHash>,
    latest: Option<BlobHash>,
    /// The models with their evidence, oldest first.
    models: Vec<(StoredModel, Evidence)>,
    rows_listed: u64,
}

impl ConfigurationCopy {
    /// Returns the configuration with these ratings.
    pub fn rated(self, ratings: &Ratings) -> ConfigurationView {
        let mut best: BTreeMap<BlobHash, (&Player, &Rating)> = BTreeMap::new();
        for (player, rating) in ratings {
            let Some(model) = player.model() else {
                continue;
            };
            // On a tie the later player wins, which is the player with the larger budget.
            let known = best.get(&model);
            if known.is_none_or(|(_, known)| known.games <= rating.games) {
                best.insert(model, (player, rating));
            }
        }
        let models = self.models.into_iter().map(|(entry, evidence)| {
            let hash = entry.record.hash;
            let rated = best.get(&hash);
            ModelView {
                champion: self.champion == Some(hash),
                rating: rated.map(|(player, rating)| player_rating(player, rating)),
                rejected_for: entry.rejected_for(),
                entry: entry.rendered(),
                evidence,
            }
        });
        let models = models.collect();
        let ratings = ratings.iter();
        let mut ratings: Vec<_> = ratings
            .map(|(player, rating)| player_rating(player, rating))
            .collect();
        ratings.sort_by_key(|row| std::cmp::Reverse(row.rating.milli_elo));
        ConfigurationView {
            name: self.name,
            champion: self.champion,
            previous: self.previous,
            latest: self.latest,
            models,
            ratings,
            ledger: self.ledger,
            rows_listed: self.rows_listed,
        }
    }
}

fn player_rating(player: &Player, rating: &Rating) -> PlayerRating {
    PlayerRating {
        player: player.clone(),
        rating: *rating,
    }
}

impl State {
    /// Returns the current cache key for a configuration's ratings.
    pub fn rating_version(&self, name: &ConfigurationName) -> RatingVersion {
        let known = self.configurations.get(name);
        known.map_or_else(RatingVersion::default, |known| RatingVersion {
            matches: known.pairs.matches(),
            models: known.registry.registered(),
        })
    }

    /// Copies the data from which a configuration's ratings are fitted.
    pub fn rating_input(&self, name: &ConfigurationName) -> RatingInput {
        let known = || self.configurations.get(name).into_iter();
        let scores = known().flat_map(|known| known.pairs.scores());
        let games = scores.map(|(a, b, score)| (a.clone(), b.clone(), score.first, score.second));
        let models = known().flat_map(|known| known.registry.models());
        let parents = models.filter_map(|model| Some((model.record.hash, model.record.parent?)));
        RatingInput {
            games: games.collect(),
            parents: parents.collect(),
        }
    }

    /// Returns a configuration without its ratings.
    pub fn configuration_copy(&self, name: &ConfigurationName) -> Option<ConfigurationCopy> {
        let known = self.configurations.get(name)?;
        let models = self.models_with_holders(name).map(|entry| {
            let evidence = known.registry.evidence(&entry);
            (entry, evidence)
        });
        let listed = known.ledger.segments().map(|s| u64::from(s.record.rows));
        Some(ConfigurationCopy {
            name: name.clone(),
            champion: known.registry.champion(),
            previous: known.registry.previous(),
            latest: known.registry.latest(),
            models: models.collect(),
            ledger: known.ledger.totals(),
            rows_listed: listed.sum(),
        })
    }

    /// Returns an overview with freshly fitted ratings. This is too slow to call while the state is locked; use
    /// [`State::configuration_copy`] and [`State::rating_input`] there.
    pub fn configuration(&self, name: &ConfigurationName) -> Option<ConfigurationView> {
        let copy = self.configuration_copy(name)?;
        Some(copy.rated(&self.rating_input(name).fit()))
    }
}
