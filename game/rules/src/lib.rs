//! RingRift: board geometry, position, legal actions, apply, victory, notation, perft.
//!
//! Pure: no I/O, no clock, no randomness. It reproduces the public reference engine (synaptent/RingRift, commit
//! `2aa9f89b5d64`) move for move, its quirks included. `docs/concepts/ringrift.md` has the rules, and how games are
//! written down; comments name its sections.

pub mod action;
mod apply;
mod cells;
mod components;
mod content;
pub mod contract;
pub mod diagram;
mod geometry;
mod hash;
mod lines;
mod movement;
pub mod notation;
mod perft;
mod pieces;
mod position;
mod prospects;
mod ranges;
pub mod record;
mod recovery;
mod rows;
mod setup;
mod state;
pub mod symmetry;
mod territory;
mod text;
mod turn;
mod validate;
mod victory;
mod wins;
pub mod words;

pub use action::{Action, Cell};
pub use apply::IllegalAction;
pub use cells::{BitSet, CellIter, CellSet};
pub use content::CellContent;
pub use geometry::{Geometry, Row};
pub use hash::text_hash;
pub use lines::Line;
pub use notation::NotationError;
pub use perft::perft;
pub use pieces::Rings;
pub use position::Position;
pub use riftmesh_base::game::{Board, Configuration, PLAYERS_MAX, Seat, UnknownConfiguration};
pub use setup::PieceSetup;
pub use state::RuleOptions;
pub use symmetry::Symmetry;
pub use territory::ProcessableRegion;
pub use text::TextError;
pub use turn::{Flags, Phase, Score, Tracker};
pub use validate::Inconsistency;
pub use victory::{LAST_STANDING_ROUNDS, Outcome, VictoryRule};
pub use wins::WinFinder;
