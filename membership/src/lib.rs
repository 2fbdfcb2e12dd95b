//! SWIM membership: a pure agent built on foca, its async driver, the view of the mesh, and node metadata.
//!
//! A [`MembershipView`] is only a timestamped hint. Entries in the replicated log decide which nodes belong to the
//! cluster and which lose their jobs.

pub mod agent;
pub mod bodies;
pub mod config;
pub mod driver;

pub mod effect;
pub mod identity;
mod member_changes;
pub mod message;
pub mod metadata;
pub mod peers;
#[cfg(test)]
mod tests;
mod track;
pub mod twin;
pub mod view;

pub use agent::Agent;
pub use bodies::{BODY_BYTES_MAX, KnownBody};
pub use config::{MembershipSettings, PAUSE_TOLERANCES};
pub use driver::{Membership, StartError};
pub use effect::{Input, MeshEffect, MeshEvent, TimerId};
pub use identity::{GenerationFile, Generations, NodeIdentity};
pub use message::goodbye;
pub use metadata::{ADVERTISED_MAX, MetadataError, NodeMetadata, can_advertise};
pub use peers::{PeerFile, Seeds};
pub use twin::{Twin, twin_at};
pub use view::{MembershipView, NodeState, NodeView};
