//! The runner process: its protocol with the node, and the code for each kind of job.

pub mod fault;
pub mod wire;
