//! Lists a folder on a disk, for an upload or at a job's end. `python/riftmesh/_folders.py` has the same rules.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::layout::{below, join};
use super::pack::failed;
use super::{FolderError, FolderLayout, check_counts, check_name, invalid, link_target};

/// The entries of a folder, by their names in the manifest.
#[derive(Debug, Default)]
pub struct FolderListing {
    /// The files, each with its path.
    pub files: Vec<(String, PathBuf)>,
    pub bytes: u64,
    pub layout: FolderLayout,
    /// Messages about entries that a job's folder keeps in another form, or need not keep.
    pub notes: Vec<String>,
    /// Messages about entries that a job's folder cannot keep.
    pub losses: Vec<String>,
    /// For a job's folder, the only place whose files a link may bring in.
    workspace: Option<PathBuf>,
}

/// The folder within which links stay links: its name, and its path without links.
#[derive(Clone, Copy)]
struct Top<'a>(&'a str, &'a Path);

impl FolderListing {
    /// Adds a user's file or folder as `name`, or a folder's contents if that is empty. A link that leaves the
    /// folder stands for what it leads to.
    pub fn add(&mut self, name: &str, path: &Path) -> Result<(), FolderError> {
        // The pipe of a shell's `<(...)` has no real path, and is refused as a FIFO.
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let metadata = real.metadata().map_err(failed("read", path))?;
        self.visit(Top(name, &real), name, &real, &metadata)
    }

    /// Lists as much of a job's folder as can be kept. Both paths are without links.
    pub(super) fn of_job(workspace: &Path, folder: &Path) -> Result<Self, FolderError> {
        let mut listing = Self {
            workspace: Some(workspace.to_owned()),
            ..Self::default()
        };
        listing.visit_folder(Top("", folder), "", folder)?;
        Ok(listing)
    }

    fn count(&self) -> usize {
        let named = self.files.len() + self.layout.folders.len() + self.layout.links.len();
        named + self.notes.len() + self.losses.len()
    }

    fn visit(
        &mut self,
        top: Top<'_>,
        name: &str,
        path: &Path,
        metadata: &fs::Metadata,
    ) -> Result<(), FolderError> {
        if !(name.is_empty() && metadata.is_dir()) {
            // The limit on a name's length also bounds the depth.
            check_name(name)?;
        }
        if metadata.is_dir() {
            return self.visit_folder(top, name, path);
        } else if metadata.is_symlink() {
            return self.visit_link(top, name, path);
        } else if metadata.is_file() {
            self.files.push((name.to_owned(), path.to_owned()));
            self.bytes += metadata.len();
            return Ok(());
        }
        let what = format!("{name:?} is a FIFO, a socket or a device");
        if self.workspace.is_none() {
            return invalid(format!("{what}; only files, folders and links can be sent"));
        }
        self.notes.push(format!("{what}, and is left out"));
        Ok(())
    }

    fn visit_folder(&mut self, top: Top<'_>, name: &str, path: &Path) -> Result<(), FolderError> {
        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = entries.map_err(failed("list", path))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        if entries.is_empty() && !name.is_empty() {
            self.layout.folders.insert(name.to_owned());
        }
        for entry in entries {
            match self.visit_entry(top, name, &entry) {
                Err(error) if self.workspace.is_some() => self.losses.push(error.to_string()),
                visited => visited?,
            }
            check_counts(0, self.count())?;
        }
        Ok(())
    }

    fn visit_entry(
        &mut self,
        top: Top<'_>,
        folder: &str,
        entry: &fs::DirEntry,
    ) -> Result<(), FolderError> {
        let (own, path) = (entry.file_name(), entry.path());
        let part = escaped(&own);
        let name = join(folder, &part);
        if own != *part {
            if self.workspace.is_none() || path.with_file_name(&part).symlink_metadata().is_ok() {
                return invalid(format!(
                    "the file name {own:?} is not UTF-8, or has a backslash or a control character"
                ));
            }
            self.notes.push(format!("{own:?} is kept as {name:?}"));
        }
        let metadata = entry.metadata().map_err(failed("read", &name))?;
        self.visit(top, &name, &path, &metadata)
    }

    fn visit_link(&mut self, top: Top<'_>, name: &str, path: &Path) -> Result<(), FolderError> {
        let own = below(name, top.0).unwrap_or(name);
        let written = fs::read_link(path).map_err(failed("read", name))?;
        if let Some(target) = written.to_str().filter(|it| link_target(own, it).is_ok()) {
            return self.layout.add_link(name, target.to_owned());
        }
        let real = path
            .canonicalize()
            .map_err(failed("follow the link", name))?;
        if let Ok(inner) = real.strip_prefix(top.1) {
            return self.layout.add_link(name, way(own, inner));
        }
        // The node can read more than its task, so it must not follow wherever that points.
        if self.workspace.iter().any(|own| !real.starts_with(own)) {
            return invalid(format!(
                "{name:?} is a link out of the job's folders; copy the file instead"
            ));
        }
        if path.starts_with(&real) {
            return invalid(format!("{name:?} is a link to a folder that contains it"));
        }
        self.add(name, &real)
    }
}

/// Returns the shortest target with which the link `name` leads to `place`. Both start at the same folder.
fn way(name: &str, place: &Path) -> String {
    let mut from = Vec::from_iter(name.split('/'));
    from.pop();
    let to = Vec::from_iter(place.iter().map(escaped));
    let shared = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    let up = from[shared..].iter().map(|_| "..");
    let parts = Vec::from_iter(up.chain(to[shared..].iter().map(String::as_str)));
    if parts.is_empty() {
        return ".".to_owned();
    }
    parts.join("/")
}

/// Writes each byte that a name may not have as `%FF`.
fn escaped(part: &OsStr) -> String {
    let hex =
        |bytes: &[u8]| Vec::from_iter(bytes.iter().map(|byte| format!("%{byte:02X}"))).concat();
    let mut text = String::new();
    for chunk in part.as_encoded_bytes().utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter == '\\' || letter.is_control() {
                text += &hex(letter.to_string().as_bytes());
            } else {
                text.push(letter);
            }
        }
        text += &hex(chunk.invalid());
    }
    text
}
