//! The process's limit on open file descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS reports no hard limit, but refuses a soft one above this.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Raises the soft limit to the hard limit. Shells default to 1,024, and a voter must exit if it cannot open a file to
/// write its data.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let highest = Rlimit {
        current: limit
            .maximum
            .or(limit.current.map(|now| now.max(MACOS_OPEN_MAX))),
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
