//! The values of the game that the HTTP API names. They are here so that `api`, and with it a node, needs no crate of
//! the game.

mod configuration;
pub mod requests;
mod temperature;

pub use configuration::{Board, Configuration, PLAYERS_MAX, Seat, UnknownConfiguration};
pub use temperature::{TemperatureContext, TemperatureSchedule, UnknownSchedule};

/// The maximum number of simulations per decision. Larger values are rejected as likely mistakes.
pub const SIMULATIONS_MAX: u32 = 100_000;
