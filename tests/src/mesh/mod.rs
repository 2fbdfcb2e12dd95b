//! Simulations of the SWIM membership, with the real agents on a virtual clock.

mod bodies;
mod reclaims;
mod script;
mod simulation;
mod trials;
mod view_table;
mod world;
