//! Helpers shared between command families.

pub mod address;
pub mod dates;
pub mod json_text;
pub mod normalize;
pub mod order;
pub mod text_file;

#[cfg(test)]
#[path = "../../../api/src/client/fake_node.rs"]
pub mod fake_node;
