//! How nodes find and call each other: gossip, the messages of calls, and the client that sends them.

pub mod answer;
pub mod client;
pub(crate) mod dial_back;
pub mod gossip;
pub mod protocol;
