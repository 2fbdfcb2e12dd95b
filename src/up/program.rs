//! Finds the shell command that runs this executable.

use std::ffi::OsStr;
use std::path::Path;

const NAME: &str = "riftmesh";

/// Returns `riftmesh` if the search path `path` resolves it to `exe`, otherwise the shell-quoted path of `exe`.
pub fn shell_command(exe: &Path, path: Option<&OsStr>) -> String {
    let folders = path.into_iter().flat_map(std::env::split_paths);
    let found = folders
        .map(|dir| dir.join(NAME))
        .find(|file| file.is_file());
    // Another build with the same name may be incompatible.
    let same = |file: &Path| std::fs::canonicalize(file).ok() == std::fs::canonicalize(exe).ok();
    if found.is_some_and(|found| same(&found)) {
        return NAME.to_owned();
    }
    quoted(&exe.display().to_string())
}

fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "/._-+".contains(c);
    if text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The commands that `up` prints must work even if the binary is not on the search path.
    #[test]
    fn printed_command_runs_this_executable() {
        let temp = tempfile::tempdir().unwrap();
        let file = |folder: &str| {
            let dir = temp.path().join(folder);
            fs::create_dir(&dir).unwrap();
            let file = dir.join(NAME);
            fs::write(&file, folder).unwrap();
            file
        };
        let (ours, other, odd) = (file("ours"), file("other"), file("it's odd"));
        let path = |files: &[&Path]| {
            let folders = files.iter().map(|file| file.parent().unwrap());
            std::env::join_paths(folders).unwrap()
        };
        let by_path = ours.to_str().unwrap();
        assert_eq!(shell_command(&ours, None), by_path);
        assert_eq!(shell_command(&ours, Some(&path(&[&other, &ours]))), by_path);
        assert_eq!(shell_command(&ours, Some(&path(&[&ours, &other]))), NAME);
        let odd = shell_command(&odd, None);
        assert!(odd.ends_with(r"/it'\''s odd/riftmesh'"), "{odd}");
    }
}
