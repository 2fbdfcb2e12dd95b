//! Terminal output. Data goes to stdout and messages to stderr; colour is used only on a terminal.

pub mod status;
mod table;
pub mod terminal;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::OnceLock;

use chrono::{DateTime, Local};
use indicatif::{HumanDuration, ProgressBar, ProgressFinish, ProgressState, ProgressStyle};
use riftmesh_api::answers::{Envelope, ReadMode};
use riftmesh_api::dates::rfc3339;
use riftmesh_base::Millis;
use riftmesh_base::text::{is_printable, printable};
use riftmesh_learning::matches::stats::MatchScore;
use riftmesh_rules::diagram::ColourMode;
use riftmesh_statemachine::job::JobPhase;
use serde::Serialize;

pub use self::table::{Table, wrapped};
use self::terminal::{TerminalSize, wrap};
use crate::cli::Exit;

/// The first error from writing to stdout. Once it is set, further output is dropped.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Writes a line to stdout. An error is kept for [`write_error`] and reported when the program ends.
pub fn print_line(line: &str) {
    let line = escape_for_terminal(line, io::stdout().is_terminal());
    write(&format!("{line}\n"));
}

/// Closes the file to which stdout is redirected, if any, to other accounts. Call it before printing a secret.
pub fn make_stdout_private() -> io::Result<()> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let found = stdout.metadata()?;
    if found.is_file() && found.mode() & 0o077 != 0 {
        stdout.set_permissions(Permissions::from_mode(found.mode() & 0o700))?;
    }
    Ok(())
}

/// Prepares stdout for a secret, before the secret is made. Fails if other accounts could read the file to which stdout
/// is redirected.
pub fn prepare_for_secret() -> anyhow::Result<()> {
    let why = "other accounts can read the file for the output, and its mode cannot be changed; choose another";
    anyhow::Context::context(make_stdout_private(), why)
}

/// Writes a part of a program's output like [`print_line`]. It keeps the carriage returns of progress bars.
pub fn print_part(text: &str) {
    let is_terminal = io::stdout().is_terminal();
    let parts = text
        .split('\r')
        .map(|part| escape_for_terminal(part, is_terminal));
    write(&Vec::from_iter(parts).join("\r"));
}

/// Writes a sentence to stdout. A terminal gets it broken between words.
pub fn print_text(text: &str) {
    match TerminalSize::of_stdout() {
        Some(size) => print_line(&wrap(text, "  ", size.columns).join("\n")),
        None => print_line(text),
    }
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
        if length > 0 || stays(c) {
            shown.push_str(next);
        } else {
            shown.push_str(&printable(next));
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

pub fn write_error() -> Option<&'static io::Error> {
    STDOUT_ERROR.get()
}

pub fn record_write(outcome: io::Result<()>) {
    if let Err(error) = outcome {
        // Later errors follow from the first.
        STDOUT_ERROR.set(error).ok();
    }
}

pub fn eprint_line(line: &str) {
    let line = escape_for_terminal(line, io::stderr().is_terminal());
    if let Err(error) = writeln!(io::stderr(), "{line}") {
        tracing::debug!(%error, "stderr");
    }
}

pub fn json<T: Serialize>(value: &T) -> anyhow::Result<()> {
    print_line(&serde_json::to_string_pretty(value)?);
    Ok(())
}

/// Prints a command's answer: `value` as JSON if `as_json` is set, and otherwise whatever `text` prints. Returns
/// [`Exit::Ok`], so that a command can end with it.
pub fn print_answer<T: Serialize>(
    as_json: bool,
    value: &T,
    text: impl FnOnce(),
) -> anyhow::Result<Exit> {
    if as_json {
        json(value)?;
    } else {
        text();
    }
    Ok(Exit::Ok)
}

pub fn print_freshness<T>(envelope: &Envelope<T>) {
    if let Some(line) = staleness(envelope) {
        print_text(&line);
    }
}

/// Describes which node responded and how old its knowledge is, unless a quorum confirmed the response.
pub fn staleness<T>(envelope: &Envelope<T>) -> Option<String> {
    if envelope.mode == ReadMode::Linearizable {
        return None;
    }
    let known = [
        envelope.applied_index.map(|at| format!("index {at}")),
        envelope.term.map(|term| format!("term {term}")),
        envelope
            .leader_contact_ms
            .map(|age| format!("leader heard {age} ms ago")),
    ];
    let source = format!("{} answer of {}", envelope.mode, envelope.name);
    let parts = [source].into_iter().chain(known.into_iter().flatten());
    Some(paint(Colour::Yellow, &joined(parts, ", ")))
}

/// Describes a match in games and in openings. `chance` is the win rate of equal players.
pub fn score_text(score: &MatchScore, chance: f64) -> String {
    let ((low, high), (won, lost)) = (score.wilson(), score.decided(chance));
    let [rate, low, high, chance] = [score.rate(), low, high, chance].map(|share| 100.0 * share);
    let openings = match score.openings.iter().sum() {
        0_u32 => String::new(),
        all => format!(", with {won} of {all} openings won and {lost} lost"),
    };
    let (wins, games) = (score.wins, score.games());
    format!(
        "{wins} of {games} ({rate:.1} %, 95 % interval {low:.1} to {high:.1} %, chance {chance:.0} %){openings}"
    )
}

/// Formats a count with its noun, such as `1 verdict` or `2 verdicts`.
pub fn count(number: usize, thing: &str) -> String {
    match number {
        1 => format!("1 {thing}"),
        _ => format!("{number} {thing}s"),
    }
}

/// Returns the word for a job's state. JSON keeps its released name `leased` for a running job.
pub fn job_state(phase: JobPhase) -> &'static str {
    match phase {
        JobPhase::Leased => "running",
        other => other.as_str(),
    }
}

