//! The `[task.NAME]` tables of a node's configuration file.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU64};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use riftmesh_base::size::parse_mebibytes;
use riftmesh_userio::path::{folder_of, parse_path};
use serde::{Deserialize, Deserializer};

use crate::process::project::{COMMAND_TASK, STARTER};

/// The task that runs Python functions which come with its jobs.
pub const PYTHON_TASK: &str = "python";

/// The variables that every task takes from the node's environment.
const INHERITED: [&str; 3] = ["PATH", "LANG", "TZ"];
const USER_BASE: &str = "PYTHONUSERBASE";

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TaskSettings {
    /// The program and its arguments. Words that start with `./` are relative to the configuration file.
    #[serde(default)]
    pub command: Vec<String>,
    /// True if the program stays alive between jobs.
    #[serde(default)]
    pub warm: bool,
    /// The most jobs of this task at once.
    pub slots: Option<NonZeroU16>,
    /// True if the program sees the job's GPU.
    #[serde(default)]
    pub gpu: bool,
    /// True if it sees a GPU that the node manages only when its job has reserved one.
    #[serde(skip)]
    pub gpu_on_request: bool,
    /// Its environment. Values that start with `./` are relative to the configuration file.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    #[serde(default)]
    pub pass_env: Vec<String>,
    /// The number of jobs after which a warm process is replaced.
    pub jobs_per_process: Option<NonZeroU64>,
    /// The most bytes in a job's folder.
    #[serde(default, deserialize_with = "size")]
    pub disk_limit: Option<u64>,
    /// True if each tenant gets a folder that outlasts its jobs, which `XDG_CACHE_HOME` names.
    #[serde(default)]
    pub cache: bool,
    /// `false` leaves the confinement to the command, such as a container.
    pub confine: Option<bool>,
    /// Further paths that the program may read and run.
    #[serde(default)]
    pub allow_read: Vec<PathBuf>,
    /// Further paths that it may also change.
    #[serde(default)]
    pub allow_write: Vec<PathBuf>,
    /// Paths that it cannot use, even inside those that it may.
    #[serde(default)]
    pub hide: Vec<PathBuf>,
}

fn size<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let mebibytes: u32 =
        parse_mebibytes(&String::deserialize(from)?).map_err(serde::de::Error::custom)?;
    Ok(Some(u64::from(mebibytes) << 20))
}

/// The checked tasks of a node. Their programs and paths are absolute, and `env` is complete.
#[derive(Debug, Clone, Default)]
pub struct TaskOffers(BTreeMap<String, TaskSettings>);

impl TaskOffers {
    /// Checks the tables of `config_file` and finds their programs. The file is hidden from the tasks, because it may
    /// hold a join token.
    pub fn new(
        mut tasks: BTreeMap<String, TaskSettings>,
        config_file: Option<&Path>,
    ) -> Result<Self, String> {
        for (name, task) in &mut tasks {
            let checked = match name.as_str() {
                COMMAND_TASK => task.start_any_command(),
                name => check_task_name(name),
            };
            let resolved = checked.and_then(|()| task.resolve(config_file));
            resolved.map_err(|why| format!("[task.{}]: {why}", name.escape_debug()))?;
        }
        Ok(Self(tasks))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps only the tasks with `confine = false`, and returns the names of the others.
    pub fn withdraw_confined(&mut self) -> Vec<String> {
        let confined = self.0.extract_if(.., |_, task| task.is_confined());
        confined.map(|(name, _)| name).collect()
    }

    pub fn tasks(&self) -> &BTreeMap<String, TaskSettings> {
        &self.0
    }
}

/// Adds the tasks that run code from their jobs, unless they have a table. Returns false if this machine has no Python
/// with the package `riftmesh`, and so can run commands but no functions.
pub fn add_any_code(tables: &mut BTreeMap<String, TaskSettings>) -> bool {
    tables.entry(COMMAND_TASK.to_owned()).or_default();
    if !tables.contains_key(PYTHON_TASK) {
        let Some(python) = python_with_package() else {
            return false;
        };
        let table = TaskSettings {
            command: vec![python, "-m".to_owned(), "riftmesh".to_owned()],
            pass_env: vec!["PYTHONPATH".to_owned()],
            warm: true,
            gpu: true,
            gpu_on_request: true,
            cache: true,
            ..TaskSettings::default()
        };
        tables.insert(PYTHON_TASK.to_owned(), table);
    }
    true
}

/// The wheel puts this program beside its environment's Python, which need not be in `PATH`.
fn python_with_package() -> Option<String> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("python3"));
    let has_package = |python: &PathBuf| {
        let mut import = std::process::Command::new(python);
        let import = import
            .args(["-c", "import riftmesh.worker"])
            .current_dir("/");
        import.output().is_ok_and(|output| output.status.success())
    };
    let found = beside
        .into_iter()
        .chain(["python3".into()])
        .find(has_package);
    text_of(&found?).ok()
}

fn check_task_name(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=64).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err("a task's name has 1 to 64 letters, digits, dots, hyphens and underscores".to_owned())
}

impl TaskSettings {
    pub fn is_confined(&self) -> bool {
        self.confine != Some(false)
    }

    fn start_any_command(&mut self) -> Result<(), String> {
        if self.warm || !self.command.is_empty() {
            return Err(
                "this task gets its command from each job; remove command and warm".to_owned(),
            );
        }
        self.command = Vec::from(STARTER.map(String::from));
        // Python would keep its output back, because a log is no terminal.
        self.env
            .entry("PYTHONUNBUFFERED".to_owned())
            .or_insert("1".to_owned());
        (self.gpu, self.gpu_on_request, self.cache) = (true, true, true);
        Ok(())
    }

