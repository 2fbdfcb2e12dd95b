//! The protocol between a worker and its runners, and the faults that they report.

pub mod fault;
pub mod wire;
