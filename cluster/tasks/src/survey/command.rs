//! Follows a task's command to its interpreter, that one's installation, and its scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::code::{is_code, name_of};
use super::{Stamps, entries, real_paths};
use crate::settings::{TaskSettings, find_program};

/// The parts of an installation. Its other folders may hold anything, such as the tokens in `~/.cargo`.
const INSTALLED: [&str; 8] = [
    "bin",
    "sbin",
    "lib",
    "lib32",
    "lib64",
    "libexec",
    "include",
    "pyvenv.cfg",
];
/// Variables that name code or certificates, beside those whose names end with `PATH`.
const SEARCHED: [&str; 7] = [
    "PERL5LIB",
    "RUBYLIB",
    "R_LIBS",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
];
/// The most links that Linux follows.
const LINKS_MAX: usize = 40;
/// The most that is read of a file that names other files.
const TEXT_BYTES_MAX: u64 = 16 << 10;

/// The paths that a command needs to read.
#[derive(Default)]
pub(super) struct Needs {
    pub read: BTreeSet<PathBuf>,
    /// Folders of which it may read only some entries.
    pub listed: BTreeSet<PathBuf>,
    /// The entries that look like secrets in the folders that it may read.
    pub suspects: BTreeSet<PathBuf>,
    /// The top folder of each scan, with the folders in it that were too far down to be looked at.
    pub unscanned: BTreeMap<PathBuf, Vec<PathBuf>>,
    /// The folders that were searched for secrets.
    pub scanned_folders: Stamps,
    /// The programs and scripts that it names, with their interpreters.
    pub programs: BTreeSet<PathBuf>,
    /// The code beside them.
    pub code: Vec<PathBuf>,
    /// The folders from whose entries all this follows.
    pub folders: Stamps,
    /// Folders that hold much else than a task's code. So does each folder above one of them.
    pub shared: Vec<PathBuf>,
    pub scanned: BTreeSet<PathBuf>,
    installations: BTreeSet<PathBuf>,
    search: String,
}

impl Needs {
    pub fn of(task: &TaskSettings, home: Option<PathBuf>, key_folders: &[PathBuf]) -> Self {
        let common = ["/tmp", "/var/tmp", "/dev/shm", "/home"].map(PathBuf::from);
        let common = common.into_iter().chain(home).chain([std::env::temp_dir()]);
        let mut needs = Self {
            shared: [real_paths(common), key_folders.to_vec()].concat(),
            search: task.env.get("PATH").cloned().unwrap_or_default(),
            ..Self::default()
        };
        // Python's worker knows which files it has imported, and leaves when one of those changes.
        let minds_code = task.warm && !task.command.windows(2).any(|it| it == ["-m", "riftmesh"]);
        if !minds_code && !task.is_confined() {
            needs
                .programs
                .extend(task.command.first().map(PathBuf::from));
            return needs;
        }
        needs.command(&task.command);
        for (name, value) in &task.env {
            for path in std::env::split_paths(value).filter(|path| path.is_absolute()) {
                needs.variable(name, &path);
            }
        }
        if !minds_code {
            needs.code.clear();
        }
        needs
    }

    fn command(&mut self, words: &[String]) {
        let mut has_script = false;
        for word in words {
            let value = word.split_once('=').filter(|_| !word.starts_with('/'));
            let path = Path::new(value.map_or(word.as_str(), |(_, value)| value));
            let Some(metadata) = path.metadata().ok().filter(|_| path.is_absolute()) else {
                continue;
            };
            let is_executable = metadata.mode() & 0o111 != 0;
            if metadata.is_dir() {
                self.code_folder(path, metadata.mode());
            } else if metadata.is_file() {
                self.read.insert(path.to_owned());
                // A script need have neither a known ending nor the right to be run, but it comes before any data.
                if is_executable || is_code(path) || (!has_script && path.extension().is_none()) {
                    self.program(path);
                } else if !has_script {
                    self.code.push(path.to_owned());
                }
                has_script |= !is_executable || is_code(path);
            }
        }
    }

    fn variable(&mut self, name: &str, path: &Path) {
        let Ok(metadata) = path.metadata() else {
            return;
        };
        if name == "PATH" {
            self.program_folder(path, metadata.mode());
        } else if name == "HOME" {
            self.installation(&path.join(".local"));
        } else if name.ends_with("HOME") || name == "PYTHONUSERBASE" {
            self.installation(path);
        } else if name.ends_with("PATH") || SEARCHED.contains(&name) {
            if metadata.is_dir() {
                self.code_folder(path, metadata.mode());
            } else {
                self.read.insert(path.to_owned());
            }
        }
    }

