//! Running other programs from the repository's root.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

/// Builds a command that runs in `root`, without the variables that cargo set for this package. Some build scripts
/// watch them, so alternating between xtask and plain cargo would cause rebuilds.
fn command(root: &Path, program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .current_dir(root)
        .stdin(Stdio::null());
    for (name, _) in std::env::vars_os() {
        let is_ours =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(is_ours) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs `program` with inherited output. `setup` is the hint to show if it cannot be started.
pub fn run(
    root: &Path,
    program: &str,
    arguments: &[&str],
    environment: &[(&str, &str)],
    setup: &str,
) -> anyhow::Result<()> {
    let line = format!("{program} {}", arguments.join(" "));
    eprintln!("$ {line}");
    let status = command(root, program, arguments)
        .envs(environment.iter().copied())
        .status()
        .with_context(|| format!("cannot start `{program}`: {setup}"))?;
    if !status.success() {
        bail!("`{line}` failed ({status})");
    }
    Ok(())
}

/// Runs cargo with the words of `line`.
pub fn cargo(root: &Path, line: &str, environment: &[(&str, &str)]) -> anyhow::Result<()> {
    run(
        root,
        "cargo",
        &Vec::from_iter(line.split_whitespace()),
        environment,
        "",
    )
}

/// Runs `program` and returns its stdout. Its stderr is inherited.
pub fn capture(root: &Path, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let line = format!("{program} {}", arguments.join(" "));
    let output = command(root, program, arguments)
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot start `{program}`"))?;
    if !output.status.success() {
        bail!("`{line}` failed ({})", output.status);
    }
    String::from_utf8(output.stdout).with_context(|| format!("`{line}` did not print UTF-8"))
}

/// True if `program` exits successfully with these arguments. Its output is discarded.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A nested cargo would treat these variables as a changed environment and rebuild.
    #[test]
    fn cargo_variables_are_not_inherited() {
        assert!(std::env::var_os("CARGO_PKG_NAME").is_some());
        let heard = capture(Path::new("."), "env", &[]).unwrap();
        assert!(!heard.contains("CARGO_PKG_") && !heard.contains("CARGO_MANIFEST_"));
        assert!(heard.contains("PATH="));
    }
}
