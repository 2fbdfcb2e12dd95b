//! The engine's commands that are not yet executed.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, TryRecvError};

use super::lines::InputLine;

/// With this much held, further input waits in its pipe.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Reads on during a search, so that no ordinary command delays `isready`, `stop` or `quit`.
pub struct Inbox {
    lines: Receiver<InputLine>,
    /// The lines that arrived during a search and wait for its end.
    held: VecDeque<InputLine>,
    held_bytes: usize,
    /// True if the last held line is `stop` or `quit`, which ends every search asked for before it.
    is_stopping: bool,
    is_closed: bool,
}

impl Inbox {
    pub fn new(lines: Receiver<InputLine>) -> Self {
        Self {
            lines,
            held: VecDeque::new(),
            held_bytes: 0,
            is_stopping: false,
            is_closed: false,
        }
    }

    /// Waits for the next line. Returns `None` at the end of the input.
    pub fn next_line(&mut self) -> Option<InputLine> {
        let Some(line) = self.held.pop_front() else {
            return self.lines.recv().ok();
        };
        self.held_bytes -= size_of_line(&line);
        self.is_stopping &= !self.held.is_empty();
        Some(line)
    }

    /// Takes the input that has arrived, and returns true if it ends the running search.
    pub fn stops(&mut self, is_infinite: bool, say: &dyn Fn(&str)) -> bool {
        while !self.ends_search(is_infinite) && self.held_bytes < HELD_BYTES_MAX {
            match self.lines.try_recv() {
                Ok(line) => self.take(line, say),
                Err(error) => {
                    self.is_closed = error == TryRecvError::Disconnected;
                    break;
                }
            }
        }
        self.ends_search(is_infinite)
    }

    /// Waits for the input that ends an infinite search.
    pub fn wait_for_stop(&mut self, say: &dyn Fn(&str)) {
        while !self.ends_search(true) {
            match self.lines.recv() {
                Ok(line) => self.take(line, say),
                Err(_) => self.is_closed = true,
            }
        }
    }

    /// Commands that wait for the end of an infinite search would wait forever, so they end it.
    fn ends_search(&self, is_infinite: bool) -> bool {
        self.is_stopping || (is_infinite && (self.is_closed || !self.held.is_empty()))
    }

    fn take(&mut self, line: InputLine, say: &dyn Fn(&str)) {
        if line.as_deref() == Ok("isready") {
            return say("readyok");
        }
        self.is_stopping = matches!(line.as_deref(), Ok("stop" | "quit"));
        self.held_bytes += size_of_line(&line);
        self.held.push_back(line);
    }
}

fn size_of_line(line: &InputLine) -> usize {
    let (Ok(text) | Err(text)) = line;
    size_of::<InputLine>() + text.len()
}
