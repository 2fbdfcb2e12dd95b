//! Match results, summed per pair of players.

use std::collections::BTreeMap;

use imbl::{OrdSet, Vector};
use riftmesh_base::{BlobHash, ConfigurationName};
use serde::{Deserialize, Serialize};

use crate::effect::Effect;
use crate::form::added;
use crate::queue::job::output::check_match;
use crate::queue::job::{MatchRecord, Openings, Player};
use crate::reply::{Replied, Reply};
use crate::state::State;

/// The scores of a configuration. When the table is full, the pair that played least recently is evicted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pairs {
    /// The smaller player of a pair comes first.
    pub scores: BTreeMap<(Player, Player), PairScore>,
    pub matches: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PairScore {
    pub first: u64,
    pub second: u64,
    /// The number of the pair's last match.
    last: u64,
    /// The pair's openings, by the wins of the first player.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub openings: Openings,
}

impl Pairs {
    fn count(&mut self, result: &MatchRecord, kept: usize) {
        self.matches += 1;
        let (wins, losses) = (u64::from(result.wins), u64::from(result.losses));
        let (a, b) = (result.candidate.clone(), result.opponent.clone());
        let (pair, first, second, openings) = if a < b {
            ((a, b), wins, losses, result.openings.clone())
        } else {
            ((b, a), losses, wins, result.openings.reversed())
        };
        let score = self.scores.entry(pair).or_default();
        score.openings.add(&openings);
        score.first += first;
        score.second += second;
        score.last = self.matches;
        while self.scores.len() > kept
            && let Some((idle, _)) = self.scores.iter().min_by_key(|(_, score)| score.last)
        {
            self.scores.remove(&idle.clone());
        }
    }

    pub fn drop_model(&mut self, model: BlobHash) {
        self.scores
            .retain(|(a, b), _| a.model() != Some(model) && b.model() != Some(model));
    }
}

/// The ids of the most recently reported matches, for deduplication.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MatchIds {
    order: Vector<BlobHash>,
    #[serde(skip)]
    known: OrdSet<BlobHash>,
}

impl MatchIds {
    /// Remembers `id`; false if it was known.
    fn insert(&mut self, id: BlobHash, kept: usize) -> bool {
        if self.known.insert(id).is_some() {
            return false;
        }
        self.order.push_back(id);
        while self.order.len() > kept
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_consistent(&self) -> bool {
        self.known.len() == self.order.len() && self.order.iter().all(|id| self.known.contains(id))
    }

    pub fn rebuild(&mut self) {
        self.known = self.order.iter().copied().collect();
    }
}

impl State {
    pub(crate) fn report_match(
        &mut self,
        id: BlobHash,
        name: &ConfigurationName,
        result: &MatchRecord,
    ) -> Replied {
        check_match(result)?;
        self.configuration_mut(name)?;
        if self.matches.insert(id, self.head.bounds.matches_kept) {
            self.count_match(name, result);
        }
        Ok(Reply::Done)
    }

    /// Counts a tenant's match for the ratings alone. A model's score against a baseline can decide a promotion or a
    /// rollback, so such a match counts for nothing.
    pub(crate) fn rate_match(&mut self, name: &ConfigurationName, result: &MatchRecord) {
        let players = [&result.candidate, &result.opponent];
        let is_model = |player: &Player| matches!(player, Player::Model { .. });
        let is_baseline = |player: &Player| matches!(player, Player::Random | Player::Heuristic);
        if !(players.into_iter().any(is_model) && players.into_iter().any(is_baseline)) {
            self.count_pair(name, result);
        }
    }

    /// Counts a match for the ratings and, if it qualifies, as evidence for a promotion.
    pub(crate) fn count_match(&mut self, name: &ConfigurationName, result: &MatchRecord) {
        self.count_pair(name, result);
        if let Some(configuration) = self.configurations.get_mut(name) {
            configuration.registry.count_evidence(result);
        }
    }

    fn count_pair(&mut self, name: &ConfigurationName, result: &MatchRecord) {
        let kept = self.head.bounds.pairs_kept;
        let Some(configuration) = self.configurations.get_mut(name) else {
            return;
        };
        configuration.pairs.count(result, kept);
        self.effects.push(Effect::MatchCounted {
            configuration: name.clone(),
            games: result.wins + result.losses,
        });
    }
}
