//! Session expiry: decides when a worker has failed, so that its jobs are requeued.
//!
//! A worker's leases belong to its session, which it keeps alive every two seconds. The leader tracks keep-alives in
//! memory and logs only the expiry. With the default pause tolerance of 16 s, the timeline after the last keep-alive
//! is:
//!
//! - 2.5 s: a keep-alive was missed. The session expires if gossip reports the node down and its port is closed,
//!   because the process has then died.
//! - 8 s: from now on, gossip alone can expire the session.
//! - 16 to 20 s: gossip declares an unresponsive node down. The session expires within half a second.
//! - 30 s ([`SESSION_TTL`]): a live worker has abandoned the session and stopped its jobs.
//! - 40 s (with [`SESSION_GRACE`]): the session expires regardless of gossip.
//!
//! A worker without jobs may be silent for 4 s at a crowded leader. False evidence can then cost it its session sooner,
//! and with it a job that was granted just before.
//!
//! A leader that hears from few workers may itself be partitioned, so it rate-limits expiries that are based on gossip.
//! If it hears from none, it waits five minutes, because no worker could take the jobs. Time during which the leader
//! was paused does not count, and a new leader restarts all timers. The rule is in [`riftmesh_statemachine::expiry`].
//!
//! [`SESSION_TTL`]: riftmesh_base::limits::SESSION_TTL
//! [`SESSION_GRACE`]: riftmesh_base::limits::SESSION_GRACE

mod driver;
mod progress;

pub use driver::KeepAlives;
pub use progress::LiveProgress;
