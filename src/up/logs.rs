//! Rotates the log files of the running nodes, because a debug log grows by a megabyte per second.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The size above which a log is rotated. One old file is kept.
const LOG_BYTES_MAX: u64 = 16 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Starts a thread that rotates `logs` until the process exits.
pub fn start_rotation(logs: Vec<PathBuf>) -> anyhow::Result<()> {
    crate::interrupt::in_background("logs", move || {
        loop {
            for log in &logs {
                if let Err(error) = rotate(log, LOG_BYTES_MAX) {
                    tracing::debug!(%error, log = %log.display(), "cannot rotate the log");
                }
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
    })
}

/// Copies a log larger than `max` bytes to `.log.old` and truncates it. It is not renamed, because processes have it
/// open for appending. A line written between the copy and the truncation is lost.
fn rotate(log: &Path, max: u64) -> io::Result<()> {
    if fs::metadata(log)?.len() <= max {
        return Ok(());
    }
    let old = log.with_extension("log.old");
    let kept = fs::copy(log, &old);
    if kept.is_err() {
        // On a full disk, free space matters more than old log lines.
        fs::remove_file(&old).ok();
    }
    OpenOptions::new().write(true).open(log)?.set_len(0)?;
    kept.map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn log_is_rotated_while_open() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("v1.log");
        let mut writer = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .unwrap();
        for line in 0..10 {
            writeln!(writer, "line {line}").unwrap();
            rotate(&log, 20).unwrap();
        }
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(read("v1.log.old"), "line 6\nline 7\nline 8\n");
        assert_eq!(read("v1.log"), "line 9\n");
    }
}
