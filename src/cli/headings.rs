//! The headings under which the help groups long lists of options. Options that are not named here stay under
//! "Options".

use clap::Command;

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
                "slots kinds gpu gpu-memory-mib label tasks-on-voter job-silence",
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

/// Groups the options of a top-level command and of the commands below it.
pub fn with_headings(command: Command) -> Command {
    group_below("", command)
}

fn group_below(parents: &str, mut command: Command) -> Command {
    let path = format!("{parents}{}", command.get_name());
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
    command.mut_subcommands(|below| group_below(&format!("{path} "), below))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_listed_option_stands_under_its_heading() {
        let root = Cli::command();
        let status: (&str, &[Group]) = ("status", &[("Connection", "addr key ca")]);
        for (path, groups) in GROUPS.into_iter().chain([status]) {
            let mut words = path.split(' ');
            let command = words.try_fold(&root, |above, name| above.find_subcommand(name));
            for (heading, names) in groups {
                for name in names.split(' ') {
                    let mut options = command.expect(path).get_arguments();
                    let option = options.find(|it| it.get_long() == Some(name));
                    let found = option.and_then(|it| it.get_help_heading());
                    assert_eq!(found, Some(*heading), "{path} --{name}");
                }
            }
        }
    }
}
