//! Prometheus metrics. `docs/reference/metrics.md` lists them.
//!
//! A scrape reads counters in memory. The numbers that need the replicated state are sampled in the background, so a
//! scrape costs the same however large the state is.

pub(crate) mod cluster;
pub(crate) mod jobs;
pub(crate) mod node;
