//! The Prometheus text format, and the metrics that every server has.

pub mod exposition;
pub mod http;
pub mod process;
