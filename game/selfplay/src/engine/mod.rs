//! Both ends of the engine's text protocol (`docs/programming/engine.md`).

pub mod command;
mod encoding;
pub mod external;
mod inbox;
mod lines;
pub mod session;
#[cfg(test)]
pub mod tests;

pub use riftmesh_play::{game, levels, models};

const PROTOCOL: u32 = 1;

/// The size of the search trees that a thread keeps, in simulations times cells of the board. One takes at most about
/// 100 bytes.
pub const TREE_CELLS_MAX: usize = 4 << 20;
