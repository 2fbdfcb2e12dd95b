//! The ratings of a configuration, which every answer and chart takes from here.
//!
//! They are in Elo over the first champion. The registry forgets old models with their games, so the fit is tied to the
//! oldest champion that is left, at the rating that the curves have recorded for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_api::data::{RatingRow, RatingsAnswer, WinCount};
use riftmesh_base::mutex::Mutex;
use riftmesh_base::{BlobHash, ConfigurationName, Engine};
use riftmesh_learning::matches::ratings::{Pairing, best_measured, rate};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::Player;
use riftmesh_statemachine::models::{ModelState, StoredModel};
use riftmesh_statemachine::query::PairView;

/// A copy of what the ratings depend on. The fit works on it because a reader of the state blocks its changes.
#[derive(PartialEq)]
pub struct RatingInput {
    name: ConfigurationName,
    pairs: Vec<PairView>,
    models: BTreeMap<BlobHash, Contender>,
    first: Option<u32>,
    /// The last rating that the curves have of each champion.
    recorded: BTreeMap<u32, (i64, u64)>,
}

#[derive(PartialEq)]
struct Contender {
    number: u32,
    player: Player,
    /// The opponent over which it was promoted.
    beaten: Option<Player>,
    is_champion: bool,
    is_rolled_back: bool,
}

impl Contender {
    fn of(entry: &StoredModel) -> Self {
        let player = |model| Player::new(model, Default::default(), entry.evidence.simulations);
        let was_promoted = entry.state != ModelState::Candidate && entry.rejected_for().is_none();
        Self {
            number: entry.number,
            player: player(Some(entry.record.hash)),
            beaten: was_promoted.then(|| player(entry.evidence.opponent)),
            is_champion: entry.state == ModelState::Promoted,
            is_rolled_back: matches!(entry.state, ModelState::RolledBack { .. }),
        }
    }
}

pub struct Ratings {
    input: RatingInput,
    pub table: RatingsAnswer,
    /// Each model's place in the table, at the budget of its promotion match or else at the best known one.
    rows: BTreeMap<u32, usize>,
}

impl RatingInput {
    pub fn of(state: &State, name: &ConfigurationName) -> Self {
        let samples = state.curve(name).iter().map(|point| &point.sample);
        let mut recorded = samples.flat_map(|it| it.champion.zip(it.rating)).peekable();
        let models = state.models(name);
        let models = models.map(|entry| (entry.record.hash, Contender::of(entry)));
        Self {
            name: name.clone(),
            pairs: state.pairs(name),
            models: models.collect(),
            first: recorded.peek().map(|(number, _)| *number),
            recorded: recorded.collect(),
        }
    }

    fn contender(&self, player: &Player) -> Option<&Contender> {
        self.models.get(&player.model()?)
    }

    /// Returns the recorded rating of the first champion, in milli-Elo. All recorded ratings include it.
    fn zero(&self) -> i64 {
        self.first.map_or(0, |first| self.recorded[&first].0)
    }

    /// Returns a champion's recorded Elo and its error.
    fn recorded(&self, number: u32) -> Option<(f64, f64)> {
        let (rating, error) = *self.recorded.get(&number)?;
        let error = if self.first == Some(number) { 0 } else { error };
        let elo = (rating as f64 - self.zero() as f64) / 1e3;
        Some((elo, error as f64 / 1e3))
    }

    fn name(&self, player: &Player) -> String {
        let name = player.to_string();
        match self.contender(player).zip(name.split_once('@')) {
            Some((model, (_, search))) => format!("#{}@{search}", model.number),
            None => name,
        }
    }

