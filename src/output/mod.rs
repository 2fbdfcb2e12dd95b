//! Terminal output. Data goes to stdout and messages to stderr; colour is used only on a terminal.

pub mod problems;
pub mod status;

use std::borrow::Cow;
use std::ffi::OsStr;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use comfy_table::{ContentArrangement, Table, presets};
use riftmesh_api::answers::Envelope;
use riftmesh_base::text::{is_printable, printable};
use riftmesh_rules::diagram::ColourMode;
use serde::Serialize;

/// The first error from writing to stdout. Once it is set, further output is dropped.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Writes a line to stdout. An error is kept for [`write_error`] and reported when the program ends.
pub fn print_line(line: &str) {
    let line = escape_for_terminal(line, io::stdout().is_terminal());
    write(&format!("{line}\n"));
}

/// Escapes control characters for a terminal, because text such as job errors and zone names is untrusted. Line breaks,
/// tabs and colours are kept. Piped output is unchanged.
fn escape_for_terminal(text: &str, is_terminal: bool) -> Cow<'_, str> {
    let stays = |c: char| is_printable(c) || c == '\n' || c == '\t';
    if !is_terminal || text.chars().all(stays) {
        return Cow::Borrowed(text);
    }
    let (mut shown, mut rest) = (String::new(), text);
    while let Some(c) = rest.chars().next() {
        let length = colour_code(rest).unwrap_or(0);
        let (next, after) = rest.split_at(length.max(c.len_utf8()));
        match length > 0 || stays(c) {
            true => shown.push_str(next),
            false => shown.push_str(&printable(next)),
        }
        rest = after;
    }
    Cow::Owned(shown)
}

/// Returns the length of the colour escape code, such as `\x1b[31m`, at the start of `text`.
fn colour_code(text: &str) -> Option<usize> {
    let parameters = text.strip_prefix("\x1b[")?;
    let end = parameters.find(|c: char| !c.is_ascii_digit() && c != ';')?;
    parameters[end..]
        .starts_with('m')
        .then_some(text.len() - parameters.len() + end + 1)
}

/// Writes `text` to stdout unescaped, and flushes.
pub fn write(text: &str) {
    if is_open() {
        let mut out = io::stdout().lock();
        record_write(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
    }
}

/// True if stdout still accepts output. Read-only commands exit once it does not.
pub fn is_open() -> bool {
    STDOUT_ERROR.get().is_none()
}

/// Returns the first error from writing to stdout, if any.
pub fn write_error() -> Option<&'static io::Error> {
    STDOUT_ERROR.get()
}

/// Records the result of a write to stdout.
pub fn record_write(outcome: io::Result<()>) {
    if let Err(error) = outcome {
        // Later errors follow from the first.
        STDOUT_ERROR.set(error).ok();
    }
}

/// Writes a line to stderr.
pub fn eprint_line(line: &str) {
    let line = escape_for_terminal(line, io::stderr().is_terminal());
    if let Err(error) = writeln!(io::stderr(), "{line}") {
        tracing::debug!(%error, "stderr");
    }
}

/// Prints `value` as JSON.
///
/// # Errors
/// Fails if serialization fails, which the types used here never do.
pub fn json<T: Serialize>(value: &T) -> anyhow::Result<()> {
    print_line(&serde_json::to_string_pretty(value)?);
    Ok(())
}

/// Prints the footer of a human-readable response; see [`source`].
pub fn print_freshness<T>(envelope: &Envelope<T>) {
    print_line(&paint(Colour::Dim, &source(envelope)));
}

/// Describes which node responded and how up to date it is.
pub fn source<T>(envelope: &Envelope<T>) -> String {
    let known = [
        envelope.applied_index.map(|at| format!("index {at}")),
        envelope.term.map(|term| format!("term {term}")),
        envelope
            .leader_contact_ms
            .map(|age| format!("leader heard {age} ms ago")),
    ];
    let source = format!("{} answer of {}", envelope.mode, envelope.name);
    let parts: Vec<_> = [source]
        .into_iter()
        .chain(known.into_iter().flatten())
        .collect();
    parts.join(", ")
}

/// Formats a count with its noun, such as `1 verdict` or `2 verdicts`.
pub fn count(number: usize, thing: &str) -> String {
    match number {
        1 => format!("1 {thing}"),
        _ => format!("{number} {thing}s"),
    }
}

/// A text style.
#[derive(Debug, Clone, Copy)]
pub enum Colour {
    /// A healthy state.
    Green,
    /// A warning.
    Yellow,
    /// A failure.
    Red,
    /// Secondary information.
    Dim,
    /// Emphasized text.
    Bold,
}

