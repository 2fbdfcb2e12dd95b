//! Keeps a program from the node's files, ports and processes, with Landlock.
//!
//! Landlock only allows. So a path is hidden by allowing everything beside it and beside each folder above it, and
//! nothing new can be made directly in those folders.

use std::io;
use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access, AccessFs, AccessNet, CompatLevel, Compatible, NetPort, Ruleset, RulesetAttr,
    RulesetCreatedAttr, RulesetError, Scope, path_beneath_rules,
};

use super::Launch;

/// The first version that controls truncation. Later ones add rights that GPUs need anyway.
const FILES_ABI: ABI = ABI::V3;

/// Says what this kernel cannot prevent.
pub(super) fn unenforced() -> Option<&'static str> {
    let required = || Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    let files = required().handle_access(AccessFs::from_all(FILES_ABI));
    if files.and_then(Ruleset::create).is_err() {
        Some(
            "reach the node's key and its port without keys; Linux 6.7 with Landlock prevents both, unless a filter of system calls forbids it",
        )
    } else if required().handle_access(AccessNet::ConnectTcp).is_err() {
        Some("use the node's port without keys; Linux 6.7 prevents that")
    } else if required().scope(Scope::Signal).is_err() {
        Some("send signals to the node; Linux 6.12 prevents that")
    } else {
        None
    }
}

/// Confines this thread and its later children, as far as the system can.
pub(super) fn confine(launch: &Launch) -> io::Result<()> {
    let hidden = launch
        .hide
        .iter()
        .filter_map(|path| path.canonicalize().ok());
    let mut allowed = vec![launch.folder.clone()];
    list_allowed(Path::new("/"), &Vec::from_iter(hidden), &mut allowed);
    restrict(&allowed, &launch.closed_ports).map_err(io::Error::other)
}

fn list_allowed(path: &Path, hidden: &[PathBuf], allowed: &mut Vec<PathBuf>) {
    if !hidden.iter().any(|hidden| hidden.starts_with(path)) {
        allowed.push(path.to_owned());
    } else if !hidden.iter().any(|hidden| hidden == path) {
        // A link is judged by where it leads. A rule for a disconnected mount would fail, and with it every task.
        let takes_rule =
            |path: &PathBuf| path.symlink_metadata().is_ok_and(|own| !own.is_symlink());
        let entries = path.read_dir().into_iter().flatten().flatten();
        for entry in entries.map(|entry| entry.path()).filter(takes_rule) {
            list_allowed(&entry, hidden, allowed);
        }
    }
}

fn restrict(allowed: &[PathBuf], closed_ports: &[u16]) -> Result<(), RulesetError> {
    let all = AccessFs::from_all(FILES_ABI);
    let open = (0..=u16::MAX).filter(|port| !closed_ports.contains(port));
    Ruleset::default()
        .handle_access(all)?
        .handle_access(AccessNet::ConnectTcp)?
        .scope(Scope::Signal)?
        .create()?
        .add_rules(path_beneath_rules(["/"], AccessFs::ReadDir))?
        .add_rules(path_beneath_rules(allowed, all))?
        .add_rules(
            open.map(|port| Ok::<_, RulesetError>(NetPort::new(port, AccessNet::ConnectTcp))),
        )?
        .restrict_self()
        .map(drop)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A path beyond the system's limit stands in for a disconnected mount: it is listed, but has no metadata.
    #[test]
    fn an_unreachable_neighbour_gets_no_rule() {
        let scratch = tempfile::tempdir().unwrap();
        let (shallow, mut deep) = (scratch.path().join("shallow"), scratch.path().to_owned());
        for name in ["hidden", "open", &"long".repeat(60)] {
            fs::create_dir_all(shallow.join(name)).unwrap();
        }
        while deep.as_os_str().len() < 3_900 {
            deep.push("deep".repeat(25));
        }
        fs::create_dir_all(&deep).unwrap();
        fs::rename(shallow, &deep).unwrap();
        let mut allowed = Vec::new();
        list_allowed(&deep, &[deep.join("hidden")], &mut allowed);
        assert_eq!(allowed, [deep.join("open")]);
    }
}
