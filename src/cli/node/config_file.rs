//! `node run --config FILE`: reads a node's options from a TOML file whose keys are the option names.
//!
//! The file's options are appended to the command line, so that one parser validates both.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, Parser};
use riftmesh_node::runtime::config::NodeConfig;
use riftmesh_tasks::settings::{TaskOffers, TaskSettings, add_any_code};
use riftmesh_userio::spelling::nearest;
use riftmesh_userio::text::read_text;
use toml::de::{DeArray, DeTable, DeValue};

use super::NodeCommand;
use super::run::RunArgs;
use crate::cli::common::values::normalize_lists;
use crate::cli::{Cli, Command as Family};

const FILE_BYTES_MAX: u64 = 64 << 10;

/// The option that names the file. It is not allowed inside the file.
const CONFIG: &str = "config";
/// The one key that is no option.
const TASKS: &str = "task";

/// Appends the options from the `node run --config` file to the command line `typed`, except for those already given
/// there or in the environment. Other command lines only have their lists normalized. An error names the line, the key
/// and the expected value.
pub fn complete(root: Command, typed: Vec<OsString>) -> anyhow::Result<Vec<OsString>> {
    let typed = normalize_lists(&root, typed);
    // Other commands are parsed only once, because their parsers may read a pipe, as in `--key @-`.
    if !typed.iter().skip(1).take(2).eq(["node", "run"]) {
        return Ok(typed);
    }
    // Errors in the command line are left for the final parse to report.
    let matches = root.try_get_matches_from(&typed).ok();
    let run = matches
        .as_ref()
        .and_then(|root| root.subcommand()?.1.subcommand_matches("run"));
    let Some((run, path)) = run.and_then(|run| Some((run, run.get_one::<PathBuf>(CONFIG)?))) else {
        return Ok(typed);
    };
    let text = read_text(path, FILE_BYTES_MAX).context("--config")?;
    let has_tasks = DeTable::parse(&text).is_ok_and(|table| table.get_ref().contains_key(TASKS));
    anyhow::ensure!(
        path.is_file() || !has_tasks,
        "--config: tasks must be in a regular file"
    );
    let from_file = file_options(path, &text, run)?;
    Ok(typed.into_iter().chain(from_file).collect())
}

/// Returns the node configuration that `node run` would build from this file alone.
pub fn node(path: &Path) -> anyhow::Result<NodeConfig> {
    node_with(&["--config".as_ref(), path.as_os_str()])
}

/// Returns the node configuration that `node run` would build from these arguments.
pub(super) fn node_with(arguments: &[impl AsRef<OsStr>]) -> anyhow::Result<NodeConfig> {
    let mut typed = Vec::from(["riftmesh", "node", "run"].map(OsString::from));
    typed.extend(arguments.iter().map(OsString::from));
    match Cli::try_parse_from(complete(Cli::command(), typed)?)?.command {
        Family::Node(NodeCommand::Run(args)) => Ok(args.check()?.0),
        other => anyhow::bail!("{other:?} is not `node run`"),
    }
}

/// Returns the tasks in the tables of a file, and with `runs_any_code` those that get their code from each job.
pub fn tasks(path: Option<&Path>, runs_any_code: bool) -> anyhow::Result<TaskOffers> {
    #[derive(Default, serde::Deserialize)]
    struct Tables {
        #[serde(default)]
        task: BTreeMap<String, TaskSettings>,
    }
    // A pipe can be read only once, and the options have been read from it.
    let (path, mut tables) = (path.filter(|path| path.is_file()), Tables::default());
    if let Some(path) = path {
        let text = read_text(path, FILE_BYTES_MAX).context("--config")?;
        tables = toml::from_str(&text)
            .map_err(|error| error_at(path, &text, error.span(), error.message()))?;
    }
    if runs_any_code && !add_any_code(&mut tables.task) {
        eprintln!(
            "note: this node runs commands but no Python functions, because python3 lacks the package riftmesh"
        );
    }
    let source = path.unwrap_or(Path::new("--any-code")).display();
    TaskOffers::new(tables.task, path).map_err(|why| anyhow::anyhow!("{source}: {why}"))
}

/// Returns an error that names the line of the file in which `span` starts.
fn error_at(path: &Path, text: &str, span: Option<Range<usize>>, reason: &str) -> anyhow::Error {
    let before = span.and_then(|span| text.get(..span.start));
    let line = 1 + before.unwrap_or_default().matches('\n').count();
    anyhow::anyhow!("{}, line {line}: {reason}", path.display())
}

