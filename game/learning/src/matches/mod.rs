//! Players, the matches between them, and their ratings.

pub mod analysis;
pub mod arena;
pub mod ratings;
pub mod restrictions;
pub mod stats;
