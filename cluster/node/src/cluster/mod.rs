//! The life of the cluster and its nodes: founding, the choice of voters, the roster and restarts.

pub(crate) mod autopilot;
pub(crate) mod bootstrap;
pub mod founding;
pub mod restart;
pub(crate) mod roster;
pub mod scheduler;