/// Converts the file to arguments. Options already in `typed` are validated but omitted.
fn file_options(path: &Path, text: &str, typed: &ArgMatches) -> anyhow::Result<Vec<OsString>> {
    let run = RunArgs::command_named("node run");
    let fail = |span, reason: String| error_at(path, text, span, &reason);
    let table = DeTable::parse(text)
        .map_err(|error| fail(error.span(), format!("invalid TOML: {}", error.message())))?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.retain(|(key, _)| key.get_ref() != TASKS);
    entries.sort_by_key(|(key, _)| key.span().start);
    let mut options = Vec::new();
    for (key, value) in entries {
        let at_key = |reason| fail(Some(key.span()), reason);
        let option = find_option(&run, key.get_ref()).map_err(at_key)?;
        let words = checked_words(&run, option, key.get_ref(), value.get_ref()).map_err(at_key)?;
        let source = typed.value_source(option.get_id().as_str());
        if source.is_none_or(|source| source == ValueSource::DefaultValue) {
            options.extend(words);
        }
    }
    Ok(options)
}

fn find_option<'a>(run: &'a Command, key: &str) -> Result<&'a Arg, String> {
    let is_key =
        |it: &&Arg| !it.is_hide_set() && ![CONFIG, "check"].contains(&it.get_id().as_str());
    let known = || run.get_arguments().filter(is_key);
    let has_key = |it: &&Arg| {
        it.get_long_and_visible_aliases()
            .is_some_and(|names| names.contains(&key))
    };
    known().find(has_key).ok_or_else(|| {
        let (nearest, _) = nearest(key, known().filter_map(Arg::get_long)).unwrap_or_default();
        format!("there is no key `{key}`; the nearest is `{nearest}`, and `riftmesh node run --help` lists all")
    })
}

/// Parses the option alone, so that an error can be attributed to its line.
fn checked_words(
    run: &Command,
    option: &Arg,
    key: &str,
    value: &DeValue<'_>,
) -> Result<Vec<OsString>, String> {
    let start = [run.get_name(), "--config=-"].map(OsString::from);
    let mut alone = normalize_lists(run, [&start[..], &words(option, key, value)?].concat());
    match run.clone().try_get_matches_from(&alone) {
        Err(error) if is_about_the_value(&error) => {
            let reason = first_part(&error.to_string());
            Err(format!("{reason}; {key}: {}", help(option)))
        }
        _ => Ok(alone.split_off(start.len())),
    }
}

fn words(option: &Arg, key: &str, value: &DeValue<'_>) -> Result<Vec<OsString>, String> {
    let one = |value: &DeValue<'_>| Some(OsString::from(format!("--{key}={}", scalar(value)?)));
    let single = one(value).map(|word| vec![word]);
    let (words, expected) = match option.get_action() {
        ArgAction::SetTrue => {
            let flag = |is_set: bool| Vec::from_iter(is_set.then(|| format!("--{key}").into()));
            (value.as_bool().map(flag), "true or false")
        }
        ArgAction::Append => {
            let all = |items: &DeArray<'_>| items.iter().map(|item| one(item.get_ref())).collect();
            let words = value.as_array().map_or(single, all);
            (words, "a list of texts, or one text")
        }
        _ => (single, "one text or whole number"),
    };
    words.ok_or_else(|| {
        let found = value.type_str();
        format!(
            "`{key}` takes {expected}, and not this {found}; {key}: {}",
            help(option)
        )
    })
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            let number = i64::from_str_radix(number.as_str(), number.radix());
            number.ok().map(|number| number.to_string())
        }
        _ => None,
    }
}

fn is_about_the_value(error: &clap::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidValue
            | ErrorKind::ValueValidation
            | ErrorKind::WrongNumberOfValues
            | ErrorKind::TooManyValues
            | ErrorKind::TooFewValues
            | ErrorKind::NoEquals
    )
}

/// Returns the first paragraph of a clap error as one line.
fn first_part(text: &str) -> String {
    let part = text.split("\n\n").next().unwrap_or(text);
    let lines: Vec<_> = part.lines().map(str::trim).collect();
    let line = lines.join(" ");
    line.trim_prefix("error: ").to_owned()
}

fn help(option: &Arg) -> String {
    let help = option.get_help();
    help.map_or_default(ToString::to_string)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use riftmesh_base::Role;

    use super::*;

    /// Builds a node configuration from a file and extra arguments.
    fn run(file: &str, typed: &[&str]) -> anyhow::Result<NodeConfig> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        fs::write(&path, file).unwrap();
        let path = path.to_str().unwrap();
        node_with(&[&["--config", path], typed].concat())
    }

    fn refused(file: &str) -> String {
        let error = format!("{:#}", run(file, &[]).unwrap_err());
        // Strip the temporary folder's path.
        let (_, message) = error.split_once("node.toml").unwrap();
        message.to_owned()
    }

    const WHOLE: &str = r#"
