//! The live view: a block that is redrawn on a terminal, plain lines elsewhere.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use riftmesh_api::answers::{ProgressAnswer, StatusAnswer, VerdictAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_api::owner_key::OwnerKey;
use riftmesh_base::{ConfigurationName, Millis};

use crate::output::status::{leader_line, progress_table, whole_elo};
use crate::output::terminal::{TerminalSize, fit, height, wrap};
use crate::output::{joined, make_stdout_private, print_line, shown_or, write};

const RATE_WINDOW: Duration = Duration::from_secs(60);

/// The interval between status lines if stdout is not a terminal.
const PLAIN_EVERY: Duration = Duration::from_secs(10);

/// A new cluster's problems are hidden until it has a leader or this time has passed.
const STARTUP_GRACE: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct View {
    /// The redrawn lines of a terminal. Without a terminal the view prints plain lines.
    block: Option<Block>,
    games: VecDeque<(Instant, u64)>,
    last_plain: Option<Instant>,
    verdicts_shown: BTreeMap<ConfigurationName, usize>,
    answered: bool,
    had_leader: bool,
    /// The key in the last link to the dashboard.
    owner: Option<OwnerKey>,
}

impl View {
    pub fn new(terminal: bool) -> Self {
        let block = terminal.then(Block::default);
        Self {
            block,
            ..Self::default()
        }
    }

    /// Prints a permanent line about an event.
    pub fn event(&mut self, line: &str) {
        match &mut self.block {
            Some(block) => write(&block.insert(line, TerminalSize::or_standard())),
            None => print_line(line),
        }
    }

    /// Prints the link to the dashboard, if the node at `address` has a key that was not shown yet.
    pub fn show_link(&mut self, address: &str) {
        if let Some(owner) = OwnerKey::find(address).filter(|it| self.owner.as_ref() != Some(it)) {
            let link = match make_stdout_private() {
                Ok(()) => owner.dashboard_link(),
                Err(_) => format!("`riftmesh key owner --link --addr {address}` prints its link"),
            };
            self.owner = Some(owner);
            self.event(&format!("the dashboard: {link}"));
        }
    }

    pub fn show(&mut self, elapsed: Duration, status: &Result<StatusAnswer, AskError>) {
        if let Ok(status) = status {
            self.answered = true;
            self.had_leader |= status.leader.confirmed;
            for progress in &status.progress {
                self.verdicts(progress, status.progress.len() > 1);
            }
            if !status.progress.is_empty() {
                let games = status.progress.iter().map(|progress| progress.games).sum();
                self.games.push_back((Instant::now(), games));
                self.games.retain(|(at, _)| at.elapsed() <= RATE_WINDOW);
            }
        }
        // Failures before the first response are expected.
        let failure = match status {
            Err(error) if self.answered => error.to_string().replace('\n', " "),
            _ => "waiting for the nodes to answer".to_owned(),
        };
        let clock = Millis::from(elapsed);
        if let Some(mut block) = self.block.take() {
            let lines = match status {
                Ok(status) => self.lines(elapsed, status),
                Err(_) => vec![format!("{clock}  {failure}")],
            };
            write(&block.replace(lines, TerminalSize::or_standard()));
            self.block = Some(block);
        } else if self.last_plain.is_none_or(|at| at.elapsed() >= PLAIN_EVERY) {
            self.last_plain = Some(Instant::now());
            match status {
                Ok(status) => print_line(&self.line(elapsed, status)),
                Err(_) => print_line(&format!("{clock} {failure}")),
            }
        }
    }

    /// Prints each new verdict once, and skips verdicts from before this run.
    fn verdicts(&mut self, progress: &ProgressAnswer, has_others: bool) {
        let name = &progress.configuration;
        let subject = if has_others {
            format!(" on {name}")
        } else {
            String::new()
        };
        let known = progress.verdicts.len();
        let shown = self.verdicts_shown.entry(name.clone()).or_insert(known);
        let shown = std::mem::replace(shown, known.max(*shown));
        for verdict in progress.verdicts.iter().skip(shown) {
            self.event(&format!("verdict{subject}: {}", verdict_text(verdict)));
        }
    }

    fn rate(&self) -> f64 {
        match (self.games.front(), self.games.back()) {
            (Some((from, first)), Some((to, last))) if to > from => {
                last.saturating_sub(*first) as f64 / (*to - *from).as_secs_f64()
            }
            _ => 0.0,
        }
    }

