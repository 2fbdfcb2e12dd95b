//! Requests into and out of a voter: with the system's authorities, and to the webhook.

use std::fs;
use std::sync::mpsc::{Receiver, sync_channel};

use crate::command::{Folder, Shell, assert_has};
use crate::machine::Machine;
use crate::mock;

/// Starts a cluster of one voter with an `--api` listener at its spare address and only `variables` set.
pub fn lone_voter(folder: &Folder, variables: &[(&str, &str)]) -> Machine {
    let mut voter = Machine::new(folder, "v");
    voter.found_with_variables(variables, &format!("--api {}", voter.spare_address()));
    voter.until_success("key create --scope read");
    voter
}

/// Like [`Shell::exits`], with nothing but `variables` and the address of `node` in the environment.
pub fn run_with(node: &Machine, variables: &[(&str, &str)], line: &str, code: i32) -> String {
    let output = node
        .command(line)
        .env_clear()
        .env("RIFTMESH_ADDR", node.address())
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

pub fn run(node: &Machine, line: &str, code: i32) -> String {
    run_with(node, &[], line, code)
}

/// Starts a proxy that forwards nothing. It accepts plain requests, refuses tunnels, and reports each request.
fn mock_proxy() -> (String, Receiver<String>) {
    let (sender, requests) = sync_channel(16);
    let address = mock::serve(move |request| {
        sender.send(request.head.clone() + &request.body).unwrap();
        let is_tunnel = request.head.starts_with("CONNECT");
        request.answer(if is_tunnel { 403 } else { 200 }, "")
    });
    (format!("http://pro:x%21y@{address}"), requests)
}

#[test]
fn the_webhook_and_the_command_line_follow_the_machines_settings() {
    let (folder, (proxy, requests)) = (Folder::new(), mock_proxy());
    let authority = folder.path().join("ca.pem");
    let variables = [
        ("ALL_PROXY", proxy.as_str()),
        ("SSL_CERT_FILE", authority.to_str().unwrap()),
    ];
    let voter = lone_voter(&folder, &variables);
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
