//! The results of learning for each configuration: its games, models and curves.

pub mod curves;
pub mod data;
pub(crate) mod ledger;
pub mod models;
