//! The results of learning for each configuration: its games, models and curves.

pub(crate) mod configuration;
pub mod curves;
pub mod data;
pub(crate) mod ledger;
pub mod models;
pub mod retention;
