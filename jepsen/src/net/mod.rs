//! Node isolation and the simulated network between nodes.

pub mod end;
mod frame;
pub mod masquerade;
pub mod namespace;
pub mod rule;
pub mod sandbox;
pub mod sniffer;
mod tap;
pub mod wire;

use clap::ValueEnum;

/// The way nodes are isolated. The user must choose, because an automatic fallback would silently omit faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Isolation {
    /// Each node has its own network namespace and small disk. Needs root and iproute2.
    Namespaces,
    /// Nodes run on loopback and communicate through the harness's proxy ports. Disk faults are skipped, and a run that
    /// requests them has the verdict unknown.
    Loopback,
}

impl std::fmt::Display for Isolation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.to_possible_value().ok_or(std::fmt::Error)?.get_name())
    }
}
