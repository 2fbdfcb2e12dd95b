//! Helpers shared between command families.

pub mod access;
mod cuda_toolkit;
pub mod devices;
pub mod entrance;
pub mod files;
pub mod gpus;
pub mod journal;
pub mod logins;
pub mod members;
pub mod model_files;
pub mod order;
pub mod parsers;
pub mod player;
pub mod query;
pub mod records;
pub mod secret;
pub mod tensorboard;
pub mod values;

#[cfg(test)]
#[path = "../../../cluster/api/src/client/fake_node.rs"]
pub mod fake_node;
