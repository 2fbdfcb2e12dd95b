//! Per-peer traffic counters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Traffic exchanged with one peer since the endpoint was opened, over both incoming and outgoing connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerTraffic {
    /// Bytes sent, in UDP datagrams.
    pub bytes_sent: u64,
    /// Bytes received, in UDP datagrams.
    pub bytes_received: u64,
    /// Calls made to the peer, including blob requests.
    pub calls_made: u64,
    /// Calls received from the peer, including blob requests and refused calls.
    pub calls_answered: u64,
    /// Gossip datagrams sent, including those sent over a stream.
    pub datagrams_sent: u64,
    /// Gossip datagrams received, including those sent over a stream.
    pub datagrams_received: u64,
}
