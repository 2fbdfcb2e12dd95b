//! Delays or fails the fsyncs of a running process, using the fault injection of `strace`.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};

const SYNCS: &str = "fsync,fdatasync,sync_file_range,msync";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncFate {
    Late(Duration),
    /// The call fails with `EIO` and flushes nothing.
    Fails,
}

/// An `strace` process that injects fsync faults. Dropping it detaches from the target.
#[derive(Debug)]
pub struct Tampering {
    tracer: Option<Child>,
    log: PathBuf,
}

impl Tampering {
    /// Attaches to process `id` and writes the trace to `log`.
    pub fn begin(id: u32, fate: SyncFate, log: &Path) -> anyhow::Result<Self> {
        let fate = match fate {
            SyncFate::Late(by) => format!("delay_enter={}", by.as_micros()),
            SyncFate::Fails => "error=EIO".to_owned(),
        };
        let tracer = Command::new("strace")
            .args(["--follow-forks", "--quiet=all", "--attach", &id.to_string()])
            .args(["-e", &format!("trace={SYNCS}")])
            .args(["-e", &format!("inject={SYNCS}:{fate}")])
            .arg("--output")
            .arg(log)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot start `strace`")?;
        Ok(Self {
            tracer: Some(tracer),
            log: log.to_owned(),
        })
    }

    /// Detaches and returns the number of affected calls.
    pub fn end(mut self) -> anyhow::Result<usize> {
        self.detach()?;
        let log = match std::fs::read_to_string(&self.log) {
            Ok(log) => log,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error).context("cannot read the strace log"),
        };
        let met = |line: &&str| line.contains("(DELAYED)") || line.contains("(INJECTED)");
        Ok(log.lines().filter(met).count())
    }

    fn detach(&mut self) -> anyhow::Result<()> {
        let Some(mut tracer) = self.tracer.take() else {
            return Ok(());
        };
        if tracer.try_wait()?.is_none() {
            // SIGTERM lets `strace` detach cleanly; SIGKILL would not.
            kill_process(Pid::from_child(&tracer), Signal::TERM)?;
        }
        tracer.wait().context("strace does not end")?;
        Ok(())
    }
}

impl Drop for Tampering {
    fn drop(&mut self) {
        if let Err(error) = self.detach() {
            tracing::warn!(%error, "failed to detach strace");
        }
    }
}

pub fn is_possible() -> bool {
    let version = Command::new("strace")
        .arg("-V")
        .stdin(Stdio::null())
        .output();
    version.is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};

    #[test]
    #[ignore = "needs the program strace"]
    fn syncs_fail_as_long_as_they_are_tampered_with() {
        let folder = tempfile::tempdir().unwrap();
        let mut shell = Command::new("sh")
            .arg("-c")
            .arg("while read x; do if sync -d f 2>/dev/null; then echo well; else echo badly; fi; done")
            .current_dir(folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        std::fs::write(folder.path().join("f"), "bytes").unwrap();
        let mut orders = shell.stdin.take().unwrap();
        let mut answers = BufReader::new(shell.stdout.take().unwrap()).lines();
        let mut sync = || {
            orders.write_all(b"now\n").unwrap();
            answers.next().unwrap().unwrap()
        };
        assert_eq!(sync(), "well");
        let log = folder.path().join("log");
        let tampering = Tampering::begin(shell.id(), SyncFate::Fails, &log).unwrap();
        // The tracer takes a moment to attach.
        assert!((0..1_000).any(|_| sync() == "badly"));
        assert!(tampering.end().unwrap() >= 1);
        assert_eq!(sync(), "well");
        drop(orders);
        shell.wait().unwrap();
    }
}
