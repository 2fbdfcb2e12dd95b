//! Validates games before training. A game whose record contradicts the rules is rejected with a reason. An unusual
//! game is accepted and counted.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::path::PathBuf;

use riftmesh_base::{BlobHash, JobId};
use riftmesh_rules::Configuration;
use serde::{Deserialize, Serialize};

use super::record::{GameRecord, RULES_VERSION, SegmentHeader, game_id};
use super::replay::{GameDefect, ReplayedGame, entropy, replay};
use super::segment::{SegmentError, SegmentIndex};
use crate::encode::codec::CODEC_VERSION;
use crate::net::weights::SEATS;

/// An anomaly that is reported but does not exclude a game from training.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GameFlag {
    /// Fewer than ten decisions.
    Short,
    /// The mean entropy of the policy targets is below 0.05.
    Certain,
}

impl fmt::Display for GameFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A seat that wins more often than this multiple of its fair share is reported.
const SHARES_MAX: f64 = 1.3;

pub fn flags(game: &GameRecord) -> Vec<GameFlag> {
    const DECISIONS_FEW: usize = 10;
    const ENTROPY_LOW: f64 = 0.05;
    let mut flags = Vec::new();
    if game.decisions.len() < DECISIONS_FEW {
        flags.push(GameFlag::Short);
    }
    let rows = game.decisions.iter().filter(|decision| decision.is_row());
    let entropies: Vec<f64> = rows
        .map(|row| entropy(row.policy.iter().map(|entry| entry.1)))
        .collect();
    let mean = entropies.iter().sum::<f64>() / entropies.len().max(1) as f64;
    if !entropies.is_empty() && mean < ENTROPY_LOW {
        flags.push(GameFlag::Certain);
    }
    flags
}

/// Validates each game once before training and counts the results.
#[derive(Debug, Default)]
pub struct GameValidator {
    /// Ids with final positions, because imported games of another cluster have the same job ids.
    seen: HashSet<(BlobHash, u64)>,
    pub accepted: u64,
    /// The number of rejected games, by reason. A damaged segment counts as one.
    pub rejected: BTreeMap<GameDefect, u64>,
    pub flagged: BTreeMap<GameFlag, u64>,
    pub wins: [u64; SEATS],
    /// The job and number of the first game rejected for each reason, for debugging.
    pub samples: BTreeMap<GameDefect, (JobId, u64)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GameValidationReport {
    pub accepted: u64,
    /// The number of rejected games, by reason. A damaged segment counts as one.
    pub rejected: BTreeMap<GameDefect, u64>,
    /// The job and number of the first game rejected for each reason.
    pub samples: BTreeMap<GameDefect, (JobId, u64)>,
    pub flagged: BTreeMap<GameFlag, u64>,
    /// A seat that wins unusually often. See [`GameValidator::favoured_seat`].
    pub favoured_seat: Option<usize>,
}

impl GameValidationReport {
    pub(crate) fn add(&mut self, later: Self) {
        self.accepted += later.accepted;
        for (defect, count) in later.rejected {
            *self.rejected.entry(defect).or_default() += count;
        }
        for (defect, sample) in later.samples {
            self.samples.entry(defect).or_insert(sample);
        }
        for (flag, count) in later.flagged {
            *self.flagged.entry(flag).or_default() += count;
        }
        self.favoured_seat = self.favoured_seat.or(later.favoured_seat);
    }

    /// True if nothing was rejected. Flagged games and a favoured seat do not count.
    pub fn is_clean(&self) -> bool {
        self.rejected.is_empty()
    }
}

impl fmt::Display for GameValidationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} games accepted", self.accepted)?;
        for (reject, count) in &self.rejected {
            write!(f, ", {count} refused: {reject}")?;
            if let Some((job, game)) = self.samples.get(reject) {
                write!(f, " (first game {game} of {job})")?;
            }
        }
        for (flag, count) in &self.flagged {
            write!(f, ", {count} odd: {flag}")?;
        }
        match self.favoured_seat {
            Some(seat) => write!(f, ", seat {seat} wins over {SHARES_MAX} times its share"),
            None => Ok(()),
        }
    }
}

impl GameValidator {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn report(self, players: usize) -> GameValidationReport {
        GameValidationReport {
            favoured_seat: self.favoured_seat(players),
            accepted: self.accepted,
            rejected: self.rejected,
            samples: self.samples,
            flagged: self.flagged,
        }
    }

