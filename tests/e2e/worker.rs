//! Tests with one faulty and one healthy worker. Jobs must complete without failed attempts.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::command::{BINARY, Shell};
use crate::machine::{Machine, WORKER, wait};

const MATCH: &str = r#"{"do":"evaluate","seed":7,"shape":"tiny","candidate":"heuristic","opponent":"random","games":4}"#;
/// A self-play job that takes some seconds.
const GAMES: &str = r#"{"do":"selfplay","beginner":"heuristic","seed":7,"games":800,"simulations":4,"shape":"tiny"}"#;

/// One voter and two workers.
struct Group {
    voter: Machine,
    faulty: Machine,
    healthy: Machine,
}

impl Group {
    fn start() -> Self {
        let voter = Machine::founder("");
        let [faulty, healthy] = ["ill", "well"].map(|name| Machine::new(&voter.folder, name));
        Self {
            voter,
            faulty,
            healthy,
        }
    }

    fn wait<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        wait(what, &[&self.voter, &self.faulty, &self.healthy], poll)
    }

    /// Starts a worker and waits until it has a session.
    fn start_worker(&mut self, which: fn(&mut Self) -> &mut Machine, more: &str) {
        let seeds = self.voter.address();
        let machine = which(self);
        machine.start(&seeds, &format!("{WORKER} --slots 1 {more}"));
        let name = machine.name.clone();
        self.wait("a session", || {
            self.voter.member(&name)?["session"].as_str().map(drop)
        });
    }

    fn submit(&self, payload: &str) -> String {
        let order = "job submit --configuration hex8_2p --priority 255";
        self.voter.run(&format!("{order} --payload {payload}"))
    }

    fn job(&self, id: &str) -> Option<Value> {
        self.voter.ask(&format!("/v1/jobs/{id}"))
    }

    fn wait_until_done(&self, id: &str) -> Value {
        self.wait("the job is done", || {
            self.job(id).filter(|job| job["state"] == "done")
        })
    }
}

/// A node still runs jobs after its executable was upgraded, moved or deleted. Otherwise it would use up every job's
/// attempts within seconds.
#[test]
fn a_deleted_program_costs_no_attempt() {
    let mut group = Group::start();
    let built = Path::new(BINARY);
    let program = built.with_file_name(format!("riftmesh-deleted-{}", std::process::id()));
    fs::hard_link(built, &program).unwrap();
    group.faulty.program.clone_from(&program);
    group.start_worker(|group| &mut group.faulty, "");
    fs::remove_file(&program).unwrap();
    let first = group.submit(MATCH);
    group.wait_until_done(&first);
    group.start_worker(|group| &mut group.healthy, "");
    let more: Vec<_> = (0..4).map(|_| group.submit(MATCH)).collect();
    for id in [first].iter().chain(&more) {
        let job = group.wait_until_done(id);
        assert_eq!(
            (&job["failures"], &job["losses"]),
            (&0.into(), &0.into()),
            "{job}"
        );
    }
}

/// A hung job process is killed even though it does not respond, and another worker completes the job.
#[test]
fn a_hung_job_is_done_by_another_worker() {
    let mut group = Group::start();
    group.start_worker(|group| &mut group.faulty, "--job-silence 10s");
    let id = group.submit(GAMES);
    group.wait("the job makes games", || {
        let job = group.job(&id)?;
        let done = job["progress"][0].as_u64()?;
        (done > 0 && job["state"].get("leased").is_some()).then_some(())
    });
    let jobs = group.faulty.jobs();
    assert_eq!(jobs.len(), 1);
    jobs[0].freeze();
    group.start_worker(|group| &mut group.healthy, "");
    let job = group.wait_until_done(&id);
    assert_eq!(job["failures"], 0, "{job}");
    let log = group.faulty.log();
    assert!(log.contains("has shown no progress for"), "{log}");
    assert!(!group.faulty.jobs().contains(&jobs[0]));
}

/// Two workers with one id would replace each other in the mesh for ever.
#[test]
fn a_worker_exits_when_its_copy_starts() {
    let mut group = Group::start();
    group.start_worker(|group| &mut group.faulty, "");
    group.faulty.terminate();
    group.faulty.wait_for_exit();
    let copy = Command::new("cp")
        .arg("-a")
        .args([&group.faulty.dir.join("."), &group.healthy.dir])
        .status();
    assert!(copy.unwrap().success());
    group.start_worker(|group| &mut group.faulty, "");
    group.start_worker(|group| &mut group.healthy, "");
    assert!(!group.faulty.wait_for_exit().success());
    let log = group.faulty.log();
    assert!(log.contains("a data directory was copied"), "{log}");
    group.wait_until_done(&group.submit(MATCH));
}
