//! The HTTP API of a riftmesh cluster: queries, responses, orders and a client.
//!
//! This crate depends on neither the crates of the game nor the consensus code.

#![warn(missing_docs)]

pub mod answers;
pub mod client;
pub mod data;
pub mod dates;
pub mod diagnosis;
pub mod event_history;
pub mod events;
pub mod files;
pub mod filter;
pub mod history;
pub mod job_text;
pub mod keys;
pub mod model_bundle;
pub mod orders;
pub mod owner_key;
pub mod payload;
pub mod problem;
pub mod restart;
pub mod tasks;
mod text_serde;
pub mod trace;

#[doc(inline)]
pub use riftmesh_base::game::requests as play;
