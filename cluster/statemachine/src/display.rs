//! The pieces from which commands, replies and effects are formatted for logs, `inspect` and test scripts.
//!
//! A fencing token is written as `entry.ordinal`, the log position of its grant.

use std::fmt::{self, Display};

use riftmesh_base::{BlobHash, FencingToken, NodeId};

/// Formats a token as `under entry.ordinal`.
pub(crate) fn under(token: &FencingToken) -> impl Display {
    fmt::from_fn(|f| write!(f, "under {}.{}", token.0 >> 16, token.0 & 0xffff))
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
    node.map_or_default(|node| format!(", ordered at {node}"))
}