    /// Checks that a segment was written by a compatible program for this configuration. A refusal is counted once for
    /// each of its `games`.
    pub fn admit_segment(
        &mut self,
        header: &SegmentHeader,
        games: usize,
        configuration: Configuration,
    ) -> Result<(), GameDefect> {
        let reject = if header.rules != RULES_VERSION {
            GameDefect::RulesVersion
        } else if header.codec != CODEC_VERSION {
            GameDefect::CodecVersion
        } else if header.configuration.as_str() != configuration.to_string() {
            GameDefect::WrongConfiguration
        } else {
            return Ok(());
        };
        *self.rejected.entry(reject).or_default() += games.max(1) as u64;
        Err(reject)
    }

    /// Replays a game and compares the outcome with its record. A rejection is counted, and the first for each reason
    /// is kept as a sample.
    pub fn admit_game(
        &mut self,
        header: &SegmentHeader,
        configuration: Configuration,
        game: &GameRecord,
    ) -> Result<ReplayedGame, GameDefect> {
        self.admit_replayed(header, game, replay(configuration, header.options(), game))
    }

    /// Like [`Self::admit_game`], for a game that the caller has replayed, perhaps on another thread.
    pub(crate) fn admit_replayed<T>(
        &mut self,
        header: &SegmentHeader,
        game: &GameRecord,
        replayed: Result<T, GameDefect>,
    ) -> Result<T, GameDefect> {
        let id = (game_id(header.job, game.number), game.end);
        let result = if self.seen.insert(id) {
            replayed
        } else {
            Err(GameDefect::Duplicate)
        };
        match &result {
            Ok(_) => {
                self.accepted += 1;
                self.wins[usize::from(game.winner)] += 1;
                for flag in flags(game) {
                    *self.flagged.entry(flag).or_default() += 1;
                }
            }
            Err(reject) => {
                self.count(*reject);
                let sample = (header.job, game.number);
                self.samples.entry(*reject).or_insert(sample);
            }
        }
        result
    }

    /// Returns a seat that wins more than 1.3 times its fair share of at least 500 games. That can be a bug, but
    /// good play on `hex8_2p` also favours the second seat that much.
    pub fn favoured_seat(&self, players: usize) -> Option<usize> {
        const GAMES_MIN: u64 = 500;
        let bound = SHARES_MAX * self.accepted as f64 / players as f64;
        let favoured = self.wins.iter().position(|wins| *wins as f64 > bound);
        favoured.filter(|_| self.accepted >= GAMES_MIN)
    }

    pub fn count(&mut self, reject: GameDefect) {
        *self.rejected.entry(reject).or_default() += 1;
    }

    /// Indexes the segments in the files at `paths`, without the damaged files.
    pub(crate) fn index(&mut self, paths: &[PathBuf]) -> Result<Vec<SegmentIndex>, SegmentError> {
        let mut segments = Vec::new();
        for path in paths {
            let indexed = self.unless_damaged(SegmentIndex::of_file(path))?;
            segments.extend(indexed.unwrap_or_default());
        }
        Ok(segments)
    }

    /// Returns what was read, or counts it as damaged and returns `None`. Other errors are passed on.
    pub(crate) fn unless_damaged<T>(
        &mut self,
        read: Result<T, SegmentError>,
    ) -> Result<Option<T>, SegmentError> {
        match read {
            Err(error) if error.is_damage() => {
                self.count(GameDefect::Damaged);
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seat_bias_is_reported_after_500_games() {
        let mut gate = GameValidator::new();
        (gate.accepted, gate.wins) = (400, [400, 0, 0, 0]);
        assert_eq!(gate.favoured_seat(2), None);
        (gate.accepted, gate.wins) = (600, [200, 400, 0, 0]);
        assert_eq!(gate.favoured_seat(2), Some(1));
        (gate.accepted, gate.wins) = (600, [260, 340, 0, 0]);
        assert_eq!(gate.favoured_seat(2), None);
        gate.wins = [0, 600, 0, 0];
        assert!(gate.report(2).is_clean());
    }

    #[test]
    fn report_lists_all_findings() {
        let mut gate = GameValidator::new();
        gate.accepted = 600;
        assert!(gate.report(2).is_clean());
        let mut gate = GameValidator::new();
        (gate.accepted, gate.wins) = (600, [200, 400, 0, 0]);
        gate.count(GameDefect::Damaged);
        gate.rejected.insert(GameDefect::Duplicate, 2);
        gate.samples.insert(GameDefect::Duplicate, (JobId(7), 3));
        gate.flagged.insert(GameFlag::Short, 1);
        let report = gate.report(2);
        assert!(!report.is_clean());
        assert_eq!(
            report.to_string(),
            "600 games accepted, 1 refused: damaged, 2 refused: duplicate (first game 3 of j7), 1 odd: short, seat 1 wins over \
             1.3 times its share"
        );
    }
}
