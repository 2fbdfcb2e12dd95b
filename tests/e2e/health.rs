//! Problems, silences and the webhook, on three real voters.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::command::{Shell, assert_has};
use crate::machine::{Machine, ONE_OF_THREE, wait};
use crate::mock;

const SECRET: &str = "s3cret-of-the-hook";

/// Starts a webhook that refuses its first message. Returns its address, and lines such as `firing no-quorum`.
fn mock_webhook() -> (String, Arc<Mutex<Vec<String>>>) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let (lines, is_first) = (Arc::clone(&received), AtomicBool::new(true));
    let address = mock::serve(move |request| {
        if is_first.swap(false, Ordering::Relaxed) || !request.path().contains(SECRET) {
            return request.answer(500, "");
        }
        let body: Value = request.body.parse()?;
        for list in ["firing", "resolved"] {
            for problem in body[list].as_array().unwrap() {
                let code = problem["code"].as_str().unwrap();
                lines.lock().unwrap().push(format!("{list} {code}"));
            }
        }
        request.answer(200, "")
    });
    (format!("http://{address}/{SECRET}"), received)
}

fn run(machine: &Machine, line: &str, code: i32) -> String {
    let text = machine.exits(line, code);
    assert!(!text.contains(SECRET), "{text}");
    text
}

fn silences_make_it_healthy(voter: &Machine) {
    let status = run(voter, "status --wait healthy --timeout 1s", 1);
    assert_has(&status, "warning no-workers cluster, since ");
    run(voter, "silence add no-worker --for 1h --reason weekend", 64);
    run(voter, "silence add no-workers --for 1h --reason weekend", 0);
    assert!(run(voter, "status --wait healthy --timeout 1m", 0).contains("more: weekend"));
    assert!(run(voter, "silence list", 0).contains("weekend"));
    run(voter, "silence remove no-workers", 0);
    run(voter, "status", 1);
}

#[test]
fn the_webhook_is_notified_once_across_a_new_leader_and_a_lost_quorum() {
    let (mut voters, seeds) = Machine::three_voters("");
    let folder = voters[0].folder.clone();
    let file = folder.join("webhook");
    wait("the founding", &voters.each_ref(), || {
        voters[0].ask("/v1/status")?["cluster"].as_str().map(drop)
    });
    run(&voters[0], "config set health.disk-reserve-mib 0", 0);
    run(
        &voters[0],
        "silence add disk-slow --for 1h --reason shared",
        0,
    );
    silences_make_it_healthy(&voters[0]);

    let (address, received) = mock_webhook();
    let count = |line: &str| {
        received
            .lock()
            .unwrap()
            .iter()
            .filter(|known| *known == line)
            .count()
    };
    let expect = |line: &str, voters: &[Machine; 3]| {
        wait(line, &voters.each_ref(), || (count(line) > 0).then_some(()))
    };
    fs::write(&file, format!("\u{feff}{address}\r\n\r\n")).unwrap();
    run(
        &voters[0],
        &format!("config set notify.webhook {address}"),
        1,
    );
    run(&voters[0], "config set notify.webhook @webhook", 0);
    run(&voters[0], "config set notify.after 2s", 0);
    wait("the record", &voters.each_ref(), || {
        run(&voters[0], "config history health.told.no-workers", 0).find("health.told.no-workers")
    });

    let leader = voters[0].ask("/v1/leader").unwrap();
    voters.sort_by_key(|voter| leader["name"] != voter.name);
    voters[0].kill();
    expect("firing voter-down", &voters);
    voters[1].kill();
    expect("firing no-quorum", &voters);
    run(&voters[2], "status", 2);
    voters[1].start(&seeds, ONE_OF_THREE);
    run(&voters[1], "status --wait quorum", 0);
    expect("resolved no-quorum", &voters);
    assert_eq!(
        [
            "firing no-workers",
            "firing no-quorum",
            "resolved no-workers"
        ]
        .map(count),
        [1, 1, 0]
    );

    run(&voters[2], "config history --json", 0);
    voters.iter_mut().for_each(Machine::kill);
    let found = Command::new("grep")
        .args(["-rl", SECRET])
        .arg(folder.path())
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&found.stdout).trim(),
        file.to_str().unwrap()
    );
}