/// Returns text that clears the terminal and shows `lines`, truncated to the terminal's size.
pub fn page(lines: &[String]) -> String {
    let (rows, columns) = console::Term::stdout().size();
    let shown = lines.iter().take(usize::from(rows.max(2)) - 1);
    let shown = shown.map(|line| format!("{}\n", fit(line, columns.into())));
    ["\x1b[H\x1b[2J".to_owned()]
        .into_iter()
        .chain(shown)
        .collect()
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

/// True if stdout is a terminal that understands escape codes.
pub fn is_ansi_terminal() -> bool {
    io::stdout().is_terminal() && supports_ansi(std::env::var_os("TERM").as_deref())
}

fn supports_ansi(term: Option<&OsStr>) -> bool {
    term.is_none_or(|term| term != "dumb")
}

/// Returns [`ColourMode::Ansi`] if stdout supports colours and `NO_COLOR` is not set.
pub fn ink() -> ColourMode {
    colour_mode(is_ansi_terminal(), std::env::var_os("NO_COLOR").as_deref())
}

fn colour_mode(is_ansi: bool, no_color: Option<&OsStr>) -> ColourMode {
    // An empty NO_COLOR counts as unset (https://no-color.org).
    let unwanted = no_color.is_some_and(|value| !value.is_empty());
    match is_ansi && !unwanted {
        true => ColourMode::Ansi,
        false => ColourMode::Plain,
    }
}

/// Colours `text` if [`ink`] allows it.
pub fn paint(colour: Colour, text: &str) -> String {
    if ink() == ColourMode::Plain {
        return text.to_owned();
    }
    let code = match colour {
        Colour::Green => 32,
        Colour::Yellow => 33,
        Colour::Red => 31,
        Colour::Dim => 2,
        Colour::Bold => 1,
    };
    format!("\x1b[{code}m{text}\x1b[0m")
}

/// Prints a table.
pub fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
    for line in table_lines(header, rows) {
        print_line(&line);
    }
}

/// Formats a table without borders, with two spaces between columns.
pub fn table_lines(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Vec<String> {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.to_vec());
    for row in rows {
        // Cells hold untrusted text, such as names and reasons.
        table.add_row(row.iter().map(|cell| printable(cell)));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let lines = table.lines();
    lines.map(|line| line.trim_end().to_owned()).collect()
}

/// Formats indented rows without a header, wrapped to `width` columns.
pub fn wrapped(
    rows: impl IntoIterator<Item = Vec<String>>,
    indent: usize,
    width: usize,
) -> Vec<String> {
    let mut table = Table::new();
    // Add 2 because the last column's padding is trimmed.
    let columns = u16::try_from(width + 2 - indent).unwrap_or(u16::MAX);
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(columns);
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let lines = table.lines();
    lines
        .map(|line| format!("{:indent$}{}", "", line.trim_end()))
        .collect()
}

/// Formats milliseconds as an age, such as `5.0s ago`.
pub fn age(ms: Option<u64>) -> String {
    ms.map_or_else(
        || "-".to_owned(),
        |ms| format!("{} ago", riftmesh_base::Millis(ms)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_on_a_terminal() {
        let wild = "a\x1b[2Jb\x1b]0;title\x07\u{9b}1m\n\x1b[1;31mred\x1b[0m\t計\x1b[";
        let tame = "a\\u{1b}[2Jb\\u{1b}]0;title\\u{7}\\u{9b}1m\n\x1b[1;31mred\x1b[0m\t計\\u{1b}[";
        assert_eq!(escape_for_terminal(wild, true), tame);
        assert_eq!(escape_for_terminal(wild, false), wild);
    }

    #[test]
    fn line_is_truncated_to_terminal_width() {
        assert_eq!(fit("計算機 one", 5), "計算…");
        assert_eq!(fit("計算機", 6), "計算機");
        let painted = fit("\x1b[31munknown\x1b[0m leader", 4);
        assert_eq!(painted, "\x1b[31munk…\x1b[0m");
        assert_eq!(fit("two\nlines", 80), "two lines");
    }

    #[test]
    fn no_color_and_dumb_terminals_disable_colours() {
        for (term, no_color, expected) in [
            ("xterm", None, ColourMode::Ansi),
            ("xterm", Some(""), ColourMode::Ansi),
            ("xterm", Some("1"), ColourMode::Plain),
            ("dumb", None, ColourMode::Plain),
        ] {
            let mode = colour_mode(
                supports_ansi(Some(OsStr::new(term))),
                no_color.map(OsStr::new),
            );
            assert_eq!(mode, expected, "{term}, {no_color:?}");
        }
    }
}
