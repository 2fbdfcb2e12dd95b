//! Walks all commands, and fails on an argument that bypasses the parser of its kind.
//!
//! An argument's kind is recognised by its type, its name or its help. It must then read values that only the shared
//! parser reads, and refuse values that only the shared parser refuses.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::CommandFactory;
use riftmesh_base::Millis;

use super::*;
use crate::cli::Cli;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Path,
    Duration,
    Time,
    Size,
    Address,
    AtFile,
}

fn kind_of(arg: &Arg) -> Option<Kind> {
    let parser = arg.get_value_parser();
    let is = |types: &[TypeId]| types.iter().any(|one| parser.type_id() == *one);
    let name = arg.get_long().unwrap_or(arg.get_id().as_str());
    let placeholders = arg.get_value_names().unwrap_or_default();
    let words = placeholders.iter().map(|name| name.to_lowercase());
    let words: Vec<_> = words.chain([name.to_owned()]).collect();
    let named = |names: &str| {
        let mut parts = words.iter().flat_map(|word| word.split(['-', '_', ':']));
        parts.any(|part| names.split(' ').any(|name| name == part))
    };
    let help = arg.get_help().map_or_default(ToString::to_string);
    let kinds = [
        (Kind::AtFile, help.contains("@FILE")),
        (
            Kind::Path,
            is(&[TypeId::of::<PathBuf>()])
                || named("file files dir folder path out segments player players")
                || help.contains("folder"),
        ),
        (Kind::Time, named("since until")),
        (
            Kind::Duration,
            is(&[TypeId::of::<Duration>(), TypeId::of::<Millis>()])
                || named("time timeout seconds ms interval delay expires within"),
        ),
        (Kind::Size, named("mib bytes size memory")),
        (
            Kind::Address,
            is(&[TypeId::of::<SocketAddr>(), TypeId::of::<HostAddress>()])
                || named("addr address listen seeds peers"),
        ),
    ];
    let kind = kinds.into_iter().find(|(_, fits)| *fits);
    let is_free_text = arg.get_action().takes_values() && arg.get_possible_values().is_empty();
    kind.map(|(kind, _)| kind).filter(|_| is_free_text)
}

/// Runs the argument's parser alone. Returns its error, if any.
fn error_of(arg: &Arg, value: &[u8]) -> Option<String> {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let line = [OsStr::new("alone"), OsStr::from_bytes(value)];
    let parsed = Command::new("alone").arg(alone).try_get_matches_from(line);
    parsed.err().map(|error| error.to_string())
}

fn uses_its_parser(arg: &Arg, kind: Kind) -> bool {
    let reads = |value: &[u8]| error_of(arg, value).is_none();
    let says = |value: &[u8], words| error_of(arg, value).is_some_and(|it| it.contains(words));
    // Some parsers open the file, and then say that it is missing.
    let opens = |value: &[u8]| reads(value) || says(value, "No such file");
    match kind {
        Kind::Path => says(b"~ana/games", "home folder") && opens(b"no/gr\xfcn"),
        Kind::AtFile => says(b"@~ana/key", "home folder") && opens(b"@no/gr\xfcn"),
        Kind::Duration => reads(b"0d 0m20.5s") && says(b"20M", "a duration such as"),
        Kind::Time => reads(b"yesterday") && says(b"soon", "RFC 3339"),
        Kind::Size => reads(b"1.5 GiB") && says(b"1,5 GiB", "a size such as"),
        Kind::Address => reads(b"localhost") && says(b"10.0.0.256:1", "not an IP address"),
    }
}

fn arguments(command: &Command, path: &str) -> Vec<(String, Arg)> {
    let path = format!("{path} {}", command.get_name());
    let named = |arg: &Arg| (format!("{path} {}", arg.get_id()), arg.clone());
    let below = command.get_subcommands();
    let below = below.flat_map(|command| arguments(command, &path));
    command.get_arguments().map(named).chain(below).collect()
}

#[test]
fn every_argument_uses_the_parser_of_its_kind() {
    let mut root = Cli::command();
    root.build();
    let (mut seen, mut bypassing) = (Vec::new(), Vec::new());
    for (name, arg) in arguments(&root, "") {
        // A setting's value is any text. It names a file only for one key, so it is parsed once the key is known.
        if let Some(kind) = kind_of(&arg).filter(|_| !name.ends_with("config set value")) {
            seen.push(kind);
            if !uses_its_parser(&arg, kind) {
                bypassing.push(format!("{kind:?}:{name}"));
            }
        }
    }
    assert!(bypassing.is_empty(), "{bypassing:#?}");
    seen.sort_by_key(|kind| *kind as u8);
    seen.dedup();
    assert_eq!(seen.len(), 6, "{seen:?}");
}

#[test]
fn a_listener_without_a_port_gets_that_of_its_default() {
    let line = ["riftmesh", "serve", "heuristic", "--listen", "localhost"];
    let matches = Cli::command().get_matches_from(line);
    let listen = matches.subcommand().unwrap().1.get_one("listen");
    assert_eq!(listen, Some(&SocketAddr::from(([127, 0, 0, 1], 8001))));
}
