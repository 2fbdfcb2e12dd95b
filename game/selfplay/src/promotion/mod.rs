//! The conditions for promotion, and the choice of networks for self-play and training.

pub mod baseline;
pub mod gate;
pub mod lineage;
