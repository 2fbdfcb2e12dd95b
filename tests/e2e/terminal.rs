//! Tests of the command line in its environment: proxy variables, address formats, closed pipes and full disks.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Output, Stdio};

use crate::SHORT_TIMEOUT;
use crate::command::{assert_fails, command};
use crate::mock;
use crate::output::node;
use crate::running::exit_within;

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

/// The exit code of `status` in the recorded cluster.
fn healthy() -> Option<i32> {
    code(
        &command(&format!("status --addr {}", node()))
            .output()
            .unwrap(),
    )
}

/// Proxy variables are ignored, because a corporate proxy cannot reach this machine's local addresses.
#[test]
fn proxy_variables_are_ignored() {
    // A proxy that accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("http://{}", silent.local_addr().unwrap());
    let mut status = command(&format!("status --addr {}", node()));
    for name in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"] {
        status.env(name, &proxy).env(name.to_lowercase(), &proxy);
    }
    let output = status.output().unwrap();
    assert_eq!(code(&output), healthy(), "{output:?}");
}

/// An invalid address is reported as a usage error, not as an unavailable cluster.
#[test]
fn an_address_works_or_is_refused_at_once() {
    let (address, healthy) = (node(), healthy());
    for typed in [
        format!("http://{address}/"),
        format!(" {address}\r\n"),
        format!("{address}, {address},"),
    ] {
        let output = command("status --addr").arg(&typed).output().unwrap();
        assert_eq!(code(&output), healthy, "{typed:?}: {output:?}");
        let by_environment = command("status").env("RIFTMESH_ADDR", &typed).output();
        assert_eq!(code(&by_environment.unwrap()), healthy, "{typed:?}");
    }
    let output = command("status --addr ::1:7900").output().unwrap();
    assert_fails(
        &output,
        64,
        "--addr: \"::1:7900\" is not the address of a node",
    );
    assert_fails(&output, 64, "write [::1]:7900");
    let output = command("status").env("RIFTMESH_ADDR", "a:b").output();
    assert_fails(&output.unwrap(), 64, "RIFTMESH_ADDR: \"a:b\"");
}

/// Otherwise `token create > /dev/full` would succeed and lose the token.
#[test]
fn failed_write_to_stdout_is_an_error() {
    let address = node();
    for line in [
        &format!("leader --addr {address}"),
        &format!("job list --limit 5 --json --addr {address}"),
        "--help",
        "help job submit",
        "rules show hex8_2p",
        "completions bash",
    ] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = command(line).stdout(full).output().unwrap();
        assert_fails(&output, 1, "cannot write to stdout: No space left");
    }
}

/// Starts a fake node whose event streams send one line and then stall. Queries return an empty list.
fn quiet_node() -> String {
    const EMPTY_LIST: &str = r#"{"node":"1397eb7b15c749b0","name":"v1","mode":"linearizable","applied_index":1,"term":1,"leader_contact_ms":1,"answer":[]}"#;
    mock::serve(|mut request| {
        if !request.path().contains("events") {
            return request.answer(200, EMPTY_LIST);
        }
        let head = "HTTP/1.1 200 OK\r\nconnection: close\r\n";
        write!(request.stream, "{head}\r\n\"gap\"\n")?;
        // Block until the client disconnects.
        request.stream.read_to_end(&mut Vec::new()).map(drop)
    })
}

/// A pipeline such as `events tail | head -1` must end even if no further event arrives.
#[test]
fn streaming_command_exits_when_its_pipe_closes() {
    let address = quiet_node();
    for (line, tells) in [
        ("events tail", true),
        ("mesh events --follow", true),
        ("members --watch", false),
        ("job watch", false),
    ] {
        let line = format!("{line} --addr {address}");
        let mut child = command(&line)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        if tells {
            let mut first = String::new();
            stdout.read_line(&mut first).unwrap();
            assert!(first.starts_with("gap"), "{line}: {first}");
        }
        drop(stdout);
        let mut stderr = child.stderr.take().unwrap();
        let status = exit_within(&mut child, SHORT_TIMEOUT).expect(&line);
        assert_eq!(status.code(), Some(0), "{line}");
        let mut printed = String::new();
        stderr.read_to_string(&mut printed).unwrap();
        assert_eq!(printed, "", "{line}");
    }
    let full = File::options().write(true).open("/dev/full").unwrap();
    let line = format!("events tail --addr {address}");
    let mut tail = command(&line).stdout(full).spawn().unwrap();
    let status = exit_within(&mut tail, SHORT_TIMEOUT).expect(&line);
    assert_eq!(status.code(), Some(1));
}

/// `riftmesh help` is what people type first.
#[test]
fn help_is_a_command() {
    let help = |line: &str| {
        let output = command(line).output().unwrap();
        (code(&output), String::from_utf8(output.stdout).unwrap())
    };
    for (words, same) in [
        ("help", "--help"),
        ("help status", "status --help"),
        ("help job submit", "job submit --help"),
    ] {
        let shown = help(words);
        assert_eq!(shown.0, Some(0), "{words}");
        assert!(shown.1.contains("Usage: riftmesh"), "{words}: {}", shown.1);
        assert_eq!(shown, help(same), "{words}");
    }
    assert_eq!(help("help job sumbit").0, Some(64));
    let (first, all) = (help("help"), help("help --all"));
    assert_eq!(all.0, Some(0));
    assert!(first.1.contains("\n  job submit ") && !first.1.contains("\n  rollout "));
    assert!(all.1.contains("\n  rollout "), "{}", all.1);
}
