//! Adds `--wide` to the commands that take it, and groups long lists of options under headings in the help.
//!
//! Options without a heading stay under "Options". Only a command that has `--wide` fits its output to the terminal,
//! so what it leaves out is always one option away.

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::output::terminal::start_fitting;

/// A heading, and the long names of its options.
type Group = (&'static str, &'static str);

/// The last group of every command that contacts a cluster.
const CONNECTION: Group = ("Connection", "addr key api-key ca");

const GROUPS: [(&str, &[Group]); 7] = [
    (
        "node run",
        &[
            (
                "Founding or joining",
                "found join alone seeds role credential bootstrap-expect",
            ),
            (
                "Jobs",
                "slots kinds gpu gpu-memory-mib label any-code tasks-on-voter job-silence",
            ),
            ("Network", "listen advertise dial-out pause-tolerance"),
            (
                "HTTP API",
                "http http-open health api api-cert api-cert-key api-name",
            ),
            (
                "Storage",
                "log-engine zone store upload-limit download-limit",
            ),
            (
                "Stopping and updating",
                "stop-grace leave-when-idle accept-updates",
            ),
            (
                "Learning in a new cluster",
                "configuration preset shape budget batch seed",
            ),
        ],
    ),
    (
        "up",
        &[
            ("Nodes", "voters workers slots device port"),
            (
                "Learning",
                "configuration from preset shape budget batch seed",
            ),
        ],
    ),
    (
        "serve",
        &[
            ("Listening", "listen open api api-cert api-cert-key keys"),
            ("Searching", "threads queue simulations-max device"),
        ],
    ),
    (
        "job submit",
        &[
            ("Built-in jobs", "configuration payload key scope"),
            (
                "Scheduling",
                "priority after after-policy delay every tenant gives-way",
            ),
            ("Resources", "slots device gpu-memory-mib label"),
            ("Attempts", "time-limit attempts backoff backoff-max"),
        ],
    ),
    (
        "selfplay",
        &[(
            "Players",
            "model beginner shape simulations full-percent engine temperature progress-percent",
        )],
    ),
    (
        "rollout",
        &[("Choosing nodes", "state role label zone name draining")],
    ),
    (
        "events publish",
        &[("Receivers", "mqtt topic mqtt-version webhook jsonl form")],
    ),
];

/// Adds `--wide` and the headings to a command and to those below it. `parents` is the path of the command above.
pub fn complete_options(parents: &str, mut command: Command) -> Command {
    let path = format!("{parents}{}", command.get_name());
    if FITTED.contains(&path.as_str()) {
        let option = Arg::new(WIDE).long(WIDE).action(ArgAction::SetTrue);
        command = command.arg(option.help("Show every column uncut, as a pipe gets them"));
    }
    let own = GROUPS.iter().filter(|(name, _)| *name == path);
    let has_address = command.get_arguments().any(|it| it.get_id() == "addr");
    let connection = has_address.then_some(&CONNECTION);
    for (heading, names) in own.flat_map(|(_, groups)| *groups).chain(connection) {
        for name in names.split(' ') {
            let id = command
                .get_arguments()
                .find(|it| it.get_long() == Some(name) && it.get_help_heading().is_none())
                .map(|option| option.get_id().clone());
            // `mut_arg` moves the option to the end, so the headings appear in the order of the table.
            if let Some(id) = id {
                command = command.mut_arg(id, |option| option.help_heading(*heading));
            }
        }
    }
    command.mut_subcommands(|below| complete_options(&format!("{path} "), below))
}

const WIDE: &str = "wide";

/// The commands that take `--wide`.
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

/// Fits the output to the terminal if the command takes the option and it is not given.
pub fn apply_wide(matches: &ArgMatches) {
    match matches.subcommand() {
        Some((_, below)) => apply_wide(below),
        None if matches!(matches.try_get_one(WIDE), Ok(Some(false))) => start_fitting(),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn command_at<'a>(root: &'a Command, path: &str) -> &'a Command {
        let mut words = path.split(' ');
        words
            .try_fold(root, |above, name| above.find_subcommand(name))
            .expect(path)
    }

    #[test]
    fn every_fitted_command_takes_wide() {
        let root = Cli::command();
        for path in FITTED {
            let mut options = command_at(&root, path).get_arguments();
            assert!(options.any(|option| option.get_id() == WIDE), "{path}");
        }
    }

    #[test]
    fn every_listed_option_stands_under_its_heading() {
        let root = Cli::command();
        let status: (&str, &[Group]) = ("status", &[("Connection", "addr key ca")]);
        for (path, groups) in GROUPS.into_iter().chain([status]) {
            for (heading, names) in groups {
                for name in names.split(' ') {
                    let mut options = command_at(&root, path).get_arguments();
                    let option = options.find(|it| it.get_long() == Some(name));
                    let found = option.and_then(|it| it.get_help_heading());
                    assert_eq!(found, Some(*heading), "{path} --{name}");
                }
            }
        }
    }
}