    /// Adds a program or a script, what lies beside it and beside each link to it, and its interpreter.
    fn program(&mut self, path: &Path) {
        let Ok(metadata) = path.metadata() else {
            return;
        };
        if !self.programs.insert(path.to_owned()) {
            return;
        }
        self.read.insert(path.to_owned());
        for folder in folders_on_the_way(path) {
            // A project may keep its own scripts in a folder `bin`.
            let is_own = is_code(path) && !folder.starts_with("/usr");
            if !self.installation_around(&folder) || is_own {
                self.code_folder(&folder, metadata.mode());
            }
        }
        let text = start_of(path);
        let line = text.strip_prefix("#!").and_then(|rest| rest.lines().next());
        // With `env`, the interpreter is a later word.
        for word in line.unwrap_or_default().split_whitespace() {
            if let Ok(found) = find_program(word, Path::new("/"), &self.search) {
                self.program(Path::new(&found));
            }
        }
    }

    /// Adds a folder of `PATH`, whose programs a script may call.
    fn program_folder(&mut self, folder: &Path, mode: u32) {
        if !self.installation_around(folder) {
            self.code_folder(folder, mode);
        }
        // The system's own links stay within the system, and there are thousands.
        let is_system = |real: PathBuf| real.starts_with("/usr") && !real.starts_with("/usr/local");
        if folder.canonicalize().is_ok_and(is_system) {
            return;
        }
        for link in entries(folder).filter(|entry| entry.is_symlink() && entry.is_file()) {
            for folder in folders_on_the_way(&link) {
                self.installation_around(&folder);
            }
            self.read.insert(link);
        }
    }

    /// Adds the installation whose programs are in `folder`. Returns false if it is no such folder.
    fn installation_around(&mut self, folder: &Path) -> bool {
        match (name_of(folder), folder.parent()) {
            ("bin" | "sbin", Some(prefix)) => self.installation(prefix),
            // pyenv and its kin choose among their versions when the program starts.
            ("shims", Some(manager)) if !self.is_shared(manager) => {
                self.read.insert(manager.to_owned());
                entries(&manager.join("versions")).for_each(|version| self.installation(&version));
            }
            _ => return false,
        }
        true
    }

    fn installation(&mut self, prefix: &Path) {
        if !self.installations.insert(prefix.to_owned()) {
            return;
        }
        self.read.extend(INSTALLED.map(|part| prefix.join(part)));
        // In `~` and `~/.local`, these hold the user's own data.
        if !self.is_shared(prefix) && name_of(prefix) != ".local" {
            self.read.insert(prefix.join("share"));
            self.without_secrets(&prefix.join("etc"));
            self.without_secrets(&prefix.join("conf"));
            if prefix.join("conda-meta").is_dir() {
                self.read.insert(prefix.to_owned());
            }
        }
        for line in start_of(&prefix.join("pyvenv.cfg")).lines() {
            if let Some(("home", base)) = line.split_once(" = ") {
                self.installation_around(Path::new(base));
            }
        }
        let pythons = entries(&prefix.join("lib")).filter(|it| name_of(it).starts_with("python"));
        for python in pythons {
            for packages in ["site-packages", "dist-packages"].map(|name| python.join(name)) {
                self.editable_installs(&packages);
            }
        }
    }

    /// Adds the folders elsewhere from which `pip install -e` lets Python import.
    fn editable_installs(&mut self, packages: &Path) {
        if !packages.is_dir() {
            return;
        }
        self.folders.add(packages);
        for file in entries(packages) {
            let name = name_of(&file);
            let is_finder = name.starts_with("__editable__") && name.ends_with(".py");
            if !is_finder && !name.ends_with(".pth") {
                continue;
            }
            // A path is a whole line of a .pth file, and stands in quotes in the finder that setuptools writes.
            let text = start_of(&file);
            let lines = text.lines();
            let lines = lines.filter(|line| !is_finder || line.starts_with("MAPPING"));
            let paths = lines.flat_map(|line| line.split('\'')).map(Path::new);
            for path in paths.filter(|path| path.is_absolute()) {
                match path.metadata() {
                    Ok(metadata) if metadata.is_dir() => self.code_folder(path, metadata.mode()),
                    _ => self.read.extend([path.with_extension("py")]),
                }
            }
        }
    }
}

/// Returns the folder of `path`, and that of each path to which it leads as a link.
fn folders_on_the_way(path: &Path) -> Vec<PathBuf> {
    let next = |link: &PathBuf| Some(link.parent()?.join(fs::read_link(link).ok()?));
    let way = std::iter::successors(Some(path.to_owned()), next).take(LINKS_MAX);
    real_paths(way.filter_map(|step| step.parent().map(Path::to_owned)))
}

/// Returns the first part of a file as text, which is empty if there is no such file.
fn start_of(path: &Path) -> String {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes));
    read.map(|_| String::from_utf8_lossy_owned(bytes))
        .unwrap_or_default()
}
