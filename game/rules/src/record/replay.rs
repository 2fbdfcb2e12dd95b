//! Replays the moves of a recorded game without verifying its other fields.

use super::{RecordedGame, abridged};
use crate::{Action, Position, RuleOptions, TextError, notation};

const LISTED_MOVES_MAX: usize = 40;

/// The moves of a recorded game, each of them legal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedMoves {
    pub start: Position,
    pub options: RuleOptions,
    pub actions: Vec<Action>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The record is of another version or of rules that are not supported.
    #[error("{what} {recorded}: only {supported} can be read")]
    Unsupported {
        what: &'static str,
        recorded: String,
        supported: String,
    },
    #[error("start position: {0}")]
    Start(#[from] TextError),
    /// A move is malformed or not legal.
    #[error("ply {ply}: `{read}` {problem}; legal: {}", legal.join(" "))]
    Ply {
        /// The zero-based ply number.
        ply: usize,
        /// The text of the move.
        read: String,
        problem: String,
        /// Up to 40 legal moves, followed by a count of the rest.
        legal: Vec<String>,
    },
}

impl RecordedGame {
    /// Plays the record's moves. Hashes, legal lists, positions and the result are checked only by
    /// [`super::verify_game`].
    pub fn replay(&self) -> Result<RecordedMoves, ReplayError> {
        self.supported()
            .map_err(|(what, recorded, supported)| ReplayError::Unsupported {
                what,
                recorded,
                supported,
            })?;
        let options = self.options();
        let start = Position::parse(&self.init, options)?;
        let (mut position, mut actions) = (start.clone(), Vec::new());
        for (ply, recorded) in self.plies.iter().enumerate() {
            actions.push(read(&mut position, ply, &recorded.m)?);
        }
        Ok(RecordedMoves {
            start,
            options,
            actions,
        })
    }
}

impl RecordedMoves {
    /// The position after the first `plies` moves; `None` when there are fewer.
    pub fn position_after(&self, plies: usize) -> Option<Position> {
        let mut position = self.start.clone();
        for &action in self.actions.get(..plies)? {
            position.apply(action);
        }
        Some(position)
    }
}

/// Reads and plays one move.
fn read(position: &mut Position, ply: usize, text: &str) -> Result<Action, ReplayError> {
    let problem = match notation::parse(position, text) {
        Ok(action) => match position.try_apply(action) {
            Ok(()) => return Ok(action),
            Err(_) => "is not legal".to_owned(),
        },
        Err(error) => format!("cannot be read ({error})"),
    };
    let legal = notation::format_all(position, &position.legal_actions());
    Err(ReplayError::Ply {
        ply,
        read: text.chars().take(80).collect(),
        problem,
        legal: abridged(legal, LISTED_MOVES_MAX),
    })
}
