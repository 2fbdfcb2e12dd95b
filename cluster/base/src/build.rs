//! The version and the source revision of the running program.
//!
//! The binary hands the revision in when it starts. Compiled into this crate, each commit would rebuild all others.

use std::sync::OnceLock;

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

static BUILD: OnceLock<BuildFacts> = OnceLock::new();

/// The facts that only the binary's own build knows.
#[derive(Debug, Clone, Copy)]
pub struct BuildFacts {
    /// The release and the revision, such as `0.2.0+2e28dcb6`.
    pub version: &'static str,
    /// True if Linux is to be treated like any other Unix, which tests the fallbacks for macOS.
    pub is_portable: bool,
}

impl BuildFacts {
    /// Makes these the facts of this process. Only the first call counts.
    pub fn declare(self) {
        BUILD.get_or_init(|| self);
    }
}

/// Returns the release, followed by `+` and the revision if that is known.
pub fn version() -> &'static str {
    BUILD.get().map_or(RELEASE, |build| build.version)
}

pub fn revision() -> &'static str {
    version()
        .split_once('+')
        .map_or("unknown", |(_, revision)| revision)
}

pub fn name_and_version() -> String {
    format!("riftmesh {}", version())
}

/// True if the calls and files that only Linux has may be used.
pub fn uses_linux() -> bool {
    cfg!(target_os = "linux") && !BUILD.get().is_some_and(|build| build.is_portable)
}
