//! Tests of the paths that people type, and of the files that commands write for them.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, chown, symlink};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::command::assert_has;

const PLAY: &str = "--games 2 --simulations 2 --shape tiny";

/// A scratch folder in which commands run, with a home folder of its own.
struct Desk(tempfile::TempDir);

impl Desk {
    fn new() -> Self {
        let desk = Self(tempfile::tempdir().unwrap());
        fs::create_dir(desk.at("home")).unwrap();
        desk
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a command line in which `%` stands for a byte that is not UTF-8.
    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riftmesh"));
        for word in line.split_whitespace() {
            let bytes = word
                .bytes()
                .map(|byte| if byte == b'%' { 0xfc } else { byte });
            command.arg(OsStr::from_bytes(&bytes.collect::<Vec<_>>()));
        }
        command
            .current_dir(self.0.path())
            .env("HOME", self.at("home"));
        command.stdin(Stdio::null()).output().unwrap()
    }

    fn done(&self, line: &str) -> Output {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        output
    }

    fn refused(&self, line: &str, reason: &str) {
        let output = self.run(line);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains(reason),
            "{line}: {stderr}"
        );
    }
}

#[test]
fn an_export_replaces_only_an_earlier_export() {
    let desk = Desk::new();
    desk.done(&format!("selfplay hex8_2p {PLAY} --out g"));
    fs::write(desk.at("notes"), "notes").unwrap();
    symlink("notes", desk.at("link")).unwrap();
    let made = Command::new("mkfifo").arg(desk.at("pipe")).status();
    assert!(made.unwrap().success());
    desk.refused("data export g --out notes", "is not an archive");
    desk.refused("data export g --out link", "is not an archive");
    desk.refused("data export g --out pipe", "a pipe");
    desk.refused("measure --out notes", "is not the result");
    assert_eq!(fs::read(desk.at("link")).unwrap(), b"notes");
    assert!(fs::metadata(desk.at("pipe")).unwrap().file_type().is_fifo());

    fs::write(desk.at("real.npz.part"), "mine").unwrap();
    desk.done("data export g --out real.npz");
    symlink("real.npz", desk.at("newest.npz")).unwrap();
    desk.done("data export g --out newest.npz");
    assert!(desk.at("newest.npz").is_symlink());
    assert_eq!(fs::read(desk.at("real.npz.part")).unwrap(), b"mine");
}

#[test]
fn an_export_says_how_many_games_it_leaves_out() {
    let desk = Desk::new();
    desk.done("selfplay square8_2p --games 1 --simulations 2 --out a");
    desk.done("selfplay hex8_2p --games 3 --simulations 2 --out b");
    let stderr = desk.done("data export a b --out games.npz").stderr;
    let stderr = String::from_utf8(stderr).unwrap();
    assert!(stderr.contains("left out 3 games of hex8_2p"), "{stderr}");
    let other = desk.done("data export a b --out games.npz --configuration hex8_2p --json");
    let other: Value = serde_json::from_slice(&other.stdout).unwrap();
    assert_eq!(other["games"], 3);
    assert_eq!(other["other_configurations"]["square8_2p"], 1);
    let trained = desk.done("train a b --out net --steps 1").stdout;
    assert_has(
        &String::from_utf8(trained).unwrap(),
        "3 refused: wrong-configuration",
    );
}

#[test]
fn a_key_is_revoked_through_a_link_and_the_file_keeps_its_owner() {
    let desk = Desk::new();
    desk.done("key create --scope play --name ana --file real.json");
    symlink("real.json", desk.at("keys.json")).unwrap();
    // Only root can give a file away. For other users the owner stays the same anyway.
    chown(desk.at("real.json"), Some(12_345), Some(54_321)).ok();
    let facts = || {
        let file = fs::metadata(desk.at("real.json")).unwrap();
        (file.uid(), file.gid(), file.mode())
    };
    let before = facts();
    desk.done("key revoke ana --file keys.json");
    let keys: Value = serde_json::from_slice(&fs::read(desk.at("real.json")).unwrap()).unwrap();
    assert_eq!(keys[0]["revoked"], true);
    assert_eq!(facts(), before);
    fs::hard_link(desk.at("real.json"), desk.at("other.json")).unwrap();
    desk.refused("key create --scope play --file keys.json", "hard links");
}

