//! Renders the `--help` of every command.

use std::collections::BTreeMap;
use std::process::Command;

use super::page::{code, prose, table};

/// An option that this many commands describe in the same words is described only once.
const COMMON_FROM: usize = 15;
/// The indentation from which a line continues the entry above it.
const CONTINUATION: &str = "        ";
/// The commands that `help --all` names only as variants of others.
const VARIANTS: [&str; 2] = ["members", "snapshot"];

/// An argument or option, and its description.
type Entry = (String, String);

#[derive(Default)]
struct Help {
    path: String,
    about: String,
    usage: String,
    subcommands: Vec<Entry>,
    options: Vec<Entry>,
    /// The examples and exit codes.
    closing: String,
}

pub fn render() -> String {
    let overview = run_help("help --all");
    let (groups, _) = overview.split_once("\nExamples:").unwrap();
    let mut commands = Vec::new();
    for line in groups.lines().filter(|line| line.starts_with("  ")) {
        collect(line.split_whitespace().next().unwrap(), &mut commands);
    }
    for name in VARIANTS {
        collect(name, &mut commands);
    }

    let mut uses = BTreeMap::<&Entry, usize>::new();
    for option in commands.iter().flat_map(|command| &command.options) {
        *uses.entry(option).or_default() += 1;
    }
    uses.retain(|_, count| *count >= COMMON_FROM);
    let common: Vec<_> = uses.into_keys().collect();

    let mut text = format!("{}## Common options\n\n", block(&overview));
    text += &options_table(&common);
    for command in &commands {
        text += &command.render(&common);
    }
    text
}

/// Adds the command at `path` and all commands below it.
fn collect(path: &str, commands: &mut Vec<Help>) {
    let help = Help::parse(path, &run_help(&format!("{path} --help")));
    let below = help.subcommands.clone();
    commands.push(help);
    for (name, _) in below {
        collect(&format!("{path} {name}"), commands);
    }
}

fn run_help(line: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_riftmesh"))
        .args(line.split_whitespace())
        // The help shows the values of some variables, and wraps its lines at `COLUMNS`.
        .env_clear()
        .env("COLUMNS", "10000")
        .output()
        .unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl Help {
    fn parse(path: &str, text: &str) -> Self {
        let (about, rest) = text.split_once("Usage: ").expect(path);
        let (usage, rest) = rest.split_once("\n\n").expect(path);
        let mut help = Self {
            path: path.to_owned(),
            about: about.to_owned(),
            usage: usage.to_owned(),
            ..Self::default()
        };
        let mut lines = rest.lines().peekable();
        while let Some(heading) = lines.next() {
            let has_options = lines
                .peek()
                .is_some_and(|it| it.trim_start().starts_with('-'));
            let entries = match heading {
                "Commands:" => &mut help.subcommands,
                "Arguments:" | "Options:" => &mut help.options,
                _ if has_options && heading.ends_with(':') && help.closing.is_empty() => {
                    &mut help.options
                }
                _ => {
                    help.closing += &format!("{heading}\n");
                    continue;
                }
            };
            while let Some(line) = lines.next_if(|line| line.is_empty() || line.starts_with(' ')) {
                add_line(entries, line);
            }
        }
        help.options.retain(|(name, _)| name != "-h, --help");
        help
    }

    fn render(&self, common: &[&Entry]) -> String {
        let level = if self.path.contains(' ') { "###" } else { "##" };
        let mut text = format!("{level} {}\n\n{}\n\n", self.path, prose(&self.about));
        if self.subcommands.is_empty() {
            text += &format!("{}\n\n", code(&self.usage));
        }
        let (shared, own): (Vec<_>, Vec<_>) =
            self.options.iter().partition(|one| common.contains(one));
        if !own.is_empty() {
            text += &options_table(&own);
        }
        if !shared.is_empty() {
            let names: Vec<_> = shared.iter().map(|(name, _)| code(name)).collect();
            text += &format!("Common options: {}\n\n", names.join(", "));
        }
        if !self.closing.is_empty() {
            text += &block(&self.closing);
        }
        text
    }
}

/// Adds a line of a list. A description begins either beside its name or on the next line.
fn add_line(entries: &mut Vec<Entry>, line: &str) {
    let words = line.trim();
    if words.is_empty() {
        return;
    }
    if line.starts_with(CONTINUATION) {
        let (_, description) = entries.last_mut().unwrap();
        // Notes such as `[default: 3]` stay on the line of the description.
        if !description.is_empty() {
            description.push(if words.starts_with('[') { ' ' } else { '\n' });
        }
        description.push_str(words);
    } else {
        let (name, description) = words.split_once("  ").unwrap_or((words, ""));
        entries.push((name.to_owned(), description.trim().to_owned()));
    }
}

fn options_table(options: &[&Entry]) -> String {
    let rows = options.iter().map(|(name, description)| {
        let lines: Vec<_> = description.lines().map(prose).collect();
        [code(name), lines.join("<br>")]
    });
    table(["Option", "Meaning"], rows)
}

fn block(text: &str) -> String {
    format!("```text\n{}\n```\n\n", text.trim_end())
}
