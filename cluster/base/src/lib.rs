//! Types shared by all riftmesh crates: identifiers, time, seeds, limits and the binary codec.
//!
//! This crate does no I/O, starts no threads and depends on no other riftmesh crate. Only [`time`] reads the operating
//! system's clock.

pub mod address;
pub mod build;
pub mod codec;
pub mod consensus;
pub mod duration;
pub mod engine;
pub mod game;
pub mod histogram;
pub mod ids;
pub mod limits;
pub mod mutex;
pub mod recipe;
pub mod role;
mod schema;
pub mod scope;
pub mod seed;
pub mod shape;
pub mod size;
pub mod text;
pub mod time;
pub mod traffic;

pub use address::{HostAddress, NODE_PORT};
pub use codec::{DecodeError, decode, encode};
pub use engine::{Engine, EngineMix};
pub use ids::{
    ApiKeyId, BlobHash, ClusterId, ConfigurationName, FencingToken, JobId, JoinTokenId, LogIndex,
    NodeId, ParseIdError, SessionId, Term, TraceId,
};
pub use recipe::{OptimizerKind, Recipe, Tactics};
pub use role::Role;
pub use scope::Scope;
pub use seed::Seed;
pub use shape::{NetShape, UnknownShape};
#[cfg(unix)]
pub use time::{AwakeClock, SleepCounter, SystemClock};
pub use time::{Clock, Millis};
