//! Finds the cluster's problems, notifies a webhook of them, and drains faulty nodes.
//!
//! Every voter applies the same rules to its own view about once a second, so a new leader already knows how old each
//! problem is. Only the leader acts. What must outlive a leader (silences, drains, sent messages) is written like a
//! setting, and the state keeps it in a table of its own.

mod actions;
mod evidence;
pub mod facts;
mod memory;
mod monitor;
mod notifier;
pub mod rules;
pub(crate) mod seal;
pub(crate) mod settings;
#[cfg(test)]
mod tests;
pub mod tracker;
mod vitals;
pub(crate) mod webhook;
pub mod webhook_routes;
#[cfg(any(test, feature = "simulation"))]
pub mod world;

pub use self::actions::{ExcludedGames, drain_reason};
pub use self::monitor::{HealthMonitor, HealthReport};
pub use self::notifier::Notifier;
pub use self::rules::no_voter_answers;
pub(crate) use self::vitals::VitalsService;
