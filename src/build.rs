//! The build script: gives the binary its version, with the revision of its sources.

use std::path::Path;
use std::process::Command;

/// Names the revision of sources that come without their history.
const VARIABLE: &str = "RIFTMESH_REVISION";
/// Gossip has room for a version of 64 bytes.
const REVISION_BYTES_MAX: usize = 48;
const HASH_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var(VARIABLE).ok().filter(|it| !it.is_empty());
    let commit = || packaged().or_else(checked_out);
    let found = || commit()?.get(..HASH_DIGITS).map(str::to_owned);
    let revision = given.or_else(found).unwrap_or_else(|| "unknown".to_owned());
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
    if revision.len() > REVISION_BYTES_MAX || !revision.chars().all(is_plain) {
        println!(
            "cargo::error={VARIABLE} takes up to {REVISION_BYTES_MAX} letters, digits, dots and hyphens"
        );
        return;
    }
    println!(
        "cargo::rustc-env=RIFTMESH_VERSION={}+{revision}",
        env!("CARGO_PKG_VERSION")
    );
}

/// Returns the commit that `cargo package` has recorded.
fn packaged() -> Option<String> {
    let record = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = record.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

fn checked_out() -> Option<String> {
    // Git would otherwise find the repository of a project that has vendored these sources.
    if !Path::new(".git").exists() {
        return None;
    }
    for moves_with_commits in ["HEAD", "logs/HEAD"] {
        let file = git(&["rev-parse", "--git-path", moves_with_commits])?;
        if Path::new(&file).exists() {
            println!("cargo::rerun-if-changed={file}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
