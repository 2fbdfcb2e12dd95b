//! The runner process, and the code for each kind of job.

pub mod exec;
mod games;
pub mod judge;
pub mod replay_check;
pub mod run;
pub mod save;
pub mod training;
pub mod warm;
