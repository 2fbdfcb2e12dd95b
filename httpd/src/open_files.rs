//! The process's limit on open file descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit. Shells default to 1,024, and a voter must exit if it cannot open a file to
/// write its data.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let highest = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, highest) {
        tracing::warn!(%error, "the limit of open files stays at {:?}", limit.current);
    }
}

/// Returns the soft limit, or `None` if it is unlimited.
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}