    fn pairing<'a>(&self, pair: &'a PairView) -> Pairing<&'a Player> {
        let has_promoted = |player, opponent| {
            let model = self.contender(player);
            model.is_some_and(|it| it.player == *player && it.beaten.as_ref() == Some(opponent))
        };
        let (player, opponent) = (&pair.first, &pair.second);
        Pairing {
            player,
            opponent,
            score: score_of(pair),
            is_promotion: has_promoted(player, opponent) || has_promoted(opponent, player),
        }
    }

    pub fn fit(self) -> Ratings {
        let table = self.table();
        let mut places = Vec::from_iter(table.players.iter().zip(0..));
        places.sort_by_key(|(row, _)| {
            let contender = self.contender(&row.player);
            let is_tested = contender.is_some_and(|it| it.player == row.player);
            (is_tested, -row.elo_error as i64)
        });
        // A model's last row stays.
        let numbered = |(row, at): (&RatingRow, usize)| Some((row.number?, at));
        let (rows, input) = (places.into_iter().filter_map(numbered).collect(), self);
        Ratings { input, table, rows }
    }

    fn table(&self) -> RatingsAnswer {
        let pairings: Vec<_> = self.pairs.iter().map(|pair| self.pairing(pair)).collect();
        let players = pairings.iter().flat_map(|one| [one.player, one.opponent]);
        let mut champions = players
            .filter_map(|player| self.contender(player).filter(|it| it.player == *player))
            .filter(|model| model.beaten.is_some() && !model.is_rolled_back);
        let oldest =
            (champions.clone()).min_by_key(|it| (self.recorded(it.number).is_none(), it.number));
        let reference = oldest.map(|model| &model.player);
        let reference = reference.or_else(|| best_measured(&pairings).copied());
        let recorded = oldest.and_then(|model| self.recorded(model.number));
        let (offset, offset_error) = recorded.unwrap_or_default();
        let champion = champions.find(|model| model.is_champion);
        let near = champion.map(|model| rate(&&model.player, &pairings));
        let wins = |player: &Player, opponent: Player| {
            let score = score(&self.pairs, player, &opponent);
            WinCount::from((score.wins.into(), score.games().into()))
        };
        let fitted = reference.iter().flat_map(|player| rate(player, &pairings));
        let mut players = Vec::from_iter(fitted.map(|(player, rating)| RatingRow {
            name: self.name(player),
            number: self.contender(player).map(|model| model.number),
            champion: self.contender(player).is_some_and(|it| it.is_champion),
            elo: offset + rating.elo,
            // The luck of promotions errs the same way in both parts.
            elo_error: offset_error + rating.standard_error,
            over_champion:
                (near.as_ref()).map(|all| (all[&player].elo, all[&player].standard_error)),
            games: rating.games,
            against_random: wins(player, Player::Random),
            against_heuristic: wins(player, Player::Heuristic),
            against_two_turn: wins(player, Engine::TwoTurn.into()),
            player: player.clone(),
        }));
        players.sort_by(|a, b| b.elo.total_cmp(&a.elo));
        let first = recorded.and(self.first).or(oldest.map(|it| it.number));
        let unnumbered = || self.name(reference.unwrap_or(&Player::Random));
        RatingsAnswer {
            configuration: self.name.clone(),
            reference: first.map_or_else(unnumbered, |number| format!("#{number}")),
            players,
        }
    }
}

impl Ratings {
    /// Returns the row of a model that has played.
    pub fn of_model(&self, number: u32) -> Option<&RatingRow> {
        self.rows.get(&number).map(|at| &self.table.players[*at])
    }

    /// Returns the Elo and error of a present or former champion, also after the registry has dropped it.
    pub fn of_champion(&self, number: u32) -> Option<(f64, f64)> {
        let fitted = self.of_model(number).map(|row| (row.elo, row.elo_error));
        fitted.or_else(|| self.input.recorded(number))
    }

    /// Returns a row's rating as the curves record it.
    pub fn to_record(&self, row: &RatingRow) -> (i64, u64) {
        let rating = milli(row.elo).saturating_add(self.input.zero());
        (rating, milli(row.elo_error).unsigned_abs())
    }
}

pub fn milli(elo: f64) -> i64 {
    (elo * 1e3).round() as i64
}

/// Keeps each configuration's ratings until their input changes.
#[derive(Default)]
pub struct RatingCache(Mutex<BTreeMap<ConfigurationName, Arc<Ratings>>>);

impl RatingCache {
    /// Returns the present ratings. Concurrent callers wait for the same fit.
    pub fn get(&self, raft: &RaftNode, name: &ConfigurationName) -> Arc<Ratings> {
        let mut known = self.0.lock();
        let input = raft.read(|_, state| RatingInput::of(state, name));
        if let Some(ratings) = known.get(name).filter(|ratings| ratings.input == input) {
            return Arc::clone(ratings);
        }
        let ratings = Arc::new(input.fit());
        // A request may name any configuration.
        if !ratings.input.pairs.is_empty() {
            known.insert(name.clone(), Arc::clone(&ratings));
        }
        ratings
    }
}

fn score_of(pair: &PairView) -> MatchScore {
    let games = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
    let (wins, losses) = (games(pair.first_wins), games(pair.second_wins));
    MatchScore::new(wins, losses, &pair.openings.0)
}

/// Returns the score of `player` against `opponent`. `pairs` must be sorted, as the state gives them.
pub fn score(pairs: &[PairView], player: &Player, opponent: &Player) -> MatchScore {
    let wanted = (player.min(opponent), player.max(opponent));
    let found = pairs.binary_search_by(|pair| (&pair.first, &pair.second).cmp(&wanted));
    let mut score = found.map_or_default(|at| score_of(&pairs[at]));
    if player > opponent {
        (score.wins, score.losses) = (score.losses, score.wins);
        score.openings.reverse();
    }
    score
}

#[cfg(test)]
#[path = "rating_tests.rs"]
mod tests;
