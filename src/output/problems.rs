//! Formats the problems in `status`.

use chrono::{DateTime, Local};
use riftmesh_api::problem::{ProblemEntry, ProblemKind, Severity};
use riftmesh_base::Millis;
use riftmesh_base::text::printable;

use super::{Colour, paint};

const COLUMNS: usize = 80;
const INDENT: &str = "    ";
/// The number of problems with one code that are shown by default.
const ALIKE_MAX: usize = 3;

/// Formats problems that are sorted by code. Unless `all` is set, long runs of one code are cut.
pub fn problem_lines(problems: &[ProblemEntry], all: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for alike in
        problems.chunk_by(|one, next| (one.code, one.severity) == (next.code, next.severity))
    {
        if let [first, _, ..] = alike
            && (first.code, first.severity, all) == (ProblemKind::WorkerGone, Severity::Note, false)
        {
            let (note, gone) = (paint(Colour::Dim, first.severity.name()), alike.len());
            lines.push(format!(
                "  {note} {}: {gone} workers are gone; --all lists them",
                first.code
            ));
            continue;
        }
        let (shown, hidden) = alike
            .split_at_checked(ALIKE_MAX)
            .filter(|_| !all)
            .unwrap_or((alike, &[]));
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
            lines.extend(
                [&problem.summary, &last]
                    .into_iter()
                    .flat_map(|text| wrap(text)),
            );
        }
        if let Some(next) = hidden.first() {
            lines.push(format!(
                "  and {} more {}; --all shows them",
                hidden.len(),
                next.code
            ));
        }
    }
    lines
}

fn heading(problem: &ProblemEntry) -> String {
    let colour = match problem.severity {
        _ if !problem.needs_attention() => Colour::Dim,
        Severity::Critical => Colour::Red,
        Severity::Warning | Severity::Note => Colour::Yellow,
    };
    let since = problem
        .since
        .as_deref()
        .and_then(|date| DateTime::parse_from_rfc3339(date).ok());
    let since = since.map(|date| {
        format!(
            ", since {} ({})",
            date.with_timezone(&Local).format("%Y-%m-%d %H:%M"),
            Millis(problem.age_ms)
        )
    });
    let (severity, subject) = (
        paint(colour, problem.severity.name()),
        printable(&problem.subject),
    );
    format!(
        "  {severity} {} {subject}{}",
        problem.code,
        since.unwrap_or_default()
    )
}

/// Breaks lines between words, but not between backticks, so that commands can be copied.
fn wrap(text: &str) -> Vec<String> {
    let (text, mut is_quoted) = (printable(text), false);
    let words = text.split(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < COLUMNS => {
                line.extend([" ", word])
            }
            _ => lines.push(format!("{INDENT}{word}")),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_stay_whole_and_long_runs_are_cut() {
        let problem = ProblemEntry {
            code: ProblemKind::VoterDown,
            severity: Severity::Warning,
            subject: "w".to_owned(),
            summary: "w is down".to_owned(),
            advice: format!("{}`riftmesh node retire w`", "word ".repeat(12)),
            since: None,
            age_ms: 0,
            silenced: None,
        };
        let mut problems = vec![problem; 5];
        let lines = problem_lines(&problems, false);
        assert_eq!(lines[3], "    `riftmesh node retire w`");
        assert_eq!(lines[12..], ["  and 2 more voter-down; --all shows them"]);
        assert_eq!(problem_lines(&problems, true).len(), 20);

        for problem in &mut problems {
            (problem.code, problem.severity) = (ProblemKind::WorkerGone, Severity::Note);
        }
        problems[0].severity = Severity::Warning;
        let folded = "  note worker-gone: 4 workers are gone; --all lists them";
        assert_eq!(problem_lines(&problems, false)[4..], [folded]);
        assert_eq!(problem_lines(&problems, true).len(), 20);
    }
}
