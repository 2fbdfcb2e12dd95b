//! Finds what a task may use, and notices when the files behind that have changed.
//!
//! Landlock only allows, and ties each rule to an inode. So a folder with something closed in it is opened entry by
//! entry, and the list holds only for as long as those entries stay.

mod code;
mod command;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::ops::Bound::{Included, Unbounded};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

pub use self::code::is_secret;
use self::command::Needs;
use crate::settings::TaskSettings;

/// The time for which a list holds. Nothing watches the system's folders, or the modes of files.
const LIST_LIFE: Duration = Duration::from_secs(60);
/// The system's programs, libraries and descriptions of itself.
const SYSTEM: [&str; 19] = [
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/usr",
    "/proc",
    "/sys",
    "/snap",
    "/nix/store",
    "/gnu/store",
    "/run/current-system",
    "/run/opengl-driver",
    "/run/systemd/resolve",
    "/var/cache/fontconfig",
    "/var/lib/ca-certificates",
    "/var/lib/sss/mc",
    "/var/lib/texmf",
    "/etc/resolv.conf",
];
/// System folders in which other programs keep their secrets.
const SYSTEM_WITH_SECRETS: [&str; 2] = ["/etc", "/opt"];
/// The services that look up hosts and users, and those of NVIDIA's driver.
const SOCKETS: [&str; 7] = [
    "/run/nscd",
    "/run/systemd/resolve",
    "/run/systemd/userdb",
    "/run/avahi-daemon",
    "/var/lib/sss/pipes/nss",
    "/run/nvidia-persistenced",
    "/tmp/nvidia-mps",
];
/// The entries of `/dev` that every task may write, beside those whose names start with `nvidia`.
const DEVICES: [&str; 11] = [
    "null", "zero", "full", "random", "urandom", "tty", "shm", "dri", "kfd", "dxg", "accel",
];
/// The folders with keys in a home folder.
const HOME_KEYS: [&str; 4] = [
    ".ssh",
    ".gnupg",
    ".config/riftmesh",
    ".local/state/riftmesh",
];

/// The paths that a program may use. They need not be UTF-8.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedPaths {
    /// Folders in which the program sees the names.
    pub list: BTreeSet<OsString>,
    pub read: BTreeSet<OsString>,
    /// Paths that it may also change.
    pub write: BTreeSet<OsString>,
    pub connect: BTreeSet<OsString>,
}

/// The metadata that tells one state of a file or folder from the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: (u64, u64),
    changed: (i64, i64),
    bytes: u64,
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok()?;
        Some(Self {
            inode: (metadata.dev(), metadata.ino()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
            bytes: metadata.len(),
        })
    }
}

/// Paths, each as it was when it was added.
#[derive(Debug, Default)]
struct Stamps(BTreeMap<PathBuf, Option<Stamp>>);

impl Stamps {
    fn add(&mut self, path: &Path) {
        let entry = self.0.entry(path.to_owned());
        entry.or_insert_with(|| Stamp::of(path));
    }

    fn have_changed(&self) -> bool {
        let mut stamps = self.0.iter();
        stamps.any(|(path, stamp)| Stamp::of(path) != *stamp)
    }
}

/// What a task needs of this machine, at one moment. Its functions block.
#[derive(Debug, Default)]
pub struct TaskSurvey {
    /// The list. It is empty for a task that is not confined.
    pub allowed: AllowedPaths,
    /// The end of the list's life, if the task is confined.
    expires: Option<Instant>,
    /// The inode behind each allowed path.
    inodes: BTreeMap<PathBuf, (u64, u64)>,
    /// The paths that the table names, as it spells them, with their inodes.
    named: Vec<(PathBuf, Option<(u64, u64)>)>,
    code: Stamps,
    /// The folders from whose entries the list was made.
    folders: Stamps,
    /// The secrets, and the files directly in the node's folder and in those that others may enter.
    secrets: Vec<PathBuf>,
}

#[derive(Clone, Copy)]
enum Right {
    Read,
    Write,
}

