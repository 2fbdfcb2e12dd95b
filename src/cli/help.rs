//! The welcome text, the first page of the help and the list of all commands.

use clap::{Parser, Subcommand};

use crate::cli::{Cli, Command, Exit, exit};
use crate::output::{print_line, record_write};

/// Printed for `riftmesh` without a command.
pub const WELCOME: &str = "\
riftmesh: a self-play training cluster for the board game RingRift.

  riftmesh up              start a cluster on this machine and watch it learn
  riftmesh status          show its health, from another terminal
  riftmesh play hex8_2p    play against the computer
  riftmesh help            the main commands";

const MAIN_COMMANDS: &str = "\
Getting started:
  up               Start a whole cluster on this machine and watch it learn
  status           Show the cluster's health, jobs and training progress
  play             Play a game against the computer

Setting up a cluster:
  node run         Found or join a cluster, as a voter or a worker
  service install  Do the same as a systemd service
  token create     Let another machine join
  key create       Let a person or a program use the cluster
  login            Save a cluster's address and key

Watching it:
  leader           Show who leads, and whether a quorum confirms it
  quorum           Show each voter and how many may fail
  node list        List the nodes with their jobs, slots and load

Running jobs:
  run              Run a command in a copy of this folder on the cluster
  job submit       Add jobs; --task runs a program of your own
  job list         List jobs, newest first
  job show         Show the details of one job
  job logs         Print what a task has printed
  job fetch        Download the files that a task has made
  job cancel       Cancel jobs

Learning the game:
  learn            Choose what the cluster learns
  ratings          List the players by strength
  model export     Download a model
  serve            Answer requests for moves over HTTP

`riftmesh help job submit` explains a command, `riftmesh help job` lists its
family, and `riftmesh help --all` lists the other commands too.";

/// The headings of `help --all`, each with its top-level commands.
const GROUPS: [(&str, &str); 7] = [
    ("Getting started", "up status play help"),
    (
        "A running cluster",
        "leader quorum node mesh events diagnose silence",
    ),
    (
        "Jobs, models and settings",
        "learn run job queue model ratings config lock",
    ),
    (
        "Operating a cluster",
        "service rollout cluster token key cert raft backup recover inspect",
    ),
    (
        "Without a cluster",
        "selfplay train match tournament tactics experiment transfer measure data report rules",
    ),
    ("Using a model", "serve engine"),
    ("For your shell", "login logout completions manual"),
];

const EXAMPLES: &str = "\
Examples:
  riftmesh up --for 15m            a quarter of an hour, then a report
  riftmesh job list
  riftmesh help job submit
  riftmesh selfplay hex8_2p --out runs/games
  riftmesh train runs/games --out runs/net
  riftmesh match hex8_2p runs/net heuristic";

/// Names the commands that have no line, because a listed command serves the same purpose.
const VARIANTS: &str = "\
`node list` has the variant `members`, and `backup` has the variant `snapshot`.";

/// The layout of `riftmesh help`. Its list of commands is in [`first_page`].
pub const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}";

pub fn first_page() -> String {
    format!("{MAIN_COMMANDS}\n\n{}", exit::EXIT_CODES_HELP)
}

fn all_commands() -> String {
    let known = Command::augment_subcommands(clap::Command::new("riftmesh"));
    let mut text = "Usage: riftmesh <COMMAND>\n\n".to_owned();
    for (title, names) in GROUPS {
        text += &format!("{title}:\n");
        for command in names.split(' ').filter_map(|it| known.find_subcommand(it)) {
            let about = command.get_about().cloned().unwrap_or_default();
            text += &format!("  {:<11} {about}\n", command.get_name());
        }
        text.push('\n');
    }
    text + &[VARIANTS, EXAMPLES, exit::EXIT_CODES_HELP].join("\n\n")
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
pub fn run(command: &[String], all: bool) -> Exit {
    if all {
        print_line(&all_commands());
        return Exit::Ok;
    }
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
        let listed = GROUPS.iter().flat_map(|(_, names)| names.split(' '));
        let mut grouped: Vec<_> = listed.chain(["members", "snapshot"]).collect();
        known.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, known);
    }

    #[test]
    fn the_first_page_lists_few_commands_and_all_exist() {
        let root = Cli::command();
        let rows = MAIN_COMMANDS.lines().filter_map(|it| it.strip_prefix("  "));
        let paths: Vec<_> = rows.map(|row| row.split_once("  ").unwrap().0).collect();
        assert!((15..=23).contains(&paths.len()), "{paths:?}");
        for path in paths {
            let mut names = path.split(' ');
            let command = names.try_fold(&root, |above, name| above.find_subcommand(name));
            assert!(!command.expect(path).is_hide_set(), "{path}");
        }
    }

    /// Many terminals are 80 columns wide.
    #[test]
    fn the_overview_fits_a_terminal() {
        for line in [&first_page(), &all_commands(), WELCOME].join("\n").lines() {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
