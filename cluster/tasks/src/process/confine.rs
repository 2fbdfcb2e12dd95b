//! Keeps a program to its list of paths, and from other processes, with Landlock.

use std::io;
use std::path::Path;

use landlock::{
    ABI, Access, AccessFs, BitFlags, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreated,
    RulesetCreatedAttr, RulesetError, Scope, path_beneath_rules,
};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use crate::survey::AllowedPaths;

/// The first version that controls connections to sockets in the file system, such as Docker's.
const FILES_ABI: ABI = ABI::V9;
/// The capabilities that a task of root keeps. With the rest it could read other processes' memory, or load code into
/// the kernel.
const KEPT: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::IPC_LOCK);

fn required() -> Ruleset {
    Ruleset::default().set_compatibility(CompatLevel::HardRequirement)
}

/// True if the kernel has Landlock, and no filter of system calls forbids it.
pub(super) fn is_possible() -> bool {
    let files = required().handle_access(AccessFs::from_all(ABI::V1));
    files.and_then(Ruleset::create).is_ok()
}

/// Says what this kernel's Landlock cannot prevent.
pub(super) fn unenforced() -> Option<&'static str> {
    if required().handle_access(AccessFs::Truncate).is_err() {
        Some("empty the files of the node's user; Linux 6.2 prevents that")
    } else if required().scope(Scope::Signal).is_err() {
        Some("send signals to the node; Linux 6.12 prevents that")
    } else if required().handle_access(AccessFs::ResolveUnix).is_err() {
        Some("connect to the Unix sockets of the node's user; Landlock's version 9 prevents that")
    } else {
        None
    }
}

pub(super) struct Confinement(RulesetCreated);

impl Confinement {
    /// Runs `start` on a confined thread, whose children inherit that. The reaper itself stays out of their reach.
    pub(super) fn run<T: Send>(&self, start: impl FnOnce() -> T + Send) -> io::Result<T> {
        let rules = self.0.try_clone()?;
        let confined = move || -> io::Result<T> {
            // This also keeps the program from regaining capabilities.
            rules.restrict_self().map_err(io::Error::other)?;
            let mut own = capabilities(None)?;
            if !KEPT.contains(own.permitted) {
                own.effective &= KEPT;
                own.permitted &= KEPT;
                own.inheritable &= KEPT;
                set_capabilities(None, own)?;
            }
            Ok(start())
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, confined)?;
            let ended = thread.join();
            ended.map_err(|_| io::Error::other("the thread that starts it has panicked"))?
        })
    }

    /// Prepares the rules for a program that may also use all of `workspace`.
    pub(super) fn new(allowed: &AllowedPaths, workspace: &Path) -> Result<Self, RulesetError> {
        let all = AccessFs::from_all(FILES_ABI);
        // A device file of its own would open the whole disk to a task of root.
        let write = all & !(AccessFs::MakeBlock | AccessFs::MakeChar);
        let read = AccessFs::from_read(FILES_ABI);
        let connect = BitFlags::from(AccessFs::ResolveUnix);
        let mut rules = Ruleset::default()
            .handle_access(all)?
            .scope(Scope::Signal | Scope::AbstractUnixSocket)?
            .create()?
            .add_rules(path_beneath_rules(&allowed.list, AccessFs::ReadDir))?
            .add_rules(path_beneath_rules(&allowed.read, read))?
            .add_rules(path_beneath_rules(&allowed.write, write))?
            .add_rules(path_beneath_rules([workspace], write))?;
        if required().handle_access(connect).is_ok() {
            rules = rules.add_rules(path_beneath_rules(&allowed.connect, connect))?;
        }
        Ok(Self(rules))
    }
}
