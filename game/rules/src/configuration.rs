//! What is chosen before a game. Boards, player counts and their thresholds are defined in `base`.

pub use riftmesh_base::game::{Board, Configuration, PLAYERS_MAX, Seat, UnknownConfiguration};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RuleOptions {
    /// The pie rule: in a two-player game player 2 may take player 1's seat as the first thing it does.
    pub swap: bool,
}