    fn resolve(&mut self, config_file: Option<&Path>) -> Result<(), String> {
        let config_file = config_file.map(std::path::absolute).transpose();
        let config_file = config_file.map_err(|error| error.to_string())?;
        let base = config_file.as_deref().map_or(Path::new("/"), folder_of);
        if self.jobs_per_process.is_some() && !self.warm {
            return Err("jobs-per-process needs warm = true".to_owned());
        }
        let mut names = self.env.keys().chain(&self.pass_env);
        if let Some(name) = names.find(|name| name.is_empty() || name.contains(['=', '\0'])) {
            return Err(format!("{name:?} cannot be the name of a variable"));
        }
        for word in self.command.iter_mut().chain(self.env.values_mut()) {
            if let Some(relative) = word.strip_prefix("./") {
                *word = text_of(&base.join(relative))?;
            }
        }
        for name in self.pass_env.iter().map(String::as_str).chain(INHERITED) {
            if let Ok(value) = std::env::var(name) {
                self.env.entry(name.to_owned()).or_insert(value);
            }
        }
        // Python would look for the packages of `pip install --user` in the task's own HOME.
        if let Some(base) = python_user_base().filter(|_| !self.env.contains_key("HOME")) {
            self.env.entry(USER_BASE.to_owned()).or_insert(base);
        }
        let empty = r#"command is empty; write for example command = ["python3", "./resize.py"]"#;
        let program = self.command.first_mut().ok_or(empty)?;
        let search = self.env.get("PATH").map_or("", String::as_str);
        *program = find_program(program, base, search)?;
        let is_confined = self.is_confined();
        for (key, paths) in [
            ("allow-read", &mut self.allow_read),
            ("allow-write", &mut self.allow_write),
            ("hide", &mut self.hide),
        ] {
            if !is_confined && !paths.is_empty() {
                return Err(format!(
                    "{key} has no effect with confine = false; remove one of them"
                ));
            }
            for path in paths {
                *path = base.join(parse_path(&*path).map_err(|why| format!("{key}: {why}"))?);
                if !path.exists() {
                    let path = path.display();
                    return Err(format!("{key} names {path}, which does not exist"));
                }
            }
        }
        self.hide.extend(config_file);
        Ok(())
    }
}

/// Returns the folder in which this user has Python packages of its own, if it has any.
fn python_user_base() -> Option<String> {
    std::env::var(USER_BASE).ok().or_else(|| {
        let base = std::env::home_dir()?.join(".local");
        let mut libraries = base.join("lib").read_dir().ok()?.flatten();
        let has_packages = libraries.any(|entry| entry.path().join("site-packages").is_dir());
        text_of(&base).ok().filter(|_| has_packages)
    })
}

fn text_of(path: &Path) -> Result<String, String> {
    let text = path.to_str().map(str::to_owned);
    text.ok_or_else(|| format!("the path {} is not UTF-8", path.display()))
}

/// Finds a program as a shell in the folder `base` would. Links stay, because a virtual environment's Python is one.
pub(crate) fn find_program(program: &str, base: &Path, search: &str) -> Result<String, String> {
    let can_run = |path: &PathBuf| {
        let metadata = path.metadata();
        metadata
            .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
    };
    let found = if program.contains('/') {
        let found = Some(base.join(program)).filter(can_run);
        found.ok_or_else(|| format!("{program:?} is missing or not executable"))
    } else {
        let mut places =
            std::env::split_paths(search).map(|folder| base.join(folder).join(program));
        let found = places.find(can_run);
        found.ok_or_else(|| {
            format!("{program:?} is not in PATH; a program beside this file starts with ./")
        })
    };
    text_of(&found?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offers(text: &str) -> Result<TaskOffers, String> {
        let tables = toml::from_str(text).map_err(|error| error.to_string())?;
        TaskOffers::new(tables, Some(Path::new("/etc/mesh/node.toml")))
    }

    #[test]
    fn paths_are_resolved_and_mistakes_are_named() {
        let good = offers("a = { command = ['sh', './a.sh', 'b'], disk-limit = '1GiB' }").unwrap();
        let task = &good.tasks()["a"];
        assert!(task.command[0].ends_with("/sh"));
        assert_eq!(task.command[1..], ["/etc/mesh/a.sh", "b"]);
        assert_eq!(task.disk_limit, Some(1 << 30));
        assert_eq!(task.hide, [Path::new("/etc/mesh/node.toml")]);
        assert!(
            task.env
                .keys()
                .all(|name| INHERITED.contains(&name.as_str()) || name == USER_BASE)
        );
        for (text, why) in [
            ("a.command = []", "[task.a]: command is empty"),
            ("a.command = ['no such program']", "not in PATH"),
            ("a.command = ['./a.sh']", "not executable"),
            ("any-command.command = ['sh']", "from each job"),
            ("'a b'.command = ['sh']", "a task's name"),
            ("a = { command = ['sh'], slots = 0 }", "nonzero"),
            (
                "a = { command = ['sh'], jobs-per-process = 1 }",
                "needs warm",
            ),
            (
                "a = { command = ['sh'], hide = ['absent'] }",
                "does not exist",
            ),
            (
                "a = { command = ['sh'], allow-write = ['absent'] }",
                "allow-write names",
            ),
            (
                "a = { command = ['sh'], hide = ['/'], confine = false }",
                "no effect",
            ),
            ("a = { command = ['sh'], worm = true }", "unknown field"),
        ] {
            let error = offers(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