impl TaskSurvey {
    /// Looks at a task's command. The node's folder `data` and its other `secrets` stay closed wherever they lie, as
    /// does the table's `hide`.
    pub fn of(task: &TaskSettings, data: &Path, secrets: &[PathBuf]) -> Self {
        Self::with_home(task, data, secrets, std::env::home_dir())
    }

    fn with_home(
        task: &TaskSettings,
        data: &Path,
        secrets: &[PathBuf],
        home: Option<PathBuf>,
    ) -> Self {
        let key_folders = real_paths(key_folders(home.as_deref()));
        let mut needs = Needs::of(task, home, &key_folders);
        let mut survey = Self::default();
        if task.is_confined() {
            survey.expires = Some(Instant::now() + LIST_LIFE);
            // These are looked at before each job, which would take too long for the system's folders. What the table
            // names is open in any case.
            let table = real_paths(task.allow_read.iter().chain(&task.allow_write));
            let mut scanned = std::mem::take(&mut needs.scanned_folders);
            scanned
                .0
                .retain(|folder, _| !table.iter().any(|named| folder.starts_with(named)));
            survey.folders = scanned;
            for folder in SYSTEM_WITH_SECRETS {
                needs.without_secrets(Path::new(folder));
            }
            let secrets = secrets.iter().map(PathBuf::as_path);
            let hide = task.hide.iter().map(PathBuf::as_path);
            let hidden = real_paths(secrets.clone().chain([data]).chain(hide));
            survey.allow(task, &needs, &hidden, &key_folders);
            // Each job pays for this list, and crashes leave keys in the owner's folders. A private one guards them.
            let is_shared = |path: &&Path| path.metadata().is_ok_and(|it| it.mode() & 0o077 != 0);
            let inner = secrets.filter(is_shared).chain([data]).flat_map(entries);
            survey.secrets = Vec::from_iter(inner.filter(|path| path.is_file()).chain(hidden));
        }
        survey.folders.0.append(&mut needs.folders.0);
        // A task that changes such a file itself would get a new process for each job.
        let is_written = |path: &Path| task.allow_write.iter().any(|own| path.starts_with(own));
        let code = needs.code.iter().filter(|path| !is_written(path));
        for file in needs.programs.iter().chain(code) {
            survey.code.add(file);
        }
        survey
    }

    fn allow(
        &mut self,
        task: &TaskSettings,
        needs: &Needs,
        hidden: &[PathBuf],
        key_folders: &[PathBuf],
    ) {
        let is_device = |path: &PathBuf| {
            let name = code::name_of(path);
            name.starts_with("nvidia") || DEVICES.contains(&name)
        };
        self.folders.add(Path::new("/dev"));
        let mut devices = Vec::from_iter(entries(Path::new("/dev")).filter(is_device));
        if task.gpu || task.env.contains_key("CUDA_VISIBLE_DEVICES") {
            // CUDA fails to start unless it can name its threads there.
            devices.push("/proc".into());
        }
        let table = task.allow_read.iter().chain(&task.allow_write);
        self.named = Vec::from_iter(table.map(|path| (path.clone(), inode_of(path))));
        // What merely looks like a secret stays closed only where the table has not asked for the folder.
        for (roots, right, is_asked) in [
            (real_paths(SYSTEM), Right::Read, false),
            (real_paths(&needs.read), Right::Read, false),
            (real_paths(&devices), Right::Write, true),
            (real_paths(&task.allow_read), Right::Read, true),
            (real_paths(&task.allow_write), Right::Write, true),
        ] {
            let is_open = |root: &&PathBuf| !hidden.iter().any(|path| root.starts_with(path));
            for root in roots.iter().filter(is_open) {
                let doubtful = needs.doubtful_in(root).filter(|_| !is_asked);
                let unasked = key_folders.iter().chain(doubtful);
                let closed = unasked.filter(|path| *path != root).chain(hidden);
                self.open(root, right, &closed.map(PathBuf::as_path).collect());
            }
        }
        let listed = needs.listed.iter();
        let listed = listed.filter(|folder| !hidden.iter().any(|path| folder.starts_with(path)));
        self.allowed.list.extend(listed.map(OsString::from));
        self.allowed.connect = SOCKETS.iter().map(OsString::from).collect();
    }

