//! Self-play, the records of its games, and their validation.

pub mod decision;
pub(crate) mod focus;
pub(crate) mod game_threads;
pub mod game_validation;
pub mod record;
pub mod replay;
pub(crate) mod running_game;
pub mod segment;
pub mod selfplay;
pub(crate) mod values;
