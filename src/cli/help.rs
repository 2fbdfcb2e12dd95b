//! The welcome text and the grouped overview of all commands.

use clap::{Parser, Subcommand};

use crate::cli::{Cli, Command, Exit, exit};
use crate::output::{eprint_line, record_write};

/// Printed for `riftmesh` without a command.
const WELCOME: &str = "\
riftmesh: a self-play training cluster for the board game RingRift.

  riftmesh up              start a cluster on this machine and watch it learn
  riftmesh status          show its health, from another terminal
  riftmesh play hex8_2p    play against the computer
  riftmesh help            all commands";

const GROUPS: [(&str, &[&str]); 7] = [
    ("Getting started", &["up", "status", "play", "help"]),
    (
        "A running cluster",
        &[
            "leader", "quorum", "members", "node", "mesh", "events", "diagnose", "silence",
        ],
    ),
    (
        "Jobs, models and settings",
        &[
            "learn", "job", "queue", "model", "ratings", "config", "lock",
        ],
    ),
    (
        "Operating a cluster",
        &[
            "service", "rollout", "cluster", "token", "key", "cert", "raft", "backup", "snapshot",
            "recover", "inspect",
        ],
    ),
    (
        "Without a cluster",
        &[
            "selfplay",
            "train",
            "match",
            "tournament",
            "tactics",
            "experiment",
            "transfer",
            "measure",
            "data",
            "report",
            "rules",
        ],
    ),
    ("Using a model", &["serve", "engine"]),
    (
        "For your shell",
        &["login", "logout", "completions", "manual"],
    ),
];

/// The layout of `riftmesh help`. Its list of commands is in [`overview`].
pub const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}";

/// Returns the grouped commands, followed by examples and exit codes.
pub fn overview() -> String {
    let known = Command::augment_subcommands(clap::Command::new("riftmesh"));
    let about = |name: &str| {
        let command = known.find_subcommand(name);
        let about = command.and_then(clap::Command::get_about);
        about.map(ToString::to_string).unwrap_or_default()
    };
    let mut text = String::new();
    for (title, names) in GROUPS {
        text.push_str(&format!("{title}:\n"));
        for name in names {
            text.push_str(&format!("  {name:<11} {}\n", about(name)));
        }
        text.push('\n');
    }
    text + "\
Examples:
  riftmesh up --for 15m            a quarter of an hour, then a report
  riftmesh job list
  riftmesh help job submit
  riftmesh selfplay hex8_2p --out runs/games
  riftmesh train runs/games --out runs/net
  riftmesh match hex8_2p runs/net heuristic

" + exit::EXIT_CODES_HELP
}

pub fn welcome() -> Exit {
    eprint_line(WELCOME);
    Exit::Usage
}

/// Prints help to stdout, or a usage error to stderr.
pub fn explain(error: &clap::Error) -> Exit {
    if error.use_stderr() {
        // A failed write to stderr cannot be reported anywhere.
        error.print().ok();
        return Exit::Usage;
    }
    record_write(error.print());
    Exit::Ok
}

/// `riftmesh help job submit` is `riftmesh job submit --help`.
pub fn run(command: &[String]) -> Exit {
    let words = command.iter().map(String::as_str);
    let words = ["riftmesh"].into_iter().chain(words).chain(["--help"]);
    match Cli::try_parse_from(words) {
        Err(error) => explain(&error),
        // Not reached, because clap returns `--help` as an error.
        Ok(_) => Exit::Usage,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    /// A command without a group would be missing from the help.
    #[test]
    fn every_command_is_in_one_group() {
        let root = Cli::command();
        let visible = root.get_subcommands().filter(|one| !one.is_hide_set());
        let mut known: Vec<_> = visible.map(clap::Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS
            .iter()
            .flat_map(|(_, names)| *names)
            .copied()
            .collect();
        known.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, known);
    }

    /// Many terminals are 80 columns wide.
    #[test]
    fn the_overview_fits_a_terminal() {
        for line in overview().lines().chain(WELCOME.lines()) {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
