//! Parses and prints paths, and replaces files of our own.
//!
//! A shell expands `~` only at the start of a word, so `--out=~/games`, `@~/key` and option files arrive unexpanded.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Component, Path, PathBuf};

use serde::Serializer;

/// Parses a path, and expands a leading `~`. The name need not be UTF-8.
pub fn parse_path(text: impl AsRef<OsStr>) -> Result<PathBuf, String> {
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    expand(Path::new(&text), home.as_deref(), Path::exists)
}

fn expand(
    path: &Path,
    home: Option<&Path>,
    exists: impl Fn(&Path) -> bool,
) -> Result<PathBuf, String> {
    let mut parts = path.components();
    let first = match parts.next() {
        None => return Err("the path is empty".to_owned()),
        Some(Component::Normal(first)) if first.as_encoded_bytes().starts_with(b"~") => first,
        Some(_) => return Ok(path.to_owned()),
    };
    let (typed, rest) = (path.display(), parts.as_path());
    if first != "~" {
        // `~draft.json` is an ordinary name, but `~ana/games` means a home folder.
        return if rest.as_os_str().is_empty() {
            Ok(path.to_owned())
        } else {
            Err(format!(
                "only your own home folder can be written with `~`: give the whole path, or ./{typed}"
            ))
        };
    }
    let home = home.ok_or("`~` has no meaning, because HOME is not set: give the whole path")?;
    let expanded = if rest.as_os_str().is_empty() {
        home.to_owned()
    } else {
        home.join(rest)
    };
    // Released builds took `~` for a folder's name. A node must not silently leave its data behind there.
    if exists(path) {
        return Err(format!(
            "there is also a folder named `~` here: write ./{typed} for it, or {}",
            expanded.display()
        ));
    }
    Ok(expanded)
}

/// Returns the folder of a file, which is `.` for a bare name.
pub fn folder_of(file: &Path) -> &Path {
    let folder = file.parent().filter(|folder| *folder != Path::new(""));
    folder.unwrap_or(Path::new("."))
}

pub trait ShownPaths {
    /// Serializes the paths as text. serde's own form fails on a name that is not UTF-8, after the work is done.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error>;
}

impl ShownPaths for PathBuf {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&self.to_string_lossy())
    }
}

impl ShownPaths for Vec<PathBuf> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(|path| path.to_string_lossy()))
    }
}

/// Turns the error for a path that does not exist into `None`.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Durably replaces a file that only this process writes. The new file has `mode`, less the umask. A crash may leave
/// `PATH.part` behind, which the next call removes.
#[cfg_attr(not(unix), expect(unused_variables, reason = "the site has no files"))]
pub fn replace_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("part");
    if_present(fs::remove_file(&temporary))?;
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.write(true).create_new(true).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(folder_of(path))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt;

    use super::*;

    fn expanded(text: &[u8]) -> Result<PathBuf, String> {
        let path = Path::new(OsStr::from_bytes(text));
        expand(path, Some(Path::new("/h")), |path| path.ends_with("old"))
    }

    #[test]
    fn only_a_leading_tilde_is_the_home_folder() {
        let cases: [(&[u8], &[u8]); 8] = [
            (b"~", b"/h"),
            (b"~/", b"/h"),
            (b"~//etc/g", b"/h/etc/g"),
            (b"~/gr\xfcn", b"/h/gr\xfcn"),
            (b"./~/g", b"./~/g"),
            (b"a/~/g", b"a/~/g"),
            (b"~draft.json", b"~draft.json"),
            (b"-", b"-"),
        ];
        for (typed, meant) in cases {
            assert_eq!(expanded(typed).unwrap().as_os_str().as_bytes(), meant);
        }
    }

    #[test]
    fn an_unclear_tilde_is_refused() {
        assert!(expanded(b"~ana/g").unwrap_err().contains("./~ana/g"));
        let both = expanded(b"~/old").unwrap_err();
        assert!(
            both.contains("./~/old") && both.contains("/h/old"),
            "{both}"
        );
        let homeless = expand(Path::new("~/g"), None, |_| false).unwrap_err();
        assert!(homeless.contains("HOME"), "{homeless}");
        assert!(expanded(b"").is_err());
    }

    #[test]
    fn any_name_can_be_shown_in_json() {
        let paths = vec![PathBuf::from(OsStr::from_bytes(b"gr\xfcn"))];
        let shown = ShownPaths::serialize(&paths, serde_json::value::Serializer);
        assert_eq!(shown.unwrap(), serde_json::json!(["gr\u{fffd}n"]));
    }
}
