//! The task that runs any command in a folder that comes with the job. `riftmesh run` submits it.
//!
//! The folder is the job's `input`. What the command has made or changed in it is the job's output.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::workspace::walk;
use super::{Invocation, Workspace};
use crate::folder::backdate;

pub const COMMAND_TASK: &str = "any-command";
/// The task's own command, which the job's words follow. The shell only starts them, and reads none as code.
pub(crate) const STARTER: [&str; 4] = ["sh", "-c", r#"cd input && exec "$@""#, "riftmesh"];
/// Stands for a member's item in the words of the command.
const PLACEHOLDER: &str = "{}";
/// The names of folders that tools make again by themselves, and of the files that mark such a folder.
const CACHE_NAMES: [&str; 2] = ["__pycache__", "node_modules"];
const CACHE_MARKS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];

/// The parameters of a job of [`COMMAND_TASK`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommandParams {
    /// The program and its arguments.
    pub command: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
}

impl CommandParams {
    /// Returns the command of a job, or of the member with this index and item.
    pub fn invocation(self, index: Option<u32>, item: Option<&RawValue>) -> Invocation {
        let (mut arguments, mut env) = (self.command, self.env);
        env.extend(index.map(|index| ("RIFTMESH_INDEX".to_owned(), index.to_string())));
        if let Some(json) = item.map(RawValue::get) {
            let text = serde_json::from_str(json).unwrap_or_else(|_| json.to_owned());
            for word in &mut arguments {
                *word = word.replace(PLACEHOLDER, &text);
            }
            env.insert("RIFTMESH_ITEM".to_owned(), text);
        }
        Invocation { arguments, env }
    }
}

/// True for a folder that is neither code nor a result, such as a virtual environment.
pub fn is_cache(folder: &Path) -> bool {
    CACHE_NAMES.iter().any(|name| folder.ends_with(name))
        || CACHE_MARKS.iter().any(|name| folder.join(name).is_file())
}

/// The entries of a job's folder before its command has run. No process of the job may run while its methods do.
#[derive(Debug)]
pub struct SentFiles {
    folder: PathBuf,
    stamps: BTreeMap<PathBuf, (u64, SystemTime)>,
}

impl SentFiles {
    pub fn of(workspace: &Workspace) -> io::Result<Self> {
        let (folder, mut entries) = (workspace.part("input"), Vec::new());
        walk(&folder, |path, _| entries.push(path.to_owned()));
        let mut stamps = BTreeMap::new();
        for path in entries {
            let mut metadata = path.symlink_metadata()?;
            // A shared input has an earlier time already, by which its other users tell a change.
            if metadata.is_file() && metadata.nlink() == 1 {
                metadata = backdate(&File::open(&path)?)?;
            }
            stamps.insert(path, (metadata.ino(), metadata.modified()?));
        }
        Ok(Self { folder, stamps })
    }

    /// Removes all but the command's results from the folder.
    pub fn keep_results(&self) -> io::Result<()> {
        let is_real = |path: &Path| path.symlink_metadata().is_ok_and(|it| it.is_dir());
        if !(self.folder.parent().is_some_and(is_real) && is_real(&self.folder)) {
            return Err(io::Error::other("the command has removed its folder"));
        }
        let (mut open, mut folders) = (vec![self.folder.clone()], Vec::new());
        while let Some(folder) = open.pop() {
            for entry in fs::read_dir(&folder)? {
                let path = entry?.path();
                let (metadata, sent) = (path.symlink_metadata()?, self.stamps.get(&path));
                if !metadata.is_dir() {
                    if sent == Some(&(metadata.ino(), metadata.modified()?)) {
                        fs::remove_file(&path)?;
                    }
                } else if is_cache(&path) {
                    Workspace::remove_tree(&path)?;
                } else {
                    folders.extend(sent.map(|_| path.clone()));
                    open.push(path);
                }
            }
        }
        // Those with a result in them stay.
        for folder in folders.iter().rev() {
            fs::remove_dir(folder).ok();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_command_has_written_is_a_result() {
        let scratch = tempfile::tempdir().unwrap();
        let workspace = Workspace::at(scratch.path().to_owned());
        let input = workspace.part("input");
        let write = |name: &str, text: &str| {
            fs::create_dir_all(input.join(name).parent().unwrap()).unwrap();
            fs::write(input.join(name), text).unwrap();
        };
        for name in ["same", "edited", "lab/code.py", "data/old"] {
            write(name, "a");
        }
        let sent = SentFiles::of(&workspace).unwrap();
        let caches = ["lab/__pycache__/code.pyc", ".venv/pyvenv.cfg"];
        for name in ["edited", "data/new"].into_iter().chain(caches) {
            write(name, "b");
        }
        sent.keep_results().unwrap();
        let mut left = Vec::new();
        walk(&input, |path, _| left.push(path.to_owned()));
        left.sort();
        let results = ["", "data", "data/new", "edited"];
        assert_eq!(left, results.map(|name| input.join(name)));
    }

    #[test]
    fn an_item_stays_within_its_word() {
        let command = Vec::from(["echo", "--name={}"].map(String::from));
        let params = CommandParams {
            command: command.clone(),
            ..CommandParams::default()
        };
        assert_eq!(params.clone().invocation(Some(1), None).arguments, command);
        for (item, word) in [(r#""a b; $c""#, "--name=a b; $c"), ("[1]", "--name=[1]")] {
            let item = RawValue::from_string(item.to_owned()).unwrap();
            let invocation = params.clone().invocation(Some(1), Some(&item));
            assert_eq!(invocation.arguments, ["echo", word]);
        }
    }
}