#[test]
fn a_missing_key_file_is_not_a_deduplication_key() {
    let payload = r#"{"do":"selfplay","seed":1,"games":1,"simulations":2,"shape":"tiny"}"#;
    let port = crate::cluster::free_ports(1);
    let desk = Desk::new();
    fs::write(
        desk.at("key"),
        desk.done("key create --scope submit --file keys.json")
            .stdout,
    )
    .unwrap();
    desk.refused(&format!("job submit --addr 127.0.0.1:{port} --key ./key --configuration hex8_2p --payload {payload}"), "write @./key");
    desk.refused(
        &format!("config set --addr 127.0.0.1:{port} Notify.webhook https://example.org/secret"),
        "the nearest is notify.webhook",
    );
    desk.refused(
        &format!("job submit --addr 127.0.0.1:{port} --key @~/lab.key --file jobs.json"),
        "home/lab.key: No such file",
    );
    desk.refused(
        &format!("job submit --addr 127.0.0.1:{port} --key @~/lab.key --configuration hex8_2p --payload {payload}"),
        "home/lab.key: No such file",
    );
}

#[test]
fn a_tilde_is_the_home_folder_wherever_a_shell_leaves_it() {
    let desk = Desk::new();
    desk.done(&format!("selfplay hex8_2p {PLAY} --out=~/g"));
    desk.done("data export ~/g --out=~/g.npz");
    assert!(desk.at("home/g.npz").is_file() && !desk.at("~").exists());
    desk.refused("match hex8_2p engine:~ana/engine random", "home folder");
    fs::write(
        desk.at("node.toml"),
        "seeds = 'localhost:1'\ncredential = '~/none'\ndir = '~/data'",
    )
    .unwrap();
    // An earlier release would have put the node's data here.
    fs::create_dir_all(desk.at("~/data")).unwrap();
    desk.refused("node run --config node.toml", "line 3");
}

#[test]
fn names_need_not_be_utf8() {
    let desk = Desk::new();
    desk.done(&format!("selfplay hex8_2p {PLAY} --out gr%n --json"));
    desk.done("data inspect gr%n --json");
    desk.done("train gr%n --out n%t --steps 1 --json");
    desk.done("model inspect n%t --json");
    desk.done("match hex8_2p n%t@2 random --games 2 --json");
    desk.refused("up --dir gr%n --for 1s", "not UTF-8");
}

#[test]
fn a_file_that_was_saved_again_is_read_or_its_fault_is_named() {
    let desk = Desk::new();
    desk.done(&format!("selfplay hex8_2p {PLAY} --out g"));
    desk.done("train g --out net --steps 1");
    desk.done("key create --scope play --file keys.json");
    for (file, line) in [
        ("keys.json", "key list --file keys.json"),
        (
            "net/manifest",
            "model inspect net/manifest --weights net/weights",
        ),
    ] {
        let clean = fs::read_to_string(desk.at(file)).unwrap();
        let marked = format!("\u{feff}{clean}");
        let wide: Vec<_> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(desk.at(file), wide).unwrap();
        desk.done(line);
        assert!(String::from_utf8_lossy(&desk.done("report net").stdout).contains("1 network"));
        fs::write(desk.at(file), format!("\n// mine\n{clean}")).unwrap();
        desk.refused(line, "line 2, column 1: JSON has no comments");
    }
}

#[test]
fn a_time_that_summer_time_skips_is_explained() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_riftmesh"));
    command.args(["job", "list", "--since", "2026-03-29 02:30"]);
    let output = command.env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3").output();
    let stderr = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(stderr.contains("summer time"), "{stderr}");
}

#[test]
fn a_process_is_named_riftmesh_whatever_it_was_started_by() {
    let desk = Desk::new();
    symlink(env!("CARGO_BIN_EXE_riftmesh"), desk.at("exe")).unwrap();
    let mut engine = Command::new(desk.at("exe"));
    engine
        .arg("engine")
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut engine = engine.spawn().unwrap();
    crate::machine::wait("the name", &[], || {
        let name = fs::read_to_string(format!("/proc/{}/comm", engine.id())).unwrap();
        (name == "riftmesh\n").then_some(())
    });
    engine.wait().unwrap();
}
