//! Helpers shared between command families.

pub mod access;
pub mod address;
pub mod cluster_name;
pub mod credential;
pub mod dates;
pub mod files;
pub mod journal;
pub mod logins;
pub mod members;
pub mod model_files;
pub mod nodes;
pub mod normalize;
pub mod order;
pub mod parsers;
pub mod player;
pub mod query;
pub mod records;
pub mod remote;
pub mod secret;
pub mod state_summary;
pub mod tensorboard;
pub mod units;
pub mod values;

#[cfg(test)]
#[path = "../../../cluster/api/src/client/fake_node.rs"]
pub mod fake_node;
