//! Running other programs from the repository's root.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Builds a command that runs `program` in `root` with the words of `words`. It lacks the variables that cargo set for
/// this package: some build scripts watch them, so alternating between xtask and plain cargo would cause rebuilds.
pub fn command(root: &Path, program: impl AsRef<OsStr>, words: &str) -> Command {
    let mut command = Command::new(program);
    command.args(words.split_whitespace());
    command.current_dir(root).stdin(Stdio::null());
    for (name, _) in std::env::vars_os() {
        let is_ours =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(is_ours) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the program's name and the whole line, for messages.
fn describe(command: &Command) -> (String, String) {
    let program = command.get_program().display().to_string();
    let arguments = Vec::from_iter(command.get_args().map(OsStr::to_string_lossy));
    let line = format!("{program} {}", arguments.join(" "));
    (program, line)
}

/// Runs a command with inherited output. `setup` is the hint to show if it cannot be started.
pub fn execute(command: &mut Command, setup: &str) -> anyhow::Result<()> {
    let (program, line) = describe(command);
    eprintln!("$ {line}");
    let status = command.status();
    let status = status.with_context(|| format!("cannot start `{program}`: {setup}"))?;
    ensure!(status.success(), "`{line}` failed ({status})");
    Ok(())
}

pub fn run(
    root: &Path,
    program: &str,
    arguments: &[&str],
    environment: &[(&str, &str)],
    setup: &str,
) -> anyhow::Result<()> {
    let mut command = command(root, program, "");
    execute(
        command.args(arguments).envs(environment.iter().copied()),
        setup,
    )
}

/// Runs cargo with the words of `line`.
pub fn cargo(root: &Path, line: &str, environment: &[(&str, &str)]) -> anyhow::Result<()> {
    let mut cargo = command(root, "cargo", line);
    execute(cargo.envs(environment.iter().copied()), "")
}

/// Runs a command and returns its stdout. Its stderr is inherited.
pub fn capture(command: &mut Command) -> anyhow::Result<String> {
    let (program, line) = describe(command);
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start `{program}`"))?;
    let status = output.status;
    ensure!(status.success(), "`{line}` failed ({status})");
    String::from_utf8(output.stdout).with_context(|| format!("`{line}` did not print UTF-8"))
}

/// Returns the stdout of `program` with the words of `words`.
pub fn output(root: &Path, program: &str, words: &str) -> anyhow::Result<String> {
    capture(&mut command(root, program, words))
}

/// True if `program` exits successfully with these arguments. Its output is discarded.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let output = Command::new(program).args(arguments).output();
    output.is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A nested cargo would treat these variables as a changed environment and rebuild.
    #[test]
    fn cargo_variables_are_not_inherited() {
        assert!(std::env::var_os("CARGO_PKG_NAME").is_some());
        let heard = output(Path::new("."), "env", "").unwrap();
        assert!(!heard.contains("CARGO_PKG_") && !heard.contains("CARGO_MANIFEST_"));
        assert!(heard.contains("PATH="));
    }
}
