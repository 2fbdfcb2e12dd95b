//! The parts of one training step that all devices share: rows, losses and the optimiser.

pub(crate) mod bases;
pub mod loss;
pub mod optimizer;
pub mod optimizer_file;
pub mod rows;
pub mod value_target;
