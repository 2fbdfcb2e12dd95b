//! Tests that commands which keep a network on a GPU end with an error when the simulated device fails.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::server::{BINARY, send, write_network};
use crate::machine::wait;

/// Starts a command whose device fails after one batch.
fn start(arguments: &[&str]) -> Child {
    Command::new("timeout")
        .args(["--signal=KILL", "60", BINARY])
        .args(arguments)
        .arg("--device=simulated:0")
        .env("RIFTMESH_SIMULATED_FAULT", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn check_error(mut child: Child) {
    wait("the exit", &[], || child.try_wait().unwrap());
    let output = child.wait_with_output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    let last = error.lines().last().unwrap();
    assert!(last.starts_with("error: "), "{error}");
    assert!(last.contains("the device failed"), "{error}");
    assert!(!error.contains("panic"), "{error}");
}

#[test]
fn a_server_and_an_engine_end_with_their_gpu() {
    let folder = tempfile::tempdir().unwrap();
    let model = write_network(folder.path(), "hex8_2p");

    let mut engine = start(&["engine", &model]);
    let commands = b"newgame hex8_2p\ngo simulations 8\n";
    engine.stdin.take().unwrap().write_all(commands).unwrap();
    check_error(engine);

    let mut server = start(&["serve", &model, "--json", "--listen=127.0.0.1:0"]);
    let mut lines = BufReader::new(server.stdout.as_mut().unwrap()).lines();
    let line: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    let url = format!("{}/v1/move", line["url"].as_str().unwrap());
    let body = json!({ "configuration": "hex8_2p", "simulations": 8 });
    assert_eq!(send(&url, &body.to_string()).status, 500);
    check_error(server);
}
