//! Formats the problems in `status`.

use chrono::{DateTime, Local};
use riftmesh_api::problem::{ProblemEntry, ProblemKind, Severity};
use riftmesh_base::Millis;
use riftmesh_base::text::printable;

use super::terminal::{TerminalSize, fit, height, wrap};
use super::{Colour, count, paint};

const INDENT: &str = "    ";
/// The number of problems with one code that are shown by default.
const ALIKE_MAX: usize = 3;

/// Formats problems that are sorted by code. Unless `all` is set, long runs of one code are cut.
pub fn problem_lines(problems: &[ProblemEntry], all: bool, columns: usize) -> Vec<String> {
    runs(problems)
        .flat_map(|alike| run_lines(alike, all, columns))
        .collect()
}

/// Formats problems that are sorted worst first for a part of the screen, which has at least two rows. If they do not
/// fit, each code gets one line, and the worst keep their details as long as there is room.
pub fn problem_lines_within(problems: &[ProblemEntry], room: TerminalSize) -> Vec<String> {
    let whole = problem_lines(problems, false, room.columns);
    if height(&whole, room.columns) <= room.rows {
        return whole;
    }
    let runs: Vec<_> = runs(problems).collect();
    // One row says how to see the rest.
    let rows = room.rows - 1;
    let (shown, hidden) = runs.split_at(runs.len().min(rows));
    let (mut lines, mut spare) = (Vec::new(), rows - shown.len());
    for alike in shown {
        let details = run_lines(alike, false, room.columns);
        match (spare + 1).checked_sub(height(&details, room.columns)) {
            Some(left) => {
                spare = left;
                lines.extend(details);
            }
            None => lines.push(fit(&brief_line(alike), room.columns)),
        }
    }
    lines.push(match hidden.iter().map(|alike| alike.len()).sum() {
        0 => "  --all shows the details and what to do".to_owned(),
        more => format!(
            "  and {}; --all shows all, and what to do",
            count(more, "other problem")
        ),
    });
    lines
}

/// Splits the problems into runs of one code and severity.
fn runs(problems: &[ProblemEntry]) -> impl Iterator<Item = &[ProblemEntry]> {
    problems.chunk_by(|one, next| (one.code, one.severity) == (next.code, next.severity))
}

fn run_lines(alike: &[ProblemEntry], all: bool, columns: usize) -> Vec<String> {
    if let [first, _, ..] = alike
        && (first.code, first.severity, all) == (ProblemKind::WorkerGone, Severity::Note, false)
    {
        let (label, gone) = (label(first), alike.len());
        return vec![format!(
            "{label}: {gone} workers are gone; --all lists them"
        )];
    }
    let (shown, hidden) = alike
        .split_at_checked(ALIKE_MAX)
        .filter(|_| !all)
        .unwrap_or((alike, &[]));
    let mut lines = Vec::new();
    for problem in shown {
        let last = match &problem.silenced {
            Some(given) => format!(
                "silenced by {} for {} more: {}",
                given.by,
                Millis(given.left_ms),
                given.silence.reason
            ),
            None => format!("-> {}", problem.advice),
        };
        lines.push(heading(problem));
        for text in [&problem.summary, &last] {
            let text = format!("{INDENT}{}", printable(text));
            lines.extend(wrap(&text, INDENT, columns));
        }
    }
    if let Some(next) = hidden.first() {
        let (more, code) = (hidden.len(), next.code);
        lines.push(format!("  and {more} more {code}; --all shows them"));
    }
    lines
}

/// Describes a run of problems in one line: by the summary of a single one, or else by their subjects.
fn brief_line(alike: &[ProblemEntry]) -> String {
    let urgent = alike.iter().find(|problem| problem.needs_attention());
    let label = label(urgent.unwrap_or(&alike[0]));
    let is_silenced = alike.iter().all(|problem| problem.silenced.is_some());
    let silenced = if is_silenced { ", silenced" } else { "" };
    let text = match alike {
        [only] => format!(": {}", only.summary),
        _ => {
            let subjects: Vec<_> = alike.iter().map(|one| one.subject.as_str()).collect();
            format!(", {} times: {}", alike.len(), subjects.join(", "))
        }
    };
    format!("{label}{silenced}{}", printable(&text))
}

fn label(problem: &ProblemEntry) -> String {
    let colour = match problem.severity {
        _ if !problem.needs_attention() => Colour::Dim,
        Severity::Critical => Colour::Red,
        Severity::Warning | Severity::Note => Colour::Yellow,
    };
    let severity = paint(colour, problem.severity.name());
    format!("  {severity} {}", problem.code)
}

fn heading(problem: &ProblemEntry) -> String {
    let date = problem.since.as_deref().map(DateTime::parse_from_rfc3339);
    let since = date.and_then(Result::ok).map_or_default(|date| {
        let date = date.with_timezone(&Local).format("%Y-%m-%d %H:%M");
        format!(", since {date} ({})", Millis(problem.age_ms))
    });
    format!("{} {}{since}", label(problem), printable(&problem.subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(code: ProblemKind) -> ProblemEntry {
        ProblemEntry {
            code,
            severity: Severity::Warning,
            subject: "w".to_owned(),
            summary: "w is down".to_owned(),
            advice: format!("{}`riftmesh node retire w`", "word ".repeat(12)),
            since: None,
            age_ms: 0,
            silenced: None,
        }
    }

    #[test]
    fn the_worst_problems_keep_their_details_while_there_is_room() {
        let mut problems = vec![problem(ProblemKind::VoterDown)];
        problems.extend(vec![problem(ProblemKind::WorkerGone); 5]);
        let within = |rows| problem_lines_within(&problems, TerminalSize { rows, columns: 80 });
        let whole = problem_lines(&problems, false, 80);
        assert_eq!(within(whole.len()), whole);
        assert!((2..whole.len()).all(|rows| within(rows).len() <= rows));
        assert_eq!(within(6)[..4], whole[..4]);
        assert!(within(6)[4].ends_with("worker-gone, 5 times: w, w, w, w, w"));
        assert!(within(5)[0].ends_with("voter-down: w is down"));
        assert!(within(2)[1].starts_with("  and 5 other problems; --all"));
    }

    #[test]
    fn commands_stay_whole_and_long_runs_are_cut() {
        let mut problems = vec![problem(ProblemKind::VoterDown); 5];
        let lines = problem_lines(&problems, false, 80);
        assert_eq!(lines[3], "    `riftmesh node retire w`");
        assert_eq!(lines[12..], ["  and 2 more voter-down; --all shows them"]);
        assert_eq!(problem_lines(&problems, true, 80).len(), 20);

        for problem in &mut problems {
            (problem.code, problem.severity) = (ProblemKind::WorkerGone, Severity::Note);
        }
        problems[0].severity = Severity::Warning;
        let folded = "  note worker-gone: 4 workers are gone; --all lists them";
        assert_eq!(problem_lines(&problems, false, 80)[4..], [folded]);
        assert_eq!(problem_lines(&problems, true, 80).len(), 20);
    }
}
