//! Boards, player counts, seats, and the constants derived from them (`docs/concepts/ringrift.md`, Boards).
//!
//! The inner loops of the rules call these methods from another crate, so they are marked `#[inline]`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ConfigurationName;

pub const PLAYERS_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Board {
    Square8,
    Square19,
    /// A hexagon of radius 4.
    Hex8,
    /// A hexagon of radius 12.
    Hexagonal,
}

impl Board {
    pub const ALL: [Self; 4] = [Self::Square8, Self::Square19, Self::Hex8, Self::Hexagonal];

    /// The name used in records, such as `hex8`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Square8 => "square8",
            Self::Square19 => "square19",
            Self::Hex8 => "hex8",
            Self::Hexagonal => "hexagonal",
        }
    }

    /// True if cells are hexagons (six directions) rather than squares (eight).
    #[inline]
    pub const fn is_hex(self) -> bool {
        matches!(self, Self::Hex8 | Self::Hexagonal)
    }

    #[inline]
    pub const fn cells(self) -> usize {
        match self {
            Self::Square8 => 64,
            Self::Square19 => 361,
            Self::Hex8 => 61,
            Self::Hexagonal => 469,
        }
    }

    /// Rings every player starts with, whatever the number of players.
    #[inline]
    pub const fn rings_per_player(self) -> usize {
        match self {
            Self::Square8 | Self::Hex8 => 18,
            Self::Square19 => 72,
            Self::Hexagonal => 96,
        }
    }

    /// Shortest run that the reference engine's line detection reports (`B` in the rules).
    #[inline]
    pub const fn detection_base(self) -> usize {
        match self {
            Self::Square8 => 3,
            Self::Square19 | Self::Hex8 | Self::Hexagonal => 4,
        }
    }
}

impl fmt::Display for Board {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Board {
    type Err = UnknownConfiguration;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|board| board.name() == text)
            .ok_or_else(|| UnknownConfiguration(text.chars().take(40).collect()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a configuration: expected square8, square19, hex8 or hexagonal, then `_2p`, `_3p` or `_4p`"
)]
pub struct UnknownConfiguration(pub String);

/// A board with a number of players, written `hex8_2p`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Configuration {
    board: Board,
    players: u8,
}

impl Configuration {
    /// Every configuration there is, small boards and few players first.
    pub const ALL: [Self; 12] = {
        use Board::{Hex8, Hexagonal, Square8, Square19};
        let boards = [Square8, Hex8, Square19, Hexagonal];
        let mut all = [Self {
            board: Square8,
            players: 2,
        }; 12];
        let mut i = 0;
        while i < 12 {
            all[i].board = boards[i / 3];
            all[i].players += (i % 3) as u8;
            i += 1;
        }
        all
    };

    /// Returns the configuration, or `None` unless `players` is 2, 3 or 4.
    #[inline]
    pub const fn new(board: Board, players: usize) -> Option<Self> {
        match players {
            2..=PLAYERS_MAX => Some(Self {
                board,
                players: players as u8,
            }),
            _ => None,
        }
    }

    #[inline]
    pub const fn board(self) -> Board {
        self.board
    }

    #[inline]
    pub const fn players(self) -> usize {
        self.players as usize
    }

    /// The seats in turn order.
    #[inline]
    pub fn seats(self) -> impl DoubleEndedIterator<Item = Seat> + ExactSizeIterator + Clone {
        (0..self.players).map(Seat)
    }

    /// Returns the number of cells in a line (`L` in the rules). A longer run gives the player a choice.
    #[inline]
    pub const fn line_length(self) -> usize {
        match (self.board, self.players) {
            (Board::Square8 | Board::Hex8, 3 | 4) => 3,
            _ => 4,
        }
    }

    /// Shortest run that is processed as a line: on hex8 longer than [`Self::line_length`] with three players or more.
    #[inline]
    pub const fn eligible_length(self) -> usize {
        let (base, length) = (self.board.detection_base(), self.line_length());
        if base > length { base } else { length }
    }

    /// Returns the number of eliminated rings needed to win (`E` in the rules).
    #[inline]
    pub const fn elimination_threshold(self) -> usize {
        // Every product is a multiple of three, so the division is exact.
        self.board.rings_per_player() * (self.players() + 1) / 3
    }

    /// Collapsed cells needed (not sufficient) to win by territory (`T` in the rules).
    #[inline]
    pub const fn territory_threshold(self) -> usize {
        self.board.cells() / self.players() + 1
    }

    /// Rings of all players together.
    #[inline]
    pub const fn rings(self) -> usize {
        self.board.rings_per_player() * self.players()
    }
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}_{}p", self.board, self.players))
    }
}

impl FromStr for Configuration {
    type Err = UnknownConfiguration;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|configuration| configuration.to_string() == text)
            .ok_or_else(|| UnknownConfiguration(text.chars().take(40).collect()))
    }
}

impl From<Configuration> for ConfigurationName {
    fn from(configuration: Configuration) -> Self {
        #[expect(
            clippy::expect_used,
            reason = "every configuration's name is short, lower-case letters, digits and `_`"
        )]
        configuration
            .to_string()
            .parse()
            .expect("a well-formed name")
    }
}

impl TryFrom<&ConfigurationName> for Configuration {
    type Error = UnknownConfiguration;
    fn try_from(name: &ConfigurationName) -> Result<Self, Self::Error> {
        name.as_str().parse()
    }
}

impl Serialize for Configuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Configuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A seat in turn order. It is stored zero-based and displayed one-based.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seat(pub u8);

impl Seat {
    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns the one-based number used in output and records.
    #[inline]
    pub const fn number(self) -> u8 {
        self.0 + 1
    }
}

impl fmt::Display for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_match_the_rules() {
        let table = |f: fn(Configuration) -> usize| Configuration::ALL.map(f);
        assert_eq!(
            table(Configuration::elimination_threshold),
            [18, 24, 30, 18, 24, 30, 72, 96, 120, 96, 128, 160]
        );
        assert_eq!(
            table(Configuration::territory_threshold),
            [33, 22, 17, 31, 21, 16, 181, 121, 91, 235, 157, 118]
        );
        assert_eq!(
            table(Configuration::eligible_length),
            [4, 3, 3, 4, 4, 4, 4, 4, 4, 4, 4, 4]
        );
    }

    #[test]
    fn names_round_trip() {
        for configuration in Configuration::ALL {
            assert_eq!(configuration.to_string().parse(), Ok(configuration));
            assert_eq!(
                Configuration::try_from(&ConfigurationName::from(configuration)),
                Ok(configuration)
            );
        }
        for wrong in ["", "hex8", "hex8_5p", "hex8_1p", "Hex8_2p", "hex8_2p "] {
            assert!(wrong.parse::<Configuration>().is_err(), "{wrong}");
        }
        assert_eq!(Seat(0).to_string(), "1");
    }
}
