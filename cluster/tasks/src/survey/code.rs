//! Tells the code in a folder from the secrets that people keep beside it.

use std::collections::VecDeque;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::command::Needs;
use super::{Stamp, TaskSurvey, entries};

/// The endings of files that programs load.
const CODE: [&str; 20] = [
    "sh", "bash", "py", "js", "mjs", "cjs", "ts", "rb", "pl", "pm", "php", "lua", "r", "R", "jl",
    "tcl", "awk", "jq", "so", "jar",
];
/// The endings of the names under which the manual keeps secrets.
const SECRET: [&str; 5] = [".credential", ".key", ".token", ".env", "node.toml"];
/// The file that marks the directory of a node.
const NODE_MARKER: &str = "riftmesh.node";
/// The entries that are looked at below one folder, the nearest first.
const ENTRIES_MAX: usize = 5_000;
/// The same for a folder of the system.
const SYSTEM_ENTRIES_MAX: usize = 50_000;
/// The most files of code that are looked at before each job.
const CODE_FILES_MAX: usize = 200;

/// Returns the last part of a path, or nothing if that is not UTF-8.
pub(super) fn name_of(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

pub(super) fn is_code(path: &Path) -> bool {
    let ending = name_of(path).rsplit_once('.');
    ending.is_some_and(|(_, ending)| CODE.contains(&ending))
}

/// True for a node's directory, and for a file with the name of a key.
pub fn is_secret(path: &Path, is_folder: bool) -> bool {
    if is_folder {
        return path.join(NODE_MARKER).exists();
    }
    SECRET.iter().any(|ending| name_of(path).ends_with(ending))
}

/// True for a secret, a hidden name, and what fewer people may read than code of the mode `usual`.
fn is_suspect(path: &Path, metadata: &Metadata, usual: u32) -> bool {
    let readers = [0o004, 0o040].into_iter().find(|bit| usual & bit != 0);
    let is_private = readers.is_some_and(|bit| metadata.mode() & bit == 0);
    // What this user cannot read anyway needs no rule.
    let is_dotted = name_of(path).starts_with('.');
    (is_private || is_secret(path, metadata.is_dir()) || is_dotted)
        && access(path, Access::READ_OK).is_ok()
}

impl TaskSurvey {
    /// True if a file of code has been created or replaced in a folder from whose entries the list was made.
    ///
    /// A warm program that loads its code again could not read that file.
    pub fn may_lack_code(&self) -> bool {
        let is_new = |entry: &Path, since: Stamp| {
            Stamp::of(entry).is_some_and(|now| {
                now.changed >= since.changed && self.inodes.get(entry) != Some(&now.inode)
            })
        };
        let folders = self.folders.0.iter();
        let mut folders = folders.filter_map(|(folder, stamp)| Some((folder, (*stamp)?)));
        folders.any(|(folder, before)| {
            Stamp::of(folder) != Some(before)
                && entries(folder).any(|entry| is_code(&entry) && is_new(&entry, before))
        })
    }
}

impl Needs {
    pub(super) fn is_shared(&self, folder: &Path) -> bool {
        self.shared.iter().any(|shared| shared.starts_with(folder))
    }

    /// Adds a folder with code, whose mode is `usual`. Of a home folder and its like, it adds only the code.
    pub(super) fn code_folder(&mut self, folder: &Path, usual: u32) {
        let Ok(folder) = folder.canonicalize() else {
            return;
        };
        if !self.scanned.insert(folder.clone()) {
            return;
        }
        self.folders.add(&folder);
        if !self.is_shared(&folder) {
            let code = self.scan(&folder, usual, ENTRIES_MAX);
            return self.watch(code);
        }
        let is_plain = |entry: &PathBuf| {
            let metadata = entry.symlink_metadata();
            metadata.is_ok_and(|it| !it.is_symlink() && !is_suspect(entry, &it, usual))
        };
        for entry in entries(&folder).filter(is_plain) {
            if entry.join("__init__.py").is_file() {
                self.code_folder(&entry, usual);
            } else if name_of(&entry) == "node_modules" {
                self.read.insert(entry);
            } else if is_code(&entry) && entry.is_file() {
                self.watch([entry.clone()]);
                self.read.insert(entry);
            }
        }
        self.listed.insert(folder);
    }

    /// Adds a folder of the system, except for what not everybody may read.
    pub(super) fn without_secrets(&mut self, folder: &Path) {
        if let Ok(folder) = folder.canonicalize() {
            self.scan(&folder, 0o444, SYSTEM_ENTRIES_MAX);
        }
    }

    /// Returns what may be a secret below `root`. What a scan of a folder above it has left does not count, because
    /// `root` is then needed for a reason of its own, as an environment is inside a large project.
    pub(super) fn doubtful_in(&self, root: &Path) -> impl Iterator<Item = &PathBuf> {
        let scans = self
            .unscanned
            .iter()
            .filter(move |(top, _)| top.starts_with(root));
        let all = self.suspects.iter().chain(scans.flat_map(|(_, left)| left));
        all.filter(move |path| path.starts_with(root))
    }

    fn watch(&mut self, code: impl IntoIterator<Item = PathBuf>) {
        let room = CODE_FILES_MAX.saturating_sub(self.code.len());
        self.code.extend(code.into_iter().take(room));
    }

    /// Adds a folder, and notes what looks like a secret in it and what lies beyond its nearest `entries_max` entries.
    /// Returns its files of code, the nearest first.
    fn scan(&mut self, top: &Path, usual: u32, entries_max: usize) -> Vec<PathBuf> {
        self.read.insert(top.to_owned());
        let (mut open, mut code, mut seen) = (VecDeque::from([top.to_owned()]), Vec::new(), 0);
        while seen < entries_max
            && let Some(folder) = open.pop_front()
        {
            self.scanned_folders.add(&folder);
            // Python gives a module's bytecode the mode of its source, so it is looked at, but is no entry of its own.
            let weight = usize::from(name_of(&folder) != "__pycache__");
            for path in entries(&folder) {
                seen += weight;
                let Ok(metadata) = path.symlink_metadata() else {
                    continue;
                };
                if self.suspects.contains(&path) {
                    continue;
                }
                if !metadata.is_symlink() && is_suspect(&path, &metadata, usual) {
                    self.suspects.insert(path);
                } else if !metadata.is_dir() {
                    code.extend(Some(path).filter(|path| is_code(path)));
                } else if !["node_modules", "site-packages"].contains(&name_of(&path)) {
                    open.push_back(path);
                }
            }
        }
        self.unscanned.insert(top.to_owned(), open.into());
        code
    }
}
