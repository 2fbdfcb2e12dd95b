//! The status lines that `up` redraws in place at the bottom of the terminal.

use crate::output::terminal::{TerminalSize, fit, height, wrap};

/// A block of lines directly above the cursor.
#[derive(Debug, Default)]
pub struct Block {
    lines: Vec<String>,
    /// The lines as last drawn, truncated to the terminal's width at that time.
    drawn: Vec<String>,
}

impl Block {
    pub fn replace(&mut self, lines: Vec<String>, size: TerminalSize) -> String {
        self.lines = lines;
        self.redraw("", size)
    }

    /// Returns the output that prints `line` permanently above the block. A long line breaks between words.
    pub fn insert(&mut self, line: &str, size: TerminalSize) -> String {
        let lines = wrap(line, "  ", size.columns);
        self.redraw(&(lines.join("\n") + "\n"), size)
    }

    fn redraw(&mut self, above: &str, size: TerminalSize) -> String {
        let columns = size.columns.max(1);
        // If the terminal has become narrower, it has wrapped the lines drawn earlier.
        let mut text = match height(&self.drawn, columns) {
            0 => String::new(),
            rows => format!("\x1b[{rows}F\x1b[J"),
        };
        text.push_str(above);
        // Leave the last row for the cursor. Rows that scroll off the screen cannot be redrawn.
        let shown = self.lines.iter().take(size.rows.saturating_sub(1).max(1));
        self.drawn = shown.map(|line| fit(line, columns)).collect();
        for line in &self.drawn {
            text.push_str(line);
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use console::measure_text_width;

    use super::*;

    /// A minimal terminal emulator that wraps lines and understands two escape codes.
    struct Terminal {
        columns: usize,
        /// The text of each row. The cursor is at the start of the last row.
        rows: Vec<String>,
    }

    impl Terminal {
        fn new(columns: usize) -> Self {
            let rows = vec![String::new()];
            Self { columns, rows }
        }

        fn print(&mut self, text: &str) {
            let mut text = text;
            if let Some((up, rest)) = text
                .strip_prefix("\x1b[")
                .and_then(|rest| rest.split_once("F\x1b[J"))
            {
                let left = self.rows.len() - 1 - up.parse::<usize>().unwrap();
                self.rows.truncate(left);
                self.rows.push(String::new());
                text = rest;
            }
            for c in text.chars() {
                let row = self.rows.last_mut().unwrap();
                if c == '\n' {
                    self.rows.push(String::new());
                } else if measure_text_width(row) + measure_text_width(&c.to_string())
                    > self.columns
                {
                    self.rows.push(c.to_string());
                } else {
                    row.push(c);
                }
            }
        }

        /// Rewraps the rows, as a terminal does when resized. Assumes that no line was wrapped before.
        fn narrow(&mut self, columns: usize) {
            let mut narrow = Self::new(columns);
            narrow.print(&self.rows.join("\n"));
            *self = narrow;
        }

        fn size(&self) -> TerminalSize {
            let (rows, columns) = (24, self.columns);
            TerminalSize { rows, columns }
        }
    }

    /// Lines wider than the terminal must not leave stale rows behind on each redraw.
    #[test]
    fn block_redraws_in_place_at_any_width() {
        let lines = || {
            vec![
                "x".repeat(102),
                "計算機".repeat(20),
                "short\tand\nplain".to_owned(),
            ]
        };
        let mut terminal = Terminal::new(110);
        let mut block = Block::default();
        for columns in [110, 80, 40, 33, 7, 2] {
            terminal.narrow(columns);
            for _ in 0..3 {
                let text = block.replace(lines(), terminal.size());
                terminal.print(&text);
            }
            assert_eq!(terminal.rows.len(), 4, "{columns}: {:?}", terminal.rows);
        }
        terminal.narrow(80);
        terminal.print(&block.insert("something happened", terminal.size()));
        terminal.print(&block.replace(vec!["calm".to_owned()], terminal.size()));
        assert_eq!(terminal.rows, ["something happened", "calm", ""]);
    }

    #[test]
    fn an_event_breaks_between_words() {
        let mut terminal = Terminal::new(14);
        terminal.print(&Block::default().insert("won 62-28, SPRT 2.96", terminal.size()));
        assert_eq!(terminal.rows, ["won 62-28,", "  SPRT 2.96", ""]);
    }

    #[test]
    fn a_block_is_no_higher_than_the_terminal() {
        let lines = vec!["line".to_owned(); 50];
        let text = Block::default().replace(lines, Terminal::new(80).size());
        assert_eq!(text.lines().count(), 23);
    }
}
