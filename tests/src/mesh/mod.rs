//! Simulations and experiments for the SWIM membership, with up to thousands of agents.

pub mod lifeguard;
pub mod live;
pub mod plain;
pub mod reclaims;
pub mod trials;
mod view_table;
mod world;

pub use world::{World, address, metadata};

#[cfg(test)]
mod bodies;
#[cfg(test)]
mod script;
#[cfg(test)]
mod simulation;
