//! The runner process, and the code for each kind of job.

pub mod assignment;
pub mod exec;
mod games;
pub mod handler;
mod implied;
pub mod judge;
pub mod replay_check;
pub mod run;
pub mod save;
pub mod training;
pub mod warm;
