//! Test fixture: command lines of the binary, and the scratch folder in which they run.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use serde_json::Value;

pub const BINARY: &str = env!("CARGO_BIN_EXE_riftmesh");

/// Returns the command with the words of `line`.
pub fn command(line: &str) -> Command {
    let mut command = Command::new(BINARY);
    command
        .args(line.split_whitespace())
        .env_remove("RIFTMESH_ADDR")
        .env_remove("RIFTMESH_JOIN")
        .stdin(Stdio::null());
    command
}

pub fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

#[track_caller]
pub fn assert_fails(output: &Output, code: i32, reason: &str) {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert_has(&stderr(output), reason);
}

/// A place where command lines run: a folder, a machine or a cluster.
pub trait Shell {
    fn command(&self, line: &str) -> Command;

    fn output(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Checks the exit code, and returns stdout followed by stderr.
    #[track_caller]
    fn exits(&self, line: &str, code: i32) -> String {
        let output = self.output(line);
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        stdout(&output) + &stderr(&output)
    }

    /// Checks that the command succeeds, and returns its trimmed stdout.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(output.status.success(), "{line}: {output:?}");
        stdout(&output).trim().to_owned()
    }

    /// Returns the trimmed stdout if the command succeeds.
    fn try_run(&self, line: &str) -> Option<String> {
        let output = self.output(line);
        let printed = stdout(&output).trim().to_owned();
        output.status.success().then_some(printed)
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"))).unwrap()
    }

    #[track_caller]
    fn refuses(&self, line: &str, code: i32, reason: &str) {
        assert_fails(&self.output(line), code, reason);
    }
}

/// A scratch folder, which is deleted with its last clone.
#[derive(Clone)]
pub struct Folder(Arc<tempfile::TempDir>);

impl Folder {
    pub fn new() -> Self {
        Self(Arc::new(tempfile::tempdir().unwrap()))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }
}

impl Shell for Folder {
    fn command(&self, line: &str) -> Command {
        let mut command = command(line);
        command.current_dir(self.path());
        command
    }
}
