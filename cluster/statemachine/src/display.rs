//! The pieces from which commands, replies and effects are formatted for logs, `inspect` and test scripts.
//!
//! A fencing token is written as `entry.ordinal`, the log position of its grant.

use std::fmt::{Display, Formatter, Result};

use riftmesh_base::{BlobHash, FencingToken, NodeId};

/// Formats a token as `entry.ordinal`.
pub(crate) fn token_position(token: FencingToken) -> impl Display {
    struct TokenPosition(FencingToken);
    impl Display for TokenPosition {
        fn fmt(&self, f: &mut Formatter<'_>) -> Result {
            write!(f, "{}.{}", self.0.0 >> 16, self.0.0 & 0xffff)
        }
    }
    TokenPosition(token)
}

pub(crate) fn short(hash: Option<BlobHash>) -> String {
    hash.map_or_else(|| "none".to_owned(), |hash| hash.short())
}

/// Items with commas between them, or `nothing`.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if texts.is_empty() {
        "nothing".to_owned()
    } else {
        texts.join(", ")
    }
}

/// Returns `, ordered at NODE`, or an empty string if no node is known.
pub(crate) fn ordered(node: Option<NodeId>) -> String {
    node.map_or_else(String::new, |node| format!(", ordered at {node}"))
}
