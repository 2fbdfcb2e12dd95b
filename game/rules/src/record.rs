//! The JSON format of recorded games, used for the reference engine's games and for saved games.
//!
//! [`verify_game`] checks every field of a record, [`RecordedGame::replay`] uses only its moves, and [`record_game`]
//! creates a record that both accept.

mod replay;
mod verify;
mod write;

use serde::{Deserialize, Serialize};

use crate::{Board, Position, RuleOptions, Seat};

pub use replay::{RecordedMoves, ReplayError};
pub use verify::{Mismatch, MismatchStates, VerifiedGame, verify_game};
pub use write::record_game;

/// A recorded game, one line of a file (`docs/concepts/ringrift.md`, Recorded games).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecordedGame {
    /// The format version, currently 1.
    pub v: u32,
    /// The game's unique name.
    pub id: String,
    /// `standard`, or the family of artificial positions that the start belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    pub board: Board,
    pub players: usize,
    /// A human-readable name of the player or program that chose the moves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    pub rules: RecordedRules,
    /// Canonical text of the start position.
    pub init: String,
    /// The hash of `init`, in hex.
    pub init_hash: String,
    pub plies: Vec<RecordedPly>,
    pub n_plies: usize,
    /// The result; absent when the game was cut off.
    pub end: Option<RecordedEnd>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct RecordedRules {
    pub swap: bool,
    /// Rounds until last-player-standing wins.
    pub lps_rounds: u16,
    /// Rings per player where they differ from the board's.
    pub rings_per_player: Option<usize>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecordedPly {
    /// The zero-based ply number.
    pub n: usize,
    /// Player to move, from 1.
    pub p: u8,
    /// The phase code, such as `MV`.
    pub ph: String,
    /// `f` for a forced bookkeeping move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub k: Option<String>,
    /// Number of legal moves.
    pub nl: usize,
    /// Hash of the legal list.
    pub lh: String,
    /// The legal moves, sorted and space-separated. Absent for forced bookkeeping moves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub l: Option<String>,
    /// The move played.
    pub m: String,
    /// The hash of the position after the move.
    pub h: String,
    /// The canonical text of the position after the move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedEnd {
    /// Winner, from 1.
    pub winner: u8,
    /// The reference engine's reason.
    pub reason: String,
    /// The victory rule that decided the game.
    pub rule: String,
    /// True if rings in hand counted as eliminated.
    pub hand_counted: bool,
    /// The final counts of each seat.
    pub players: Vec<RecordedScore>,
    /// Rank per seat.
    pub rank: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedScore {
    /// Eliminated rings credited.
    pub elim: u16,
    /// The number of territory cells.
    pub terr: u16,
    pub markers: u16,
    /// Rings of its colour on the board.
    pub on_board: u16,
    pub hand: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{head}` does not begin a recorded game: {problem}")]
pub struct UnreadableRecord {
    /// The beginning of the line.
    pub head: String,
    /// The parse error and its position in the line.
    pub problem: String,
}

pub fn parse_game(line: &str) -> Result<RecordedGame, UnreadableRecord> {
    serde_json::from_str(line).map_err(|error| UnreadableRecord {
        head: line.trim().chars().take(60).collect(),
        problem: error.to_string(),
    })
}

impl RecordedGame {
    /// Serialises the record as one line, without a trailing newline.
    pub fn to_line(&self) -> String {
        #[expect(clippy::expect_used, reason = "records hold only plain data")]
        serde_json::to_string(self).expect("a record is JSON")
    }

    /// Checks that the version and rule parameters are supported. The error is (property, recorded value, supported
    /// value).
    fn supported(&self) -> Result<(), (&'static str, String, String)> {
        let (rounds, usual) = (self.rules.lps_rounds, crate::LAST_STANDING_ROUNDS);
        let (what, recorded, supported) = if self.v != 1 {
            ("format version", self.v.to_string(), "1".to_owned())
        } else if rounds != usual {
            let what = "last-player-standing rounds";
            (what, rounds.to_string(), usual.to_string())
        } else if let Some(rings) = self.rules.rings_per_player {
            ("rings per player", rings.to_string(), "default".to_owned())
        } else {
            return Ok(());
        };
        Err((what, recorded, supported))
    }

    fn options(&self) -> RuleOptions {
        let swap = self.rules.swap;
        RuleOptions { swap }
    }
}

/// Keeps the first `most` moves, followed by a count of the rest.
fn abridged(mut moves: Vec<String>, most: usize) -> Vec<String> {
    let more = moves.len().saturating_sub(most);
    moves.truncate(most);
    moves.extend((more > 0).then(|| format!("and {more} more")));
    moves
}

fn hex(hash: u64) -> String {
    format!("{hash:016x}")
}

fn end_of(position: &Position) -> Option<RecordedEnd> {
    let outcome = position.outcome()?;
    let seats = || position.configuration().seats();
    let final_score = |seat: Seat| {
        let score = position.score(seat);
        RecordedScore {
            elim: score.eliminated,
            terr: score.territory,
            markers: position.markers_of(seat).len() as u16,
            on_board: position.rings_on_board(seat),
            hand: score.hand,
        }
    };
    Some(RecordedEnd {
        winner: outcome.winner.number(),
        reason: outcome.rule.reason().to_owned(),
        rule: outcome.rule.name().to_owned(),
        hand_counted: outcome.hand_counted,
        players: seats().map(final_score).collect(),
        rank: seats().map(|seat| outcome.rank(seat)).collect(),
    })
}