    /// Returns the problems to show, hiding the transient problems of a cluster that is still forming.
    fn problems<'a>(&self, elapsed: Duration, status: &'a StatusAnswer) -> &'a [String] {
        if self.had_leader || elapsed >= STARTUP_GRACE {
            &status.problems
        } else {
            &[]
        }
    }

    fn lines(&self, elapsed: Duration, status: &StatusAnswer) -> Vec<String> {
        let clock = Millis::from(elapsed);
        let (leader, quorum) = match (self.had_leader, status.quorum.confirmed) {
            (false, _) => ("waiting for a leader".to_owned(), ""),
            (true, true) => (leader_line(&status.leader), "quorum confirmed, "),
            (true, false) => (leader_line(&status.leader), "quorum LOST, "),
        };
        let (up, all, slots) = (status.members_up, status.members, status.slots);
        let mut lines = vec![
            format!("{clock}  {leader}"),
            format!("  {quorum}{up} of {all} members up, {slots} slots"),
        ];
        match &status.progress[..] {
            [only] => lines.extend(self.progress_lines(only)),
            several => {
                let room = TerminalSize::or_standard().columns;
                // `up` has no --wide, so the hint below the rows is left out.
                let table = progress_table(several, Some(room));
                lines.extend(table.into_iter().take(1 + several.len()));
            }
        }
        let problems = self.problems(elapsed, status).iter();
        lines.extend(problems.map(|problem| format!("  ! {problem}")));
        lines
    }

    /// Describes the only configuration in detail.
    fn progress_lines(&self, progress: &ProgressAnswer) -> Vec<String> {
        let (name, phase) = (&progress.configuration, &progress.phase);
        let (games, rate, rows) = (progress.games, self.rate(), progress.rows);
        let mut lines = vec![
            format!("  {name} {phase}: {games} games ({rate:.2}/s), {rows} rows"),
            format!("  champion {}", champion(progress)),
        ];
        if !progress.losses.is_empty() {
            lines.push(format!("  training loss: {}", losses(progress)));
        }
        if let Some(last) = &progress.last_match {
            lines.push(format!("  last match {last}"));
        }
        let running = progress.running.iter();
        lines.extend(
            running.map(|job| format!("    {} {} {}/{}", job.job, job.kind, job.done, job.total)),
        );
        lines
    }

    fn progress_line(&self, progress: &ProgressAnswer) -> String {
        let (phase, games, rows) = (&progress.phase, progress.games, progress.rows);
        let (rate, champion) = (self.rate(), champion(progress));
        let mut text =
            format!(" | {phase} {games} games ({rate:.2}/s) {rows} rows | champion {champion}");
        if !progress.losses.is_empty() {
            text += &format!(" | training loss: {}", losses(progress));
        }
        text.extend(progress.last_match.iter().map(|last| format!(" | {last}")));
        text
    }

    fn line(&self, elapsed: Duration, status: &StatusAnswer) -> String {
        let clock = Millis::from(elapsed);
        let leader = match (&status.leader.name, status.leader.confirmed) {
            (Some(name), true) => format!("leader {name}"),
            _ if self.had_leader => "no confirmed leader".to_owned(),
            _ => "waiting for a leader".to_owned(),
        };
        let progress = match &status.progress[..] {
            [only] => self.progress_line(only),
            several => {
                let part =
                    |it: &ProgressAnswer| format!(" | {} {} games", it.configuration, it.games);
                several.iter().map(part).collect()
            }
        };
        let problems = match self.problems(elapsed, status) {
            [] => String::new(),
            problems => format!(" | ! {}", problems.join("; ")),
        };
        let (up, all) = (status.members_up, status.members);
        format!("{clock} {leader}, {up}/{all} up{progress}{problems}")
    }
}

pub fn fetch_status(client: &ApiClient) -> Result<StatusAnswer, AskError> {
    Ok(client.get("/v1/status")?.answer)
}

pub fn verdict_text(verdict: &VerdictAnswer) -> String {
    let word = if verdict.promoted {
        "promoted"
    } else {
        "rejected"
    };
    let (number, model) = (verdict.number, verdict.model.short());
    format!("#{number} {model} {word}: {}", verdict.reason)
}

fn champion(progress: &ProgressAnswer) -> String {
    let Some(champion) = &progress.champion else {
        return "untrained".to_owned();
    };
    let elo = |milli| format!("{:+} Elo over the first", whole_elo(milli));
    let rating = shown_or(champion.rating_milli_elo.map(elo), "unrated");
    format!("#{} {} ({rating})", champion.number, champion.model.short())
}

/// The losses shown. The policy loss is only meaningful next to its target's entropy.
const HEADS: [&str; 3] = ["policy", "policy_entropy", "value"];

fn losses(progress: &ProgressAnswer) -> String {
    let losses = progress.losses.iter();
    let shown = losses.filter(|(head, _)| HEADS.contains(&head.as_str()));
    joined(shown.map(|(head, loss)| format!("{head} {loss:.3}")), " ")
}

/// A block of lines directly above the cursor.
#[derive(Debug, Default)]
struct Block {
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
    use riftmesh_api::answers::{Health, JobCounts, LeaderAnswer, QuorumAnswer};

    use super::*;

    fn status(confirmed: bool) -> StatusAnswer {
        StatusAnswer {
            health: if confirmed {
                Health::Healthy
            } else {
                Health::NoQuorum
            },
            problems: Vec::new(),
            problem_details: Vec::new(),
            silences: Vec::new(),
            cluster: None,
            leader: LeaderAnswer {
                confirmed,
                ..LeaderAnswer::default()
            },
            quorum: QuorumAnswer {
                confirmed,
                needed: 1,
                failure_tolerance: None,
                voters: Vec::new(),
            },
            members: 1,
            members_up: 1,
            sessions: 0,
            slots: 0,
            jobs: JobCounts::default(),
            progress: Vec::new(),
        }
    }

    #[test]
    fn quorum_is_reported_lost_only_after_it_existed() {
        let mut view = View::new(false);
        for (confirmed, is_lost) in [(false, false), (true, false), (false, true)] {
            let status = status(confirmed);
            view.show(Duration::ZERO, &Ok(status.clone()));
            let text = view.lines(Duration::ZERO, &status).concat();
            assert_eq!(text.contains("quorum LOST"), is_lost, "{text}");
        }
    }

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
