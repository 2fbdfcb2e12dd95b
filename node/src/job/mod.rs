//! The runner process: its protocol with the node, and the code for each kind of job.

pub mod exec;
pub mod fault;
mod games;
pub mod judge;
pub mod replay_check;
pub mod run;
pub mod save;
pub mod training;
pub mod warm;
pub mod wire;
