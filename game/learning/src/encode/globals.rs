//! The places of the globals that depend on the board or the number of players.

use riftmesh_rules::{Configuration, PLAYERS_MAX};

/// The first of the flags for two, three and four players.
pub(super) const PLAYERS: usize = 10;
/// The first of the boards' flags.
const BOARDS: usize = PLAYERS + PLAYERS_MAX - 1;
/// The flag for lines of three cells.
pub const SHORT_LINES: usize = SLOTS - 1;
/// The first of the numbers that describe each slot's player.
pub const SLOTS: usize = 18;
/// The count of these numbers for one slot.
pub const PER_SLOT: usize = 8;
/// The first flag of each group that singles out a player: the last one standing, the opener and the decider.
pub const SLOT_FLAGS: [usize; 3] = [50, 55, 59];

/// Returns the flags that `configuration` sets for its number of players and for its board.
pub fn flags_of(configuration: Configuration) -> [usize; 2] {
    [
        PLAYERS + configuration.players() - 2,
        BOARDS + configuration.board() as usize,
    ]
}