    /// Allows `path`, or else all in it that is not closed.
    fn open(&mut self, path: &Path, right: Right, closed: &BTreeSet<&Path>) {
        // In the order of paths, what lies in a folder follows it directly.
        let next = closed.range::<Path, _>((Included(path), Unbounded)).next();
        if !next.is_some_and(|it| it.starts_with(path)) {
            // A rule for a disconnected mount would fail, and with it every job.
            let Some(inode) = inode_of(path) else { return };
            self.inodes.insert(path.to_owned(), inode);
            match right {
                Right::Read => self.allowed.read.insert(path.into()),
                Right::Write => self.allowed.write.insert(path.into()),
            };
        } else if !closed.contains(path) {
            self.folders.add(path);
            self.allowed.list.insert(path.into());
            // A link is judged by where it leads.
            for entry in entries(path).filter(|entry| !entry.is_symlink()) {
                self.open(&entry, right, closed);
            }
        }
    }

    /// True if the program, or code that it may have loaded, is no longer what it was.
    pub fn has_code_changed(&self) -> bool {
        self.code.have_changed()
    }

    /// True if the list must be made anew before the next job, although no change has been noticed.
    pub fn is_old(&self) -> bool {
        self.expires.is_some_and(|end| end <= Instant::now())
    }

    /// True if a new survey could give another list.
    pub fn may_be_outdated(&self) -> bool {
        let mut named = self.named.iter();
        self.folders.have_changed() || named.any(|(path, inode)| inode_of(path) != *inode)
    }

    /// True if both allow the very same files.
    pub fn allows_the_same(&self, other: &Self) -> bool {
        self.allowed == other.allowed && self.inodes == other.inodes
    }

    pub fn secret_modes(&self) -> SecretModes {
        let mode = |path: &PathBuf| Some((path.clone(), path.metadata().ok()?.mode()));
        SecretModes(self.secrets.iter().filter_map(mode).collect())
    }
}

/// The modes of the node's secrets. Landlock has no right for `chmod`, so a job can change them.
#[derive(Debug)]
pub struct SecretModes(Vec<(PathBuf, u32)>);

impl SecretModes {
    /// Undoes each change that lets others in or locks the owner out. Returns those paths, each with the outcome.
    pub fn restore(&self) -> Vec<(PathBuf, std::io::Result<()>)> {
        let restore = |&(ref path, before): &(PathBuf, u32)| {
            let now = path.metadata().ok()?.mode();
            let is_worse = (now & !before & 0o077) | (before & !now & 0o700) != 0;
            let outcome =
                is_worse.then(|| fs::set_permissions(path, Permissions::from_mode(before)))?;
            Some((path.clone(), outcome))
        };
        // A folder comes after its files in the list, and must be open before they can be reached.
        self.0.iter().rev().filter_map(restore).collect()
    }
}

/// Returns the folders in which this user's keys may lie.
fn key_folders(home: Option<&Path>) -> Vec<PathBuf> {
    let moved = ["XDG_CONFIG_HOME", "XDG_STATE_HOME"].map(std::env::var_os);
    let moved = moved.iter().flatten();
    let in_home = HOME_KEYS.iter().filter_map(|name| Some(home?.join(name)));
    let in_moved = moved.map(|folder| Path::new(folder).join("riftmesh"));
    in_home
        .chain(in_moved)
        .chain(["/etc/riftmesh".into()])
        .collect()
}

fn inode_of(path: &Path) -> Option<(u64, u64)> {
    Stamp::of(path).map(|stamp| stamp.inode)
}

/// Returns those of the paths that exist, without links.
fn real_paths(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Vec<PathBuf> {
    let real = paths.into_iter().map(fs::canonicalize);
    real.flatten().collect()
}

/// Lists a folder in the order of the names. What this user cannot list, the task cannot either.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    BTreeSet::from_iter(entries.map(|entry| entry.path())).into_iter()
}
