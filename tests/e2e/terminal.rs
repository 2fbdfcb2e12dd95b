//! Tests of the command line in its environment: proxy variables, address formats, closed pipes and full disks.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use crate::command::{command, stderr};
use crate::output::node;

const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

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
    assert_eq!(code(&output), Some(64), "{output:?}");
    assert!(
        stderr(&output).contains("--addr: \"::1:7900\" is not the address of a node")
            && stderr(&output).contains("write [::1]:7900")
    );
    let output = command("status").env("RIFTMESH_ADDR", "a:b").output();
    let output = output.unwrap();
    assert_eq!(code(&output), Some(64), "{output:?}");
    assert!(
        stderr(&output).contains("RIFTMESH_ADDR: \"a:b\""),
        "{output:?}"
    );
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
        assert_eq!(code(&output), Some(1), "{line}: {output:?}");
        let stderr = stderr(&output);
        assert!(
            stderr.contains("cannot write to stdout: No space left"),
            "{line}: {stderr}"
        );
    }
}

/// Starts a fake node whose event streams send one line and then stall. Queries return an empty list.
fn quiet_node() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answer = |mut stream: TcpStream| {
        let mut request = BufReader::new(stream.try_clone()?);
        let mut path = String::new();
        request.read_line(&mut path)?;
        let mut line = String::new();
        while request.read_line(&mut line)? > 2 {
            line.clear();
        }
        let head = "HTTP/1.1 200 OK\r\nconnection: close\r\n";
        if path.contains("events") {
            write!(stream, "{head}\r\n\"gap\"\n")?;
            // Block until the client disconnects.
            request.read_to_end(&mut Vec::new())?;
            return Ok(());
        }
        let body = r#"{"node":"1397eb7b15c749b0","name":"v1","mode":"linearizable","applied_index":1,"term":1,"leader_contact_ms":1,"answer":[]}"#;
        let length = body.len();
        write!(stream, "{head}content-length: {length}\r\n\r\n{body}")
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(stream).ok());
        }
    });
    address
}

fn ends(mut child: Child, line: &str) -> Option<i32> {
    let begin = Instant::now();
    while begin.elapsed() < SHORT_TIMEOUT {
        if let Some(status) = child.try_wait().unwrap() {
            return status.code();
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
    child.kill().unwrap();
    panic!("{line} did not exit");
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
        assert_eq!(ends(child, &line), Some(0), "{line}");
        let mut printed = String::new();
        stderr.read_to_string(&mut printed).unwrap();
        assert_eq!(printed, "", "{line}");
    }
    let full = File::options().write(true).open("/dev/full").unwrap();
    let line = format!("events tail --addr {address}");
    let tail = command(&line).stdout(full).spawn().unwrap();
    assert_eq!(ends(tail, &line), Some(1));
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
