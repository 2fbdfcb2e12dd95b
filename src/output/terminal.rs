//! The size of the terminal, and lines that fit it.

use std::sync::atomic::{AtomicBool, Ordering};

use console::{Term, measure_text_width, strip_ansi_codes};

/// True if the command takes `--wide` and was run without it.
static IS_FITTING: AtomicBool = AtomicBool::new(false);

/// The size of a terminal in characters.
#[derive(Debug, Clone, Copy)]
pub struct TerminalSize {
    pub rows: usize,
    pub columns: usize,
}

impl TerminalSize {
    pub const STANDARD: Self = Self {
        rows: 24,
        columns: 80,
    };

    pub fn or_standard() -> Self {
        Self::of_stdout().unwrap_or(Self::STANDARD)
    }

    /// Returns the current size of stdout, or `None` if it is not a terminal.
    pub fn of_stdout() -> Option<Self> {
        let terminal = Term::stdout();
        let size = terminal.size_checked().map(|(rows, columns)| Self {
            rows: rows.into(),
            columns: columns.into(),
        });
        terminal.is_term().then(|| size.unwrap_or(Self::STANDARD))
    }
}

/// Lets the rest of this process leave out what does not fit the terminal.
pub fn start_fitting() {
    IS_FITTING.store(true, Ordering::Relaxed);
}

/// Returns the size that output has to fit, or `None` if nothing may be left out.
pub fn fitted_size() -> Option<TerminalSize> {
    TerminalSize::of_stdout().filter(|_| IS_FITTING.load(Ordering::Relaxed))
}

/// Returns text that clears the terminal and shows as many of `lines` as fit above `footer`, and how many do not.
pub fn page(lines: &[String], footer: &[String]) -> String {
    let TerminalSize { rows, columns } = TerminalSize::or_standard();
    // The cursor takes the last row.
    let room = rows.saturating_sub(1 + height(footer, columns));
    let mut shown = lines.to_vec();
    if height(lines, columns) > room {
        // One row says how many lines are missing.
        let mut used = 1;
        shown.retain(|line| {
            used += rows_of(line, columns);
            used <= room
        });
        shown.push(format!("and {} more lines", lines.len() - shown.len()));
    }
    shown.extend_from_slice(footer);
    format!("\x1b[H\x1b[2J{}\n", shown.join("\n"))
}

/// Truncates `line` to one terminal row, keeping colours.
pub fn fit(line: &str, columns: usize) -> String {
    // A tab has no known width, and a line break would start a second row.
    let plain = |c: char| match c {
        '\x1b' => c,
        _ if c.is_control() => ' ',
        _ => c,
    };
    let line: String = line.chars().map(plain).collect();
    console::truncate_str(&line, columns, "…").into_owned()
}

/// Breaks `text` between words, but not between backticks, so that commands can be copied. Later lines start with
/// `indent`.
pub fn wrap(text: &str, indent: &str, columns: usize) -> Vec<String> {
    let mut is_quoted = false;
    let words = text.split(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            None => lines.push(word.to_owned()),
            Some(line)
                if line.trim().is_empty()
                    || measure_text_width(line) + measure_text_width(word) < columns =>
            {
                line.extend([" ", word]);
            }
            Some(_) => lines.push(format!("{indent}{word}")),
        }
    }
    lines
}

/// Returns the number of rows that `lines` take.
pub fn height(lines: &[String], columns: usize) -> usize {
    lines.iter().map(|line| rows_of(line, columns)).sum()
}

/// Returns the number of rows that `line` wraps into. A wide character that does not fit moves to the next row.
fn rows_of(line: &str, columns: usize) -> usize {
    let (mut rows, mut used) = (1, 0);
    for c in strip_ansi_codes(line).chars() {
        let width = measure_text_width(c.encode_utf8(&mut [0; 4]));
        if used + width > columns {
            rows += 1;
            used = 0;
        }
        used += width;
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_truncated_to_terminal_width() {
        assert_eq!(fit("計算機 one", 5), "計算…");
        assert_eq!(fit("計算機", 6), "計算機");
        let painted = fit("\x1b[31munknown\x1b[0m leader", 4);
        assert_eq!(painted, "\x1b[31munk…\x1b[0m");
        assert_eq!(fit("two\nlines", 80), "two lines");
    }

    #[test]
    fn words_and_commands_stay_whole() {
        let lines = wrap(" won \x1b[1m62-28\x1b[0m, SPRT `model show 1`", "  ", 12);
        let expected = [" won \x1b[1m62-28\x1b[0m,", "  SPRT", "  `model show 1`"];
        assert_eq!(lines, expected);
        assert_eq!(height(&lines, 12), 4);
    }
}
