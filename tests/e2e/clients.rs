//! Requests into and out of a voter: with the system's authorities, and to the webhook.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};

use crate::cluster::free_ports;
use crate::join::make_credential;
use crate::machine::{Machine, wait};

/// Starts a cluster of one voter with an `--api` listener on the next port. One more port is free for a worker.
pub fn lone_voter(folder: &Path, variables: &[(&str, &str)]) -> Machine {
    make_credential(&folder.join("credential"));
    let mut voter = Machine::new(folder, "v", free_ports(3));
    let options = format!(
        "--credential ../credential --bootstrap-expect 1 --api 127.0.0.1:{}",
        voter.port + 1
    );
    voter.start_with_variables(
        variables,
        &voter.address(),
        &Vec::from_iter(options.split(' ')),
    );
    wait("a first key", &[&voter], || {
        voter
            .riftmesh(&["key", "create", "--scope", "read"])
            .status
            .success()
            .then_some(())
    });
    voter
}

/// Runs a command line at `node`, in the folder of all machines. Checks its exit code and returns all its output.
pub fn run_with(node: &Machine, variables: &[(&str, &str)], line: &str, code: i32) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_riftmesh"))
        .current_dir(node.dir.parent().unwrap())
        .env_clear()
        .env("RIFTMESH_ADDR", node.address())
        .envs(variables.iter().copied())
        .args(line.split(' '))
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

pub fn run(node: &Machine, line: &str, code: i32) -> String {
    run_with(node, &[], line, code)
}

#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

/// Starts a proxy that forwards nothing. It accepts plain requests, refuses tunnels, and reports each request.
fn mock_proxy() -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://pro:x%21y@{}", listener.local_addr().unwrap());
    let (sender, requests) = sync_channel(16);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = stream.by_ref().lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head
                .iter()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut request = head.join("\n");
            stream
                .by_ref()
                .take(length.unwrap_or(0))
                .read_to_string(&mut request)
                .unwrap();
            let status = if request.starts_with("CONNECT") {
                403
            } else {
                200
            };
            sender.send(request).unwrap();
            write!(
                stream.get_mut(),
                "HTTP/1.1 {status} -\r\ncontent-length: 0\r\n\r\n"
            )
            .unwrap();
        }
    });
    (address, requests)
}

#[test]
fn the_webhook_and_the_command_line_follow_the_machines_settings() {
    let (folder, (proxy, requests)) = (tempfile::tempdir().unwrap(), mock_proxy());
    let authority = folder.path().join("ca.pem");
    let variables = [
        ("ALL_PROXY", proxy.as_str()),
        ("SSL_CERT_FILE", authority.to_str().unwrap()),
    ];
    let voter = lone_voter(folder.path(), &variables);
    run(&voter, "config set notify.after 1h", 0);
    assert_has(&run(&voter, "config test-webhook", 1), "no webhook is set");
    let test = |address: &str, code| {
        fs::write(folder.path().join("hook"), address).unwrap();
        run(&voter, "config set notify.webhook @hook", 0);
        let printed = run(&voter, "config test-webhook", code);
        assert!(
            !printed.contains("s3cret") && !printed.contains("hook.test"),
            "{printed}"
        );
        printed
    };

    test("http://ana:p%40ss@hook.test:8690/s3cret?a=1", 0);
    let request = requests.recv().unwrap();
    for part in [
        "POST http://hook.test:8690/s3cret?a=1 HTTP/1.1",
        "\nhost: hook.test:8690",
        "\nauthorization: Basic YW5hOnBAc3M=",
        "\nproxy-authorization: Basic cHJvOngheQ==",
        "a test message from v",
    ] {
        assert_has(&request, part);
    }
    assert_has(
        &test("https://hook.test/s3cret", 1),
        "the proxy in ALL_PROXY failed: it refused to connect (403)",
    );
    assert_has(&requests.recv().unwrap(), "CONNECT hook.test:443");

    // The voter's own HTTPS listener serves as a receiver with a private authority.
    let api = format!("https://127.0.0.1:{}", voter.port + 1);
    let leader = format!("leader --addr {api}");
    assert_has(&test(&format!("{api}/s3cret"), 1), "ca.pem");
    assert_has(&run_with(&voter, &variables, &leader, 3), "--ca");
    fs::write(&authority, run(&voter, "cert authority", 0)).unwrap();
    assert_has(&test(&format!("{api}/s3cret"), 1), "answered 404");
    assert_has(&run_with(&voter, &variables, &leader, 1), "needs a key");
    assert!(requests.try_recv().is_err());
}
