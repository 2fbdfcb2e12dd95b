//! Tests of node startup: addresses, termination while joining, and the systemd unit.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use riftmesh_base::{BlobHash, ClusterId, JoinTokenId, Millis, Role};
use riftmesh_transport::{JoinToken, TokenSecret};

use crate::command::{Folder, Shell, stdout};
use crate::machine::{FOUNDER, Machine, WORKER, wait};

/// Starts a voter and a worker with the seeds for the voter's port, and waits for the worker's session.
pub fn voter_and_worker(seeds: fn(u16) -> String) -> (Machine, Machine) {
    let folder = Folder::new();
    let [mut voter, mut worker] = ["v", "w"].map(|name| Machine::new(&folder, name));
    let seeds = seeds(voter.port);
    voter.start(&seeds, FOUNDER);
    worker.start(&seeds, &format!("{WORKER} --slots 1"));
    wait("the worker is up", &[&voter, &worker], || {
        let found = voter.member("w")?;
        (found["state"] == "up" && !found["session"].is_null()).then_some(())
    });
    (voter, worker)
}

/// The seed list has a host name, a trailing comma and a trailing space.
#[test]
fn nodes_find_each_other_by_name() {
    voter_and_worker(|port| format!("LOCALHOST:{port}, "));
}

/// Joining can take a minute, but `docker stop` waits only ten seconds after SIGTERM.
#[test]
fn joining_node_exits_promptly_on_sigterm() {
    let mut machine = Machine::new(&Folder::new(), "w");
    // A seed that never responds.
    let silent = UdpSocket::bind(machine.spare_address()).unwrap();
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

    let seeds = silent.local_addr().unwrap().to_string();
    machine.start(&seeds, &format!("--join {}", *token.to_text()));
    wait("the join request", &[&machine], || {
        machine.log().find("asking to join the cluster")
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
    let mut voter = Machine::new(&Folder::new(), "v");
    for port in [voter.port, voter.port + 1] {
        voter.port = port;
        let address = voter.address();
        voter.start(&address, FOUNDER);
        for command in ["quorum", "raft status"] {
            wait("the current address", &[&voter], || {
                let confirmed = voter.ask("/v1/leader")?["confirmed"].as_bool()?;
                let text = stdout(&voter.output(command));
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
    let mut voter = Machine::new(&Folder::new(), "v");
    let echo = UdpSocket::bind(voter.spare_address()).unwrap();
    echo.set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let seed = echo.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut packet = vec![0; 1 << 16];
        while let Ok((length, from)) = echo.recv_from(&mut packet) {
            echo.send_to(&packet[..length], from).unwrap();
        }
    });
    voter.start(&seed, FOUNDER);
    voter.wait_for_leader();
    assert!(!voter.log().contains("was copied"), "{}", voter.log());
}
