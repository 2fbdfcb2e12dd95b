//! The released commands, flags and exit codes.

use std::collections::BTreeSet;
use std::net::TcpListener;

use super::fixtures::{SEGMENTS_VOTER, renew_credential, start, unpack};
use crate::cluster::free_ports;
use crate::command::{Folder, Shell};
use crate::machine::Machine;

/// The released help of these commands mentioned these flags only in examples of other commands.
const ONLY_MENTIONED: &[(&str, &str)] = &[
    ("backup restore", "--seeds"),
    ("raft add-learner", "--seeds"),
    ("raft add-voter", "--seeds"),
    ("snapshot restore", "--seeds"),
];

fn is_only_mentioned(command: &str, flag: &str) -> bool {
    ONLY_MENTIONED
        .iter()
        .any(|(name, flags)| *name == command && flags.split(' ').any(|known| known == flag))
}

/// Asks the parser instead of the help text, so a hidden alias counts and an example does not. The last `--help`
/// keeps the command from running, even if the flag takes the first one as its value.
fn accepts(folder: &Folder, command: &str, flag: &str) -> bool {
    let output = folder.output(&format!("{command} {flag} --help --help"));
    let error = String::from_utf8_lossy(&output.stderr);
    // The error gives the main name of an alias.
    let shown = if flag == "--cuda" { "--gpu" } else { flag };
    output.status.success() || error.contains(&format!("for '{shown} <"))
}

#[test]
fn every_released_command_accepts_its_flags() {
    let folder = Folder::new();
    assert!(!accepts(&folder, "status", "--no-such-flag"));
    assert!(!accepts(&folder, "job no-such-command", "--help"));
    let mut released_flags = BTreeSet::new();
    for line in include_str!("data/47a9616/commands.txt").lines() {
        let (command, flags) = line
            .strip_prefix("riftmesh")
            .unwrap()
            .split_once(':')
            .unwrap();
        released_flags.extend(flags.split_whitespace().map(|flag| (command.trim(), flag)));
    }
    let missing: Vec<_> = released_flags
        .into_iter()
        .filter(|(command, flag)| !is_only_mentioned(command, flag))
        // Networks of version 1 are no longer trained.
        .filter(|pair| *pair != ("train", "--network-version"))
        .filter(|(command, flag)| !accepts(&folder, command, flag))
        .collect();
    assert!(missing.is_empty(), "no longer accepted: {missing:#?}");
}

#[test]
fn failures_without_a_cluster_keep_their_exit_codes() {
    let folder = Folder::new();
    let closed = format!("127.0.0.1:{}", free_ports(1));
    // This socket takes requests and never answers, so the outcome of an order is unknown.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap();
    for (code, arguments) in [
        (1, "snapshot inspect missing.snapshot"),
        (3, &format!("status --addr {closed}")),
        (3, &format!("config set key value --addr {closed}")),
        (4, &format!("config set key value --addr {silent}")),
        (64, "no-such-command"),
        (64, "status --no-such-flag"),
        (64, "job show"),
    ] {
        let output = folder.output(arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments}: {output:?}");
    }
}

#[test]
fn status_exits_with_the_health_of_the_cluster() {
    let folder = unpack(&[SEGMENTS_VOTER]);
    renew_credential(&folder, "seg.credential");
    let mut voters = ["a", "b", "c"].map(|dir| Machine::with_data(&folder, dir));
    let seeds = voters.each_ref().map(Machine::address).join(",");
    let [first, second, third] = &mut voters;
    start(first, &seeds, "--bootstrap-expect 3");
    start(second, &seeds, "--bootstrap-expect 3");
    start(third, &seeds, "--bootstrap-expect 3 --slots 1");
    first.until_exit(0, "status");
    first.until_exit(1, "job show j999999");
    third.kill();
    first.until_exit(1, "status");
    second.kill();
    first.until_exit(2, "status");
}
