//! The client of a cluster.
//!
//! [`ApiClient`] sends HTTP requests to any node, and that node finds the leader. The command line and the end-to-end
//! tests use it. Nodes use another client, which has a certificate and calls the voters directly. Both clients give the
//! same guarantees:
//!
//! - **Three outcomes.** A write is done, not done, or *unknown*: see [`CallFailure`]. A retry resolves an unknown
//!   outcome, unless the cluster has forgotten the request by then.
//! - **One overall deadline**, however many nodes are tried.
//! - **The leader is found** from any node. An unresponsive node causes only a short delay.
//! - **An order is executed once**, however often it is sent: see [`OrderId`](super::orders::OrderId).
//!
//! Responses are types of [`answers`](super::answers) or of the state machine. Each comes in an
//! [`Envelope`](super::answers::Envelope) that names the responding node and the freshness of the data.
//!
//! ```no_run
//! use riftmesh_api::answers::StatusAnswer;
//! use riftmesh_api::client::{ApiClient, CallFailure};
//! use riftmesh_api::orders::Order;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = ApiClient::new(&["127.0.0.1:7700".to_owned(), "127.0.0.1:7701".to_owned()]);
//! let status = cluster.get::<StatusAnswer>("/v1/status")?;
//! println!("{}, says {}", status.answer.health, status.name);
//!
//! let order = Order::RetryJob("j42".parse()?);
//! let id = cluster.new_id(&order);
//! for _ in 0..10 {
//!     match cluster.order(id, &order) {
//!         Ok(done) => println!("done: {}", done.answer.said),
//!         Err(CallFailure::Refused(why)) => println!("not done, and a retry will not help: {why}"),
//!         Err(CallFailure::Unavailable(why)) => println!("not done: {why}"),
//!         // The order may have been executed. Retrying with the same id is safe.
//!         Err(CallFailure::Unknown(_)) => continue,
//!         Err(CallFailure::Forgotten(why)) => println!("check whether it was done: {why}"),
//!     }
//!     break;
//! }
//! # Ok(())
//! # }
//! ```

mod access;
mod address;
mod failures;
mod http;
mod login;
mod patience;
pub mod policy;
mod tasks;

use riftmesh_statemachine::reply::Refusal;

pub use access::{CA_VARIABLE, KEY_VARIABLE, TrustRoots, read_key};
pub use address::parse_addresses;
pub use http::{ApiClient, AskError};
pub use login::{LOGIN_PREFIX, LoginToken};
pub use patience::RatePatience;
pub use tasks::TaskClient;

/// A failed call, classified by its possible effect. The refusal `R` is a typed value between nodes and a string over
/// HTTP.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallFailure<R = Refusal> {
    /// The cluster refused the request. Neither this attempt nor an earlier one changed anything.
    #[error("{0}")]
    Refused(R),
    /// No node that could handle the request was reachable. The request was definitely not applied.
    #[error("{0}")]
    Unavailable(String),
    /// The request may have been applied, or may still be.
    #[error("the outcome is not known: {0}")]
    Unknown(String),
    /// The request is so old that the cluster has forgotten its result. It was not applied this time, and a retry will
    /// not reveal the original outcome.
    #[error("the outcome is not known any more: {0}")]
    Forgotten(String),
}