/// Returns the text of a table's cell that may have no value.
pub fn or_dash(value: Option<impl ToString>) -> String {
    shown_or(value, "-")
}

pub fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

pub fn shown_or(value: Option<impl ToString>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

pub fn joined(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(separator)
}

/// Counts equal values.
pub fn tally<T: Ord>(values: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    counts
}

/// A style of text, with its escape code.
#[derive(Debug, Clone, Copy)]
pub enum Colour {
    Green = 32,
    Yellow = 33,
    Red = 31,
    Dim = 2,
    Bold = 1,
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
    if is_ansi && !unwanted {
        ColourMode::Ansi
    } else {
        ColourMode::Plain
    }
}

pub fn paint(colour: Colour, text: &str) -> String {
    if ink() == ColourMode::Plain {
        return text.to_owned();
    }
    format!("\x1b[{}m{text}\x1b[0m", colour as u8)
}

/// Formats milliseconds as an age, such as `5.0s ago`.
pub fn age(ms: Option<u64>) -> String {
    or_dash(ms.map(|ms| format!("{} ago", Millis(ms))))
}

/// Formats a size, such as `1.50 MB`.
pub fn megabytes(bytes: u64) -> String {
    format!("{:.2} MB", bytes as f64 / 1e6)
}

/// Formats microseconds as milliseconds, such as `1.23 ms`.
pub fn micros(micros: u64) -> String {
    format!("{}.{:02} ms", micros / 1_000, micros % 1_000 / 10)
}

/// Returns a progress bar with the time left. It disappears when it is dropped.
pub fn progress_bar(total: u64, unit: &str) -> anyhow::Result<ProgressBar> {
    counting_bar(total, &format!("{{pos}}/{{len}} {unit}"))
}

/// Like [`progress_bar`], with a template of `indicatif` for the count.
pub fn counting_bar(total: u64, count: &str) -> anyhow::Result<ProgressBar> {
    let left = |state: &ProgressState, to: &mut dyn std::fmt::Write| {
        // Nothing can be estimated before the first step.
        if state.pos() > 0 {
            write!(to, ", {:#} left", HumanDuration(state.eta())).ok();
        }
    };
    let style = ProgressStyle::with_template(&format!("{{bar:24}} {count}{{left}}  {{msg}}"))?
        .with_key("left", left);
    Ok(ProgressBar::new(total)
        .with_style(style)
        .with_finish(ProgressFinish::AndClear))
}

/// Formats an RFC 3339 `date` in local time, such as `2026-12-24 21:30:57`. Falls back to the cluster time `at` if the
/// date is missing, because none was recorded.
pub fn format_date(date: Option<&str>, at: Millis) -> String {
    let Some(Ok(date)) = date.map(DateTime::parse_from_rfc3339) else {
        return format!("cluster time {at}");
    };
    let local = date.with_timezone(&Local);
    local.format("%Y-%m-%d %H:%M:%S").to_string()
}

pub fn time_since(date: Option<&str>, now: Millis) -> Option<Millis> {
    let date = DateTime::parse_from_rfc3339(date?).ok()?;
    Some(now.since(Millis(date.timestamp_millis().try_into().ok()?)))
}

/// Formats milliseconds since the Unix epoch like [`format_date`].
pub fn local_date(at: Millis) -> String {
    format_date(rfc3339(at).as_deref(), at)
}

/// Formats a wall-clock time relative to `now`, such as `in 5.0s` or `5.0s ago`.
pub fn relative_time(time: Millis, now: Millis) -> String {
    if time <= now {
        format!("{} ago", now.since(time))
    } else {
        format!("in {}", time.since(now))
    }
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

    /// The time zone is the machine's, so only the parts that do not depend on it are compared.
    #[test]
    fn missing_date_falls_back_to_cluster_time() {
        let date = format_date(Some("2026-12-24T20:30:57Z"), Millis(5_000));
        assert!(
            date.starts_with("2026-12-2") && date.ends_with(":57"),
            "{date}"
        );
        for unknown in [None, Some("yesterday")] {
            assert_eq!(format_date(unknown, Millis(5_000)), "cluster time 5.0s");
        }
    }
}
