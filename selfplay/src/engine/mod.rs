//! The engine: its models and playing strengths, which `serve` shares, and both ends of its text protocol
//! (`docs/programming/engine.md`).

pub mod command;
pub mod external;
pub mod game;
mod inbox;
pub mod levels;
mod lines;
pub mod models;
pub mod session;
#[cfg(test)]
pub mod tests;

/// The version of the text protocol.
const PROTOCOL: u32 = 1;

/// The size of the search trees that a thread keeps, in simulations times cells of the board. One takes at most about
/// 100 bytes.
pub const TREE_CELLS_MAX: usize = 4 << 20;
