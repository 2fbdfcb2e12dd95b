//! Option values that several commands accept, and the cleaning of hand-written lists and variables.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::{Arg, Args, Command, ValueEnum};
use riftmesh_base::{ConfigurationName, Role};
use riftmesh_rules::{Configuration, UnknownConfiguration};
use riftmesh_statemachine::cause::NameKind;
use riftmesh_statemachine::check_label;
use riftmesh_statemachine::trust::rights::NodeRights;

/// Parses the name of a configuration that this build can play.
pub fn parse_configuration(text: &str) -> Result<ConfigurationName, UnknownConfiguration> {
    text.parse::<Configuration>().map(ConfigurationName::from)
}

/// Checks a data directory in which jobs will run. Their processes are told its path in JSON.
pub fn check_job_folder(dir: &Path) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?;
    anyhow::ensure!(
        dir.to_str().is_some(),
        "--dir: jobs cannot run in {}, because that name is not UTF-8; choose another folder, or a link to this one",
        dir.display()
    );
    Ok(())
}

/// A role on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    /// Replicates the log and votes
    Voter,
    /// Runs jobs
    Worker,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Voter => Self::Voter,
            RoleArg::Worker => Self::Worker,
        }
    }
}

/// What a worker may do beyond the learning loop.
#[derive(Debug, Default, Args)]
pub struct RightsArgs {
    /// Tasks that a worker may run. It sees the parameters and files of their jobs, and writes their results
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_task)]
    tasks: Vec<String>,
    /// Let a worker keep copies of all tenants' files
    #[arg(long)]
    store: bool,
}

impl RightsArgs {
    pub fn rights(&self) -> NodeRights {
        NodeRights {
            tasks: self.tasks.iter().cloned().collect(),
            store: self.store,
        }
    }
}

fn parse_task(text: &str) -> Result<String, String> {
    check_label(NameKind::Task, text).map_err(|refusal| refusal.to_string())?;
    Ok(text.to_owned())
}

/// Returns `variable` for clap's `env`, or `None` if it is set but blank, so that a blank value counts as unset.
pub fn unless_empty(variable: &'static str) -> Option<&'static str> {
    let value = std::env::var_os(variable);
    is_not_blank(value.as_deref()).then_some(variable)
}

fn is_not_blank(value: Option<&OsStr>) -> bool {
    value.is_none_or(|value| !value.to_string_lossy().trim().is_empty())
}

/// Removes whitespace and empty items from comma-separated options: `a, b,` becomes `a,b`. An option with an empty list
/// is dropped.
pub fn normalize_lists(root: &Command, typed: Vec<OsString>) -> Vec<OsString> {
    let mut command = root;
    let mut tidy = Vec::with_capacity(typed.len());
    let mut typed = typed.into_iter().peekable();
    // The program's name.
    tidy.extend(typed.next());
    while let Some(word) = typed.next() {
        let text = word.to_str().unwrap_or_default();
        if text == "--" {
            tidy.push(word);
            tidy.extend(typed);
            break;
        }
        if let Some(below) = command.find_subcommand(text) {
            command = below;
        }
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, Some(OsString::from(value))),
            None => (text, None),
        };
        if !is_list(command, name) {
            tidy.push(word);
            continue;
        }
        let name = name.to_owned();
        let is_value = |next: &OsString| !next.as_encoded_bytes().starts_with(b"-");
        let value = value.or_else(|| typed.next_if(is_value));
        match value.as_deref().map(OsStr::to_str) {
            Some(Some(list)) => {
                let items = list.split(',').map(str::trim);
                let items: Vec<_> = items.filter(|item| !item.is_empty()).collect();
                if !items.is_empty() {
                    tidy.push(format!("{name}={}", items.join(",")).into());
                }
            }
            // Leave the missing or invalid value for clap to report.
            _ => tidy.extend([Some(name.into()), value].into_iter().flatten()),
        }
    }
    tidy
}

/// True if `option`, such as `--seeds`, takes a comma-separated list.
fn is_list(command: &Command, option: &str) -> bool {
    let Some(name) = option.strip_prefix("--") else {
        return false;
    };
    let is_called_so = |arg: &&Arg| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        arg.get_long() == Some(name) || aliases.contains(&name)
    };
    let found = command.get_arguments().find(is_called_so);
    found.is_some_and(|arg| arg.get_value_delimiter() == Some(','))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn tidied(line: &[&str]) -> Vec<String> {
        let typed = line.iter().map(OsString::from).collect();
        let tidy = normalize_lists(&Cli::command(), typed).into_iter();
        tidy.map(|word| word.into_string().unwrap()).collect()
    }

    #[test]
    fn lists_may_have_blanks_and_a_comma_at_the_end() {
        let run = ["riftmesh", "node", "run"];
        let typed = [
            &run[..],
            &["--seeds", "a:1, b:2 ,", "--label=big,", "--name", "a, b"],
        ]
        .concat();
        let expected = [
            &run[..],
            &["--seeds=a:1,b:2", "--label=big", "--name", "a, b"],
        ]
        .concat();
        assert_eq!(tidied(&typed), expected);
        assert_eq!(tidied(&[&run[..], &["--label", ""]].concat()), run);
        // Other commands and option aliases are normalized too.
        let submit = ["riftmesh", "job", "submit", "--labels", "big, quiet"];
        assert_eq!(tidied(&submit)[3..], ["--labels=big,quiet"]);
        for other in [
            &["riftmesh", "node", "run", "--seeds"][..],
            &["riftmesh", "--", "--seeds", "a, b"],
        ] {
            assert_eq!(tidied(other), other);
        }
    }

    #[test]
    fn blank_variable_counts_as_unset() {
        assert!(is_not_blank(None));
        assert!(is_not_blank(Some(OsStr::new("riftmesh-join-1"))));
        assert!(!is_not_blank(Some(OsStr::new(""))));
        assert!(!is_not_blank(Some(OsStr::new(" "))));
    }

    #[test]
    fn list_option_does_not_swallow_the_next_option() {
        for next in ["--json", "--help", "-h", "--"] {
            let line = ["riftmesh", "members", "--label", next];
            assert_eq!(tidied(&line), line);
        }
    }
}
