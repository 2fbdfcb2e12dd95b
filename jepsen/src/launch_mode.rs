//! Launch modes of a node: normal, with a skewed clock, or from another build.
//!
//! The machine's clock is never changed. Monotonic offsets use a time namespace; other clock faults use libfaketime.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;

/// The paths at which distributions install libfaketime.
const LIBRARIES: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum LaunchMode {
    /// The binary under test with the machine's clocks.
    #[default]
    Plain,
    /// The monotonic and boot clocks are ahead by this offset.
    Base(Duration),
    /// All clocks run at this rate, in thousandths of real time.
    Rate(u32),
    /// The wall clock is offset by the current contents of this file.
    Wall(PathBuf),
    /// This binary runs instead of the binary under test.
    Program(PathBuf),
}

impl LaunchMode {
    /// Returns the reason why this machine does not support the mode, or `None` if it does.
    pub fn missing(&self) -> Option<String> {
        match self {
            Self::Plain | Self::Program(_) => None,
            Self::Base(_) => (!Path::new("/proc/self/ns/time").exists())
                .then(|| "this kernel has no time namespaces".to_owned()),
            Self::Rate(_) | Self::Wall(_) => library()
                .is_none()
                .then(|| "libfaketime is not installed".to_owned()),
        }
    }

    /// Returns the command that starts `program` in this mode.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        match self {
            Self::Plain => {}
            Self::Program(other) => command = Command::new(other),
            Self::Base(base) => {
                let seconds = base.as_secs().to_string();
                command = Command::new("unshare");
                command.args(["--time", "--monotonic", &seconds, "--boottime", &seconds]);
                command.arg(program);
            }
            Self::Rate(per_mille) => {
                let rate = format!("+0 x{:.3}", f64::from(*per_mille) / 1_000.0);
                command.env("FAKETIME", rate);
            }
            Self::Wall(file) => {
                command
                    .env("FAKETIME_TIMESTAMP_FILE", file)
                    .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
                    .env("FAKETIME_NO_CACHE", "1");
            }
        }
        if let (Self::Rate(_) | Self::Wall(_), Some(library)) = (self, library()) {
            command.env("LD_PRELOAD", library);
        }
        command
    }

    /// True if process `id` runs in this mode.
    pub fn is_active_in(&self, id: u32) -> bool {
        match self {
            Self::Plain => true,
            Self::Program(other) => {
                let runs = std::fs::read_link(format!("/proc/{id}/exe"));
                runs.is_ok_and(|runs| other.canonicalize().is_ok_and(|other| other == runs))
            }
            Self::Base(_) => {
                let of =
                    |process: &str| std::fs::read_link(format!("/proc/{process}/ns/time")).ok();
                let (own, other) = (of("self"), of(&id.to_string()));
                other.is_some() && own != other
            }
            Self::Rate(_) | Self::Wall(_) => std::fs::read_to_string(format!("/proc/{id}/maps"))
                .is_ok_and(|maps| maps.contains("libfaketime")),
        }
    }
}

/// Sets the wall clock offset, in seconds, of the processes that read `file`.
pub fn set_wall(file: &Path, seconds: i64) -> anyhow::Result<()> {
    // Replace atomically, so that readers never see a partial line.
    let aside = file.with_extension("new");
    std::fs::write(&aside, format!("{seconds:+}\n"))
        .and_then(|()| std::fs::rename(&aside, file))
        .with_context(|| format!("cannot write {}", file.display()))
}

fn library() -> Option<&'static str> {
    LIBRARIES.into_iter().find(|path| Path::new(path).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(command: &mut Command) -> i64 {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let whole = text.split('.').next().unwrap();
        whole.trim().parse().unwrap()
    }

    #[test]
    #[ignore = "needs time namespaces"]
    fn a_base_moves_the_boot_clock() {
        let uptime = |mode: LaunchMode| seconds(mode.command(Path::new("cat")).arg("/proc/uptime"));
        let base = LaunchMode::Base(Duration::from_secs(1_000_000));
        assert!(uptime(base) - uptime(LaunchMode::Plain) >= 999_999);
    }

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_file_moves_the_wall_clock() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("clock");
        set_wall(&file, -7_200).unwrap();
        let date = |mode: LaunchMode| seconds(mode.command(Path::new("date")).arg("+%s"));
        let off = date(LaunchMode::Wall(file)) - date(LaunchMode::Plain);
        assert!((-7_200..-7_100).contains(&off), "{off}");
    }
}
