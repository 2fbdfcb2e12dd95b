//! `--wide`: the commands whose output fits the terminal, and the option that turns this off.
//!
//! Only a command that has the option leaves anything out, so the rest is always one option away.

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::output::terminal::start_fitting;

const WIDE: &str = "wide";

const FITTED: [&str; 25] = [
    "cert list",
    "config get",
    "config history",
    "config list",
    "data risk",
    "job history",
    "job list",
    "key list",
    "learn list",
    "learn show",
    "lock list",
    "members",
    "model lineage",
    "model list",
    "node list",
    "queue status",
    "quorum",
    "raft status",
    "ratings",
    "rules show",
    "silence list",
    "status",
    "tactics score",
    "token list",
    "tournament",
];

/// Adds the option to those of a top-level command and the commands below it that take it.
pub fn with_wide_option(command: Command) -> Command {
    add_below("", command)
}

fn add_below(parents: &str, command: Command) -> Command {
    let path = format!("{parents}{}", command.get_name());
    if !FITTED.contains(&path.as_str()) {
        return command.mut_subcommands(|below| add_below(&format!("{path} "), below));
    }
    let option = Arg::new(WIDE).long(WIDE).action(ArgAction::SetTrue);
    command.arg(option.help("Show every column uncut, as a pipe gets them"))
}

/// Fits the output to the terminal if the command takes the option and it is not given.
pub fn apply(matches: &ArgMatches) {
    match matches.subcommand() {
        Some((_, below)) => apply(below),
        None if matches!(matches.try_get_one(WIDE), Ok(Some(false))) => start_fitting(),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_listed_command_takes_the_option() {
        let root = Cli::command();
        for path in FITTED {
            let mut names = path.split(' ');
            let command = names.try_fold(&root, |above, name| above.find_subcommand(name));
            let mut options = command.expect(path).get_arguments();
            assert!(options.any(|option| option.get_id() == WIDE), "{path}");
        }
    }
}
