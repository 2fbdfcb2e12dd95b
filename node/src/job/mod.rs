//! The job process: its protocol with the node, and the runners for each kind of job.

pub mod exec;
pub mod fault;
mod games;
pub mod judge;
pub mod replay_check;
pub mod run;
pub mod save;
pub mod training;
pub mod wire;