# A worker with a GPU.
name = "gpu-1"
listen = "10.0.0.9:7700"
seeds = ["10.0.0.1:7700", "10.0.0.2:7700"]
slots = 4
cuda = "cuda:0"
gpu-memory-mib = 0x4000
label = ["big", "eu"]
dial-out = true
zone = "rack-7"
"#;

    /// Every kind of option works in the file. The command line overrides the file, lists included, and the rest keep
    /// their defaults.
    #[test]
    fn file_sets_options_and_command_line_overrides_them() {
        let config = run(WHOLE, &[]).unwrap();
        assert_eq!(config.name, "gpu-1");
        assert_eq!(config.role, Role::Worker);
        assert_eq!(config.seeds.hosts().len(), 2);
        assert_eq!(
            (config.slots, config.gpu_memory_mib, config.dial_out),
            (4, 16_384, true)
        );
        assert_eq!(config.gpus, ["cuda:0"]);
        assert_eq!(Vec::from_iter(config.labels), ["big", "eu"]);
        assert_eq!(config.http, "127.0.0.1:7700".parse().unwrap());
        let typed = [
            "--slots=7",
            "--seeds=10.0.0.3:7700",
            "--label=small",
            "--name",
            "x",
        ];
        let config = run(WHOLE, &typed).unwrap();
        assert_eq!((config.slots, config.name.as_str()), (7, "x"));
        assert_eq!(config.seeds.hosts(), ["10.0.0.3:7700".parse().unwrap()]);
        assert_eq!(Vec::from_iter(config.labels), ["small"]);
        assert_eq!(config.zone.as_deref(), Some("rack-7"));
        let config = run("seeds = 'node-a, node-b:7701, '", &[]).unwrap();
        let seeds = config.seeds.hosts().iter().map(ToString::to_string);
        assert_eq!(Vec::from_iter(seeds), ["node-a:7700", "node-b:7701"]);
        // A required option may come from the file or the command line.
        let file = "dial-out = false\nlisten = '10.0.0.9:7700'";
        let config = run(file, &["--seeds", "10.0.0.1:7700"]).unwrap();
        assert!(!config.dial_out);
    }

    /// Notepad's "Unicode" format and PowerShell's `>` both write UTF-16.
    #[test]
    fn a_file_may_come_from_windows() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        let text = "\u{feff}name = \"n\"\r\nseeds = [\"node-a\"]\r\n";
        let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(node(&path).unwrap().name, "n");
        }
    }

    #[test]
    fn errors_name_line_and_key() {
        let cases = [
            (
                "slots = 1\nslot = 2",
                ", line 2: there is no key `slot`; the nearest is `slots`",
            ),
            ("\n\nlifeline = true", ", line 3: there is no key"),
            ("config = 'other.toml'", ", line 1: there is no key"),
            ("[node]\nslots = 1", ", line 1: there is no key `node`"),
            (
                "seeds = []\nslots = 'many'",
                ", line 2: invalid value 'many' for '--slots <SLOTS>'",
            ),
            ("slots = 70000", ", line 1: invalid value '70000'"),
            ("slots = -1", "; slots: Jobs this node runs at once"),
            (
                "slots = [1]",
                ", line 1: `slots` takes one text or whole number, and not this array",
            ),
            (
                "slots = 1.5",
                "and not this float; slots: Jobs this node runs at once",
            ),
            ("dial-out = 'yes'", "`dial-out` takes true or false"),
            (
                "seeds = ['10.0.0.1:7700', 'no where']",
                "invalid value 'no where' for '--seeds",
            ),
            ("seeds = [[1]]", "`seeds` takes a list of texts"),
            (
                "preset = 'huge'",
                "[possible values: tiny, scratch, gpu, smoke]",
            ),
            (
                "zone = 'a b'",
                "letters, digits, `-`, `_`, `.` and `/`; zone: Where the machine",
            ),
            (
                "name = 'a'\nname = 'b'",
                ", line 2: invalid TOML: duplicate key",
            ),
            ("name", ", line 1: invalid TOML"),
        ];
        for (file, expected) in cases {
            let message = refused(file);
            assert!(
                message.contains(expected),
                "{file:?}: {message} lacks {expected:?}"
            );
        }
        let long = "#".repeat(usize::try_from(FILE_BYTES_MAX).unwrap() + 1);
        assert!(refused(&long).contains("longer than"));
        let error = format!("{:#}", node(Path::new("nowhere/node.toml")).unwrap_err());
        assert!(error.contains("cannot read nowhere/node.toml"), "{error}");
        let error = run("name = 'n'", &[]).unwrap_err().to_string();
        assert!(error.contains("--seeds"), "{error}");
    }

    /// This includes invalid command lines.
    #[test]
    fn other_command_lines_are_unchanged() {
        for line in [
            "riftmesh status",
            "riftmesh node run --slots many",
            "riftmesh",
        ] {
            let typed: Vec<_> = line.split(' ').map(OsString::from).collect();
            assert_eq!(complete(Cli::command(), typed.clone()).unwrap(), typed);
        }
    }
}
