//! Messaging between nodes. Payloads are opaque to this crate.
//!
//! Each node has one QUIC endpoint, secured by mutual TLS 1.3 with the cluster's own certificate authority. It carries
//! gossip datagrams, Raft RPCs, client calls and blobs. An in-memory implementation passes the same conformance suite.
//!
//! Nodes without a certificate use the join endpoint, where the voter authenticates first and the joining node then
//! presents its join token.

#[cfg(not(unix))]
compile_error!("riftmesh runs on Linux and macOS; on Windows, use WSL or a container");

mod address_book;
pub mod authority;
mod blob;
#[cfg(test)]
mod fixtures;
pub mod identity;
mod key;
pub mod link;
pub mod memory;
pub mod quic;
pub mod relayed;
mod secret;
#[cfg(test)]
mod suite;
mod tls;
mod token;
#[cfg(test)]
mod token_tests;

pub use authority::ClusterAuthority;
pub use blob::BlobFetch;
pub use identity::{CertificateFacts, CredentialError, NodeCredential, NodeName};
pub use key::{KeyRequest, NodeKey};
pub use link::{
    Attachment, BoxFuture, CallError, Handler, JoinHandler, Lane, Link, Peer, Refused, SharedLink,
    Target,
};
pub use memory::{MemoryLink, MemoryNetwork};
pub use quic::{BindError, OversizeCounts, QuicLink, QuicSettings, RejectedPeers, request_join};
pub use riftmesh_base::traffic::PeerTraffic;
pub use tls::{PROTOCOL_VERSION, crypto_provider};
pub use token::{JoinToken, TokenError, TokenSecret};
