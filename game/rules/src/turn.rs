//! The state of a turn: phase, obligations and the last-player-standing tracker.

use std::fmt::{self, Write};

use crate::{PLAYERS_MAX, Seat};

/// The phases of a turn in the order in which they are visited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// Put rings on the board.
    Placement,
    /// Move a stack, capture with one, or recover.
    Movement,
    /// The stack that moved may capture.
    Capture,
    /// The stack that captured must capture again.
    ChainCapture,
    /// Collapse completed lines of markers.
    Lines,
    /// Claim enclosed regions as territory.
    Territory,
    /// Give up a cap because nothing else could be done.
    ForcedElimination,
    Over,
}

impl Phase {
    pub const ALL: [Self; 8] = [
        Self::Placement,
        Self::Movement,
        Self::Capture,
        Self::ChainCapture,
        Self::Lines,
        Self::Territory,
        Self::ForcedElimination,
        Self::Over,
    ];

    /// The two letters used in records.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Placement => "RP",
            Self::Movement => "MV",
            Self::Capture => "CA",
            Self::ChainCapture => "CC",
            Self::Lines => "LP",
            Self::Territory => "TP",
            Self::ForcedElimination => "FE",
            Self::Over => "GO",
        }
    }

    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|phase| phase.code() == code)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Flags {
    /// A move of this turn changed the board (or swapped seats).
    pub acted: bool,
    /// A line was collapsed and its price, one ring, is due.
    pub line_due: bool,
    /// The turn contains a recovery slide.
    pub recovered: bool,
    /// A region was processed and its price is due.
    pub territory_due: bool,
}

/// Writes the field of the canonical text: the letters of the flags that are set, or `-`.
impl fmt::Display for Flags {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = [
            self.acted,
            self.line_due,
            self.recovered,
            self.territory_due,
        ];
        if !flags.contains(&true) {
            return out.write_char('-');
        }
        let mut set = "alrt".chars().zip(flags).filter(|(_, is_set)| *is_set);
        set.try_for_each(|(letter, _)| out.write_char(letter))
    }
}

/// Tracks the players that had a real action available in recent rounds
/// (`docs/concepts/ringrift.md`, Last player standing).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Tracker {
    /// The seat that opened the current round.
    pub first: Option<Seat>,
    /// For each seat that started a turn in this round, whether it had a real action.
    pub had_action: [Option<bool>; PLAYERS_MAX],
    /// The only seat that had real actions in the last rounds.
    pub exclusive: Option<Seat>,
    /// The number of consecutive rounds in which only `exclusive` had a real action.
    pub rounds: u16,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Score {
    pub hand: u16,
    /// Eliminated rings credited to the player, whatever their colour.
    pub eliminated: u16,
    /// Collapsed cells owned.
    pub territory: u16,
}
