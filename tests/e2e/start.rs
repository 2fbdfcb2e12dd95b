//! Tests of node startup: addresses, termination while joining, and the systemd unit.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use riftmesh_base::{BlobHash, ClusterId, JoinTokenId, Millis, Role};
use riftmesh_transport::{JoinToken, TokenSecret};

use crate::cluster::free_ports;
use crate::join::make_credential;
use crate::machine::{Machine, wait};

/// Starts a voter and a worker on `port` and the next port, and waits for the worker's session.
pub fn voter_and_worker(folder: &Path, port: u16, seeds: &str) -> (Machine, Machine) {
    let credential = folder.join("cluster.credential");
    make_credential(&credential);
    let credential = ["--credential", credential.to_str().unwrap()];
    let mut voter = Machine::new(folder, "v", port);
    voter.start(
        seeds,
        &[&credential[..], &["--bootstrap-expect", "1"]].concat(),
    );
    let mut worker = Machine::new(folder, "w", port + 1);
    worker.start(
        seeds,
        &[&credential[..], &["--role", "worker", "--slots", "1"]].concat(),
    );
    wait("the worker is up", &[&voter, &worker], || {
        let members = voter.ask("/v1/members")?;
        let mut members = members.as_array()?.iter();
        let found = members.find(|member| member["name"] == "w")?;
        (found["state"] == "up" && !found["session"].is_null()).then_some(())
    });
    (voter, worker)
}

/// The seed list has a host name, a trailing comma and a trailing space.
#[test]
fn nodes_find_each_other_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    voter_and_worker(folder.path(), port, &format!("LOCALHOST:{port}, "));
}

/// Joining can take a minute, but `docker stop` waits only ten seconds after SIGTERM.
#[test]
fn joining_node_exits_promptly_on_sigterm() {
    let folder = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    // A seed that never responds.
    let silent = UdpSocket::bind(("127.0.0.1", port)).unwrap();
    let token = JoinToken {
        cluster: ClusterId([1; 16]),
        id: JoinTokenId(1),
        secret: TokenSecret::generate(),
        role: Role::Worker,
        expires: Millis(u64::MAX >> 1),
        uses: 1,
        authority: BlobHash([1; 32]),
        seeds: Vec::new(),
    };
    let mut machine = Machine::new(folder.path(), "w", port + 1);
    let seeds = silent.local_addr().unwrap().to_string();
    machine.start(&seeds, &["--join", &token.to_text()]);
    wait("the join request", &[&machine], || {
        machine
            .log()
            .contains("asking to join the cluster")
            .then_some(())
    });
    let begin = Instant::now();
    machine.terminate();
    let status = machine.wait_for_exit();
    let took = begin.elapsed();
    assert!(status.success(), "{status}: {}", machine.log());
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[test]
fn moved_voter_is_shown_at_its_new_address() {
    let folder = tempfile::tempdir().unwrap();
    let credential = folder.path().join("cluster.credential");
    make_credential(&credential);
    let options = [
        "--bootstrap-expect",
        "1",
        "--credential",
        credential.to_str().unwrap(),
    ];
    let first = free_ports(2);
    let mut voter = Machine::new(folder.path(), "v", first);
    for port in [first, first + 1] {
        voter.port = port;
        let address = voter.address();
        voter.start(&address, &options);
        for command in [&["quorum"][..], &["raft", "status"]] {
            wait("the current address", &[&voter], || {
                let confirmed = voter.ask("/v1/leader")?["confirmed"].as_bool()?;
                let text = String::from_utf8(voter.riftmesh(command).stdout).ok()?;
                (confirmed && text.contains(&address)).then_some(())
            });
        }
        voter.kill();
    }
}

/// By default, systemd stops the whole node when the kernel kills one job for lack of memory.
#[test]
fn systemd_unit_survives_an_oom_killed_job() {
    let unit = include_str!("../../deploy/systemd/riftmesh.service");
    let service = unit
        .split("\n[")
        .find(|section| section.starts_with("Service]"))
        .unwrap();
    let policy = service.lines().rfind(|line| line.starts_with("OOMPolicy="));
    assert_eq!(policy, Some("OOMPolicy=continue"));
}

/// The seed is an address of the voter that it does not advertise. An echo socket plays a NAT that loops packets back.
#[test]
fn voter_that_reaches_itself_at_another_address_is_not_a_copy() {
    let folder = tempfile::tempdir().unwrap();
    let credential = folder.path().join("cluster.credential");
    make_credential(&credential);
    let port = free_ports(2);
    let echo = UdpSocket::bind(("127.0.0.1", port + 1)).unwrap();
    echo.set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let seed = echo.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut packet = vec![0; 1 << 16];
        while let Ok((length, from)) = echo.recv_from(&mut packet) {
            echo.send_to(&packet[..length], from).unwrap();
        }
    });
    let mut voter = Machine::new(folder.path(), "v", port);
    voter.start(
        &seed,
        &[
            "--bootstrap-expect",
            "1",
            "--credential",
            credential.to_str().unwrap(),
        ],
    );
    wait("a leader", &[&voter], || {
        voter.ask("/v1/leader")?["confirmed"]
            .as_bool()?
            .then_some(())
    });
    assert!(!voter.log().contains("was copied"), "{}", voter.log());
}
