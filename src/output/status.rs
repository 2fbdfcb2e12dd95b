//! Lines about the cluster and its problems, shared by `status`, `leader`, `quorum` and the live view of `up`.

use chrono::{DateTime, Local};
use riftmesh_api::answers::{
    LeaderAnswer, LearningAnswer, LearningState, ProgressAnswer, QuorumAnswer,
};
use riftmesh_api::problem::{ProblemEntry, ProblemKind, Severity};
use riftmesh_base::Millis;
use riftmesh_base::text::printable;

use super::terminal::{TerminalSize, fit, height, wrap};
use super::{Colour, Table, age, count, or_dash, paint};

/// Formats a line such as `leader v2 (term 12, quorum ack 41 ms ago, confirmed)`.
pub fn leader_line(leader: &LeaderAnswer) -> String {
    let (term, unknown) = (leader.term, paint(Colour::Red, "unknown"));
    match (&leader.name, leader.confirmed) {
        (Some(name), true) => format!(
            "leader {} (term {term}, quorum ack {}, {})",
            paint(Colour::Bold, name),
            age(leader.quorum_ack_ms),
            paint(Colour::Green, "confirmed")
        ),
        (Some(name), false) => format!(
            "leader {unknown} ({name} is believed to lead term {term}, quorum not confirmed)"
        ),
        (None, _) => format!("leader {unknown} (term {term})"),
    }
}

pub fn quorum_line(quorum: &QuorumAnswer) -> String {
    let state = if quorum.confirmed {
        paint(Colour::Green, "confirmed")
    } else {
        paint(Colour::Red, "not confirmed")
    };
    if quorum.voters.is_empty() {
        return format!("quorum {state}: this node knows no voters yet");
    }
    let may_fail = |voters| format!(", {voters} may fail");
    let tolerance = quorum.failure_tolerance.map_or_default(may_fail);
    let (needed, all) = (quorum.needed, quorum.voters.len());
    format!("quorum {state}: {needed} of {all} voters needed{tolerance}")
}

/// Formats a table with a row for each configuration, for a terminal that is `room` characters wide, or whole.
pub fn progress_table(progress: &[ProgressAnswer], room: Option<usize>) -> Vec<String> {
    if progress.is_empty() {
        return Vec::new();
    }
    let elo = |it: &ProgressAnswer| Some(whole_elo(it.champion.as_ref()?.rating_milli_elo?));
    let model = |it: &ProgressAnswer| Some(it.champion.as_ref()?.model.short());
    let share = |it: &ProgressAnswer| Some(percent(it.learning.as_ref()?.share));
    let promotions = |it: &ProgressAnswer| it.verdicts.iter().filter(|it| it.promoted).count();
    Table::of(progress)
        .whole("CONFIGURATION", |it| &it.configuration)
        .whole("SHARE", |it| or_dash(share(it)))
        .whole("GAMES", |it| it.games)
        .wide("ROWS", |it| it.rows)
        .whole("CHAMPION", champion_number)
        .wide("MODEL", |it| or_dash(model(it)))
        .whole("ELO", |it| or_dash(elo(it).map(|elo| format!("{elo:+}"))))
        .wide("VERDICTS", |it| it.verdicts.len())
        .wide("PROMOTIONS", promotions)
        .cut("DOING", doing)
        .cut("REASON", |it| or_dash(reason(it, room.is_some())))
        .lines_within(room)
}

pub fn champion_number(progress: &ProgressAnswer) -> String {
    let champion = progress.champion.as_ref();
    or_dash(champion.map(|champion| format!("#{}", champion.number)))
}

fn doing(progress: &ProgressAnswer) -> &str {
    match progress.learning.as_ref().map(|learning| learning.state) {
        _ if !progress.running.is_empty() => &progress.phase,
        None | Some(LearningState::Learning) => &progress.phase,
        Some(LearningState::Paused) => "paused",
        Some(LearningState::Finished) => "finished",
        Some(LearningState::Invalid) => "invalid",
        Some(LearningState::Removed) => "removed",
    }
}

/// A brief reason lacks a beginning such as `half of weight 1: `, so that a narrow column shows the cause.
fn reason(progress: &ProgressAnswer, is_brief: bool) -> Option<&str> {
    let LearningAnswer { reason, weight, .. } = progress.learning.as_ref()?;
    match reason.split_once(&format!("weight {weight}: ")) {
        Some((_, cause)) if is_brief => Some(cause),
        _ => Some(reason),
    }
}

/// Formats a share from 0 to 1 as one word, such as `25%`.
pub fn percent(share: f64) -> String {
    format!("{:.0}%", 100.0 * share)
}

/// Rounds as `ratings` and the dashboard do.
pub fn whole_elo(milli_elo: i64) -> i64 {
    (milli_elo as f64 / 1e3).round() as i64
}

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
