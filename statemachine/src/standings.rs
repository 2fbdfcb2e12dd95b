//! Configurations with their ratings, in two steps: what they follow from is copied out of the state, and the ratings are
//! fitted to the copy. With hundreds of networks that takes a tenth of a second, and nothing is applied while somebody looks
//! at the state.

use std::collections::BTreeMap;

use riftmesh_base::{BlobHash, ConfigurationName};

use crate::job::Player;
use crate::ledger::LedgerTotals;
use crate::models::{Evidence, StoredModel};
use crate::query::{ConfigurationView, ModelView, PlayerRating};
use crate::rating::{Rating, fit};
use crate::state::State;

/// Everybody who played in a configuration, with a rating.
pub type Ratings = BTreeMap<Player, Rating>;

/// Stands for the games that the ratings of a configuration follow from: within one cluster equal versions mean equal
/// ratings. Both numbers only rise, and games are forgotten only when a model is registered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RatingVersion {
    /// Matches counted so far.
    matches: u64,
    /// Models registered so far.
    models: u32,
}

/// A copy of what the ratings of a configuration follow from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RatingInput {
    /// Pairs of players, with the wins of the first and of the second.
    games: Vec<(Player, Player, u64, u64)>,
    /// From a model to the one it was trained from.
    parents: BTreeMap<BlobHash, BlobHash>,
}

impl RatingInput {
    /// The ratings. Takes long where many have played.
    pub fn fit(&self) -> Ratings {
        fit(&self.games, |model| self.parents.get(&model).copied())
    }
}

/// A copy of a configuration, without ratings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigurationCopy {
    /// Its name.
    pub name: ConfigurationName,
    /// The champion.
    pub champion: Option<BlobHash>,
    /// All training data ever accepted.
    pub ledger: LedgerTotals,
    previous: Option<BlobHash>,
    latest: Option<BlobHash>,
    /// Models, oldest first, with the evidence that counts.
    models: Vec<(StoredModel, Evidence)>,
    rows_listed: u64,
}

impl ConfigurationCopy {
    /// The configuration with these ratings.
    pub fn rated(self, ratings: &Ratings) -> ConfigurationView {
        let mut best: BTreeMap<BlobHash, (&Player, &Rating)> = BTreeMap::new();
        for (player, rating) in ratings {
            let Some(model) = player.model() else {
                continue;
            };
            // Among equal numbers of games the later in the order of players counts: the larger budget.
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
    /// Which games the ratings of a configuration follow from now.
    pub fn rating_version(&self, name: &ConfigurationName) -> RatingVersion {
        let known = self.configurations.get(name);
        known.map_or_else(RatingVersion::default, |known| RatingVersion {
            matches: known.pairs.matches(),
            models: known.registry.registered(),
        })
    }

    /// What the ratings of a configuration follow from.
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

    /// A configuration without its ratings.
    pub fn configuration_copy(&self, name: &ConfigurationName) -> Option<ConfigurationCopy> {
        let known = self.configurations.get(name)?;
        let models = known.registry.models();
        let models = models.map(|entry| (entry.clone(), known.registry.evidence(entry)));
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

    /// A configuration at a glance, ratings fitted now. Takes too long for where others wait for the state: a node copies
    /// the two parts, and fits outside.
    pub fn configuration(&self, name: &ConfigurationName) -> Option<ConfigurationView> {
        let copy = self.configuration_copy(name)?;
        Some(copy.rated(&self.rating_input(name).fit()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Script;

    /// The version changes with every game and every model, and with nothing else: a busy queue must not have ratings fitted
    /// anew.
    #[test]
    fn only_games_and_models_make_ratings_old() {
        let name: ConfigurationName = "hex8_2p".parse().unwrap();
        let mut story = Script::new();
        let mut version = |line: &str| {
            story.line(line).unwrap();
            story.state().rating_version(&name)
        };
        let first = version("register hex8_2p a1");
        let played = version("match hex8_2p 01 a1@16:70-24:untrained@16");
        assert!(played > first);
        for line in [
            "match hex8_2p 01 a1@16:70-24:untrained@16",
            "promote hex8_2p a1 over=none",
            "admit n1 worker ; open n1 slots=2",
            "submit self-play hex8_2p x=9",
            "claim s1 2",
            "register square8_2p b1 ; match square8_2p 02 b1@16:70-24:untrained@16",
        ] {
            assert_eq!(version(line), played, "{line}");
        }
        assert!(version("register hex8_2p a2:a1") > played);
    }

    /// The networks that the registry forgets take their games with them.
    #[test]
    fn forgotten_games_make_ratings_old() {
        let name: ConfigurationName = "hex8_2p".parse().unwrap();
        let mut story = Script::new();
        for line in [
            "bounds models_kept=3",
            "register hex8_2p a1 ; register hex8_2p a2:a1 ; register hex8_2p a3:a2",
            "match hex8_2p 01 a1@16:70-24:untrained@16",
        ] {
            story.line(line).unwrap();
        }
        let known = |story: &Script| {
            let state = story.state();
            (state.rating_version(&name), state.rating_input(&name))
        };
        let (version, games) = known(&story);
        story.line("register hex8_2p a4:a3").unwrap();
        let (later_version, fewer) = known(&story);
        assert_ne!(fewer, games);
        assert!(later_version > version);
    }
}
