//! Finds files on disk, mainly replay segments, makes folders and appends lines.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use riftmesh_learning::games::segment::{SEGMENT_MAGIC, is_finished};
use riftmesh_storage::format::is_user_file;

use crate::output::{eprint_line, joined};

const DEPTH_MAX: usize = 8;

const FILES_MAX: usize = 200_000;

/// Expands each folder in `given` to its segments, oldest first, and fails if there are none. Segments are recognized
/// by their magic bytes, so a cluster's blobs are found too. Warns of unfinished ones, because an interrupted copy
/// looks the same.
pub fn segments(given: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for path in given {
        if path.is_dir() {
            let mut inside = files(path)?;
            inside.retain(|path| starts_with(path, &SEGMENT_MAGIC));
            // The sort is stable, so files of the same age stay in the order of their paths.
            inside.sort_by_cached_key(|path| {
                fs::metadata(path).and_then(|data| data.modified()).ok()
            });
            found.append(&mut inside);
        } else {
            anyhow::ensure!(path.is_file(), "there is no file {}", path.display());
            found.push(path.clone());
        }
    }
    anyhow::ensure!(
        !found.is_empty(),
        "no segment was found in {}",
        joined(given.iter().map(|path| path.display()), ", ")
    );
    // Errors are left to the caller, which reads the whole file.
    let is_cut = |path: &&PathBuf| {
        is_finished(path).is_ok_and(|is_whole| !is_whole) && starts_with(path, &SEGMENT_MAGIC)
    };
    for path in found.iter().filter(is_cut) {
        eprint_line(&format!(
            "{} is unfinished or cut short: only its complete games are read",
            path.display()
        ));
    }
    Ok(found)
}

/// Returns every file below `folder`, sorted by path. Symlinks are followed, unless their target was already found.
pub fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut walk = Walk {
        root: folder,
        seen: BTreeSet::new(),
        links: Vec::new(),
        found: Vec::new(),
    };
    let context = || format!("cannot list {}", folder.display());
    let data = fs::metadata(folder).with_context(context)?;
    walk.enter(folder, &data, DEPTH_MAX)?;
    // Follow symlinks last, so that a file is listed under its direct path if it has one.
    while !walk.links.is_empty() {
        let mut links = std::mem::take(&mut walk.links);
        links.sort();
        for (link, depth) in links {
            match fs::metadata(&link) {
                Ok(target) => walk.enter(&link, &target, depth)?,
                Err(error) => eprint_line(&format!("{} is a broken link: {error}", link.display())),
            }
        }
    }
    walk.found.sort();
    Ok(walk.found)
}

struct Walk<'a> {
    root: &'a Path,
    /// The device and inode numbers of the visited folders and files.
    seen: BTreeSet<(u64, u64)>,
    /// The symlinks still to follow, each with its remaining depth.
    links: Vec<(PathBuf, usize)>,
    found: Vec<PathBuf>,
}

impl Walk<'_> {
    /// Adds a file or descends into a folder, unless it was already visited.
    fn enter(&mut self, path: &Path, data: &Metadata, depth: usize) -> anyhow::Result<()> {
        if !self.seen.insert((data.dev(), data.ino())) {
            return Ok(());
        }
        if data.is_dir() {
            return self.list(path, depth);
        }
        if data.is_file() {
            self.add(path.to_owned())?;
        }
        Ok(())
    }

    fn list(&mut self, folder: &Path, depth: usize) -> anyhow::Result<()> {
        let context = || format!("cannot list {}", folder.display());
        for entry in fs::read_dir(folder).with_context(context)? {
            let entry = entry.with_context(context)?;
            let (path, data) = (entry.path(), entry.metadata().with_context(context)?);
            if data.is_symlink() {
                self.links.push((path, depth));
            } else if data.is_file() {
                // Hard links are listed once per name, as other programs do.
                self.seen.insert((data.dev(), data.ino()));
                self.add(path)?;
            } else if depth > 0 {
                self.enter(&path, &data, depth - 1)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: PathBuf) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.found.len() < FILES_MAX,
            "more than {FILES_MAX} files in {}: name a smaller folder",
            self.root.display()
        );
        self.found.push(path);
        Ok(())
    }
}

pub fn names_in(folder: &Path) -> anyhow::Result<Vec<String>> {
    let list = || {
        let names = fs::read_dir(folder)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect::<std::io::Result<Vec<_>>>()
    };
    list().with_context(|| format!("cannot list {}", folder.display()))
}

/// True if a folder holds anything but what a file system or a desktop puts there.
pub fn has_user_files(folder: &Path) -> anyhow::Result<bool> {
    Ok(names_in(folder)?.iter().any(|it| is_user_file(it.as_ref())))
}

/// Makes a folder and its parents, unless they are there.
pub fn make_folder(path: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(path).with_context(|| format!("cannot make {}", path.display()))
}

/// Opens a file for [`append_lines`], and makes it if it is missing.
pub fn open_lines(path: &Path) -> std::io::Result<fs::File> {
    fs::File::options()
        .create(true)
        .read(true)
        .append(true)
        .open(path)
}

/// Appends `lines` to a file that is open for reading too. A crash or a full disk may have cut its last line, which
/// must not swallow the next one.
pub fn append_lines(mut file: &fs::File, lines: &str) -> std::io::Result<()> {
    let mut last = *b"\n";
    if let Some(end) = file.metadata()?.len().checked_sub(1) {
        file.read_at(&mut last, end)?;
    }
    let start = if last == *b"\n" { "" } else { "\n" };
    file.write_all(format!("{start}{lines}").as_bytes())
}

pub fn starts_with(path: &Path, magic: &[u8; 4]) -> bool {
    let mut start = [0; 4];
    let read = fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == *magic
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_and_nothing_is_found_twice() {
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name);
        for (folder, file) in [("games", "one"), ("games", "two"), ("all/own", "three")] {
            fs::create_dir_all(at(folder)).unwrap();
            fs::write(at(folder).join(file), SEGMENT_MAGIC).unwrap();
        }
        symlink("../games", at("all/monday")).unwrap();
        symlink("../games", at("all/again")).unwrap();
        symlink("../games/two", at("all/two")).unwrap();
        symlink("own/three", at("all/best")).unwrap();
        symlink("..", at("all/own/up")).unwrap();
        symlink("../..", at("all/own/above")).unwrap();
        symlink("nowhere", at("all/gone")).unwrap();
        let names = |folder: &str| -> Vec<String> {
            let found = segments(&[at(folder)]).unwrap();
            let inside = found.iter().map(|it| it.strip_prefix(temp.path()).unwrap());
            let mut names = Vec::from_iter(inside.map(|path| path.display().to_string()));
            names.sort();
            names
        };
        assert_eq!(
            names("all"),
            ["all/again/one", "all/again/two", "all/own/three"]
        );
        assert_eq!(names("games"), ["games/one", "games/two"]);
        assert_eq!(names("all/monday"), ["all/monday/one", "all/monday/two"]);
    }
}
