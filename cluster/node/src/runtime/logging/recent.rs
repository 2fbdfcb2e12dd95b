//! Keeps the end of the process's log for `node logs`.
//!
//! Lines go to memory, so that logging never waits for the data directory's disk and can be read when that is full. A
//! loop copies them to the folder `logs`, from which the next run reads them back.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{self, PoisonError};
use std::time::Duration;

use riftmesh_api::dates::rfc3339;
use riftmesh_api::diagnosis::LOG_LINES_MAX;
use riftmesh_base::mutex::Mutex;
use riftmesh_base::time::wall_clock;

use super::redact::redact;
use super::rotated_file::RotatedFile;

/// The limit on the lines in memory, and the size of a file.
const BYTES_MAX: usize = 1 << 20;
const FILES_MAX: usize = 2;
const LINE_BYTES_MAX: usize = 4 << 10;
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// These are global because the logger and the panic hook are.
static RING: Mutex<Ring> = Mutex::new(Ring::new());
static FILE: sync::Mutex<Option<RotatedFile>> = sync::Mutex::new(None);

struct Ring {
    lines: VecDeque<String>,
    bytes: usize,
    /// The number of lines at the end that are not on disk.
    unsaved: usize,
}

impl Ring {
    const fn new() -> Self {
        Self {
            lines: VecDeque::new(),
            bytes: 0,
            unsaved: 0,
        }
    }

    fn push(&mut self, line: &str) {
        let line = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
        self.bytes += line.len();
        self.unsaved += 1;
        self.lines.push_back(line.to_owned());
        while self.bytes > BYTES_MAX || self.lines.len() > usize::from(LOG_LINES_MAX) {
            self.bytes -= self.lines.pop_front().map_or(0, |line| line.len());
        }
    }

    fn last(&self, count: usize) -> Vec<String> {
        let first = self.lines.len().saturating_sub(count);
        self.lines.range(first..).cloned().collect()
    }

    fn take_unsaved(&mut self) -> Vec<String> {
        let count = std::mem::take(&mut self.unsaved);
        self.last(count)
    }
}

fn remember(message: &str) {
    let message = redact(message);
    let mut ring = RING.lock();
    message.lines().for_each(|line| ring.push(line));
}

/// The logger's writer. Each write is one whole message.
pub struct RecentLog;

impl Write for RecentLog {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        remember(&String::from_utf8_lossy(message));
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the last `count` lines, oldest first.
pub fn last(count: u16) -> Vec<String> {
    RING.lock().last(count.into())
}

/// Reads back the lines of earlier runs from a locked data directory, and returns the loop that saves new ones.
pub fn keep_in(data: &Path) -> impl Future<Output = ()> + use<> {
    let file = RotatedFile {
        dir: data.join("logs"),
        extension: "log",
        file_bytes: BYTES_MAX as u64,
        files_max: FILES_MAX,
    };
    match file.last_lines(BYTES_MAX as u64) {
        Ok(earlier) => {
            let mut ring = RING.lock();
            let new = std::mem::replace(&mut *ring, Ring::new()).lines;
            earlier.iter().chain(&new).for_each(|line| ring.push(line));
            ring.unsaved = new.len();
        }
        Err(error) => tracing::warn!(%error, "cannot read the log of earlier runs"),
    }
    *FILE.lock().unwrap_or_else(PoisonError::into_inner) = Some(file);
    save_regularly()
}

async fn save_regularly() {
    let mut is_failing = false;
    while let Ok(saved) = tokio::task::spawn_blocking(save).await {
        if let (Err(error), false) = (&saved, is_failing) {
            tracing::warn!(%error, "cannot save the log for the next run");
        }
        is_failing = saved.is_err();
        tokio::time::sleep(SAVE_INTERVAL).await;
    }
}

/// Saves the remaining lines before the process ends, with the error that ends it.
pub fn save_at_exit(error: Option<String>) {
    if let Some(error) = error {
        let date = rfc3339(wall_clock()).unwrap_or_default();
        remember(&format!("{date} ERROR {error}"));
    }
    if let Err(error) = save() {
        tracing::debug!(%error, "cannot save the log for the next run");
    }
}

fn save() -> io::Result<()> {
    // A process that is ending must not wait behind a write to a hung disk.
    let file = FILE.try_lock();
    let Ok(Some(file)) = file.as_deref() else {
        return Ok(());
    };
    let lines = RING.lock().take_unsaved();
    let text = String::from_iter(lines.iter().flat_map(|line| [line, "\n"]));
    file.append(text.as_bytes())
        .inspect_err(|_| RING.lock().unsaved += lines.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ring_is_bounded_in_lines_and_bytes() {
        let mut ring = Ring::new();
        (0..6_000).for_each(|number| ring.push(&number.to_string()));
        assert_eq!(ring.last(2), ["5998", "5999"]);
        assert_eq!(ring.take_unsaved().len(), 5_000);
        assert!(ring.take_unsaved().is_empty());
        (0..300).for_each(|_| ring.push(&"€".repeat(5_000)));
        assert_eq!(ring.lines.len(), BYTES_MAX / LINE_BYTES_MAX);
    }
}
