//! Test fixture: a command that runs beside the test, and may wait for something that never happens.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The longest silence of a command before the test fails.
const LINE_TIMEOUT: Duration = Duration::from_secs(120);

/// A command whose output is read line by line. It is killed when this is dropped.
pub struct RunningCommand {
    process: Child,
    lines: Receiver<String>,
}

impl RunningCommand {
    pub fn start(command: &mut Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Self { process, lines }
    }

    /// Waits for the next line. Returns `None` at the end of the output.
    pub fn line(&self) -> Option<String> {
        match self.lines.recv_timeout(LINE_TIMEOUT) {
            Err(RecvTimeoutError::Timeout) => panic!("the command neither prints nor ends"),
            line => line.ok(),
        }
    }

    /// Waits for the command to succeed, and returns the lines that were not read yet.
    pub fn finish(mut self) -> Vec<String> {
        let lines: Vec<_> = std::iter::from_fn(|| self.line()).collect();
        let status = self.process.wait().unwrap();
        assert!(status.success(), "{status} after {lines:?}");
        lines
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

/// Waits for a process to exit. After `timeout`, kills it and returns `None`.
pub fn exit_within(process: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let begin = Instant::now();
    while begin.elapsed() < timeout {
        if let Some(status) = process.try_wait().unwrap() {
            return Some(status);
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
    process.kill().unwrap();
    None
}
