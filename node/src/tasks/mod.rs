//! Runs background tasks until the node stops, or while it leads.

pub mod leadership;
pub mod watchdog;
