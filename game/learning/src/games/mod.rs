//! The records of games, their files and their validation.

pub mod game_validation;
pub mod record;
pub mod replay;
pub mod segment;
