//! End-to-end tests that run the real binary, with real processes and ports.

mod clients;
mod cluster;
mod command;
mod every_file;
mod exec;
mod files;
mod fuzz;
mod games;
mod gpu_runner;
mod health;
mod http;
mod job_orders;
mod join;
mod keys;
mod learn;
mod leave;
mod local;
mod machine;
mod metadata;
mod mock;
mod monitoring;
mod old_state;
mod operating;
mod output;
mod owner;
mod python;
mod queue;
mod reference;
#[path = "../released/mod.rs"]
mod released;
mod running;
mod screen;
mod serve;
mod settings;
mod start;
mod terminal;
mod transfers;
mod user_files;
mod voters;
mod warnings;
mod worker;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster::Cluster;
use command::Shell;
use riftmesh_learning::games::record::game_id;
use riftmesh_learning::games::segment::Segment;
use serde_json::Value;

const MINUTE: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster keeps learning while its leader, a job process, a worker and finally all processes are killed. No game is
/// counted twice, and shutdown is clean. This is one test because each step builds on the previous one.
#[test]
fn a_cluster_learns_and_survives() {
    let mut cluster = Cluster::new();
    cluster.start();
    cluster.wait(MINUTE, "first leader", || cluster.leader());
    cluster.wait(2 * MINUTE, "first games", || {
        (cluster.games() >= 4).then_some(())
    });

    loses_its_leader(&cluster);
    loses_a_job_process(&cluster);
    loses_its_worker(&cluster);

    cluster.wait(3 * MINUTE, "first verdict", || {
        let progress = cluster.progress()?;
        progress["verdicts"]
            .as_array()
            .is_some_and(|verdicts| !verdicts.is_empty())
            .then_some(())
    });
    counts_every_game_once(&cluster);

    let before = cluster.wait(MINUTE, "the state", || DurableState::of(&cluster));
    cluster.kill_everything();
    cluster.start();
    cluster.wait(MINUTE, "leader after all were killed", || cluster.leader());
    let after = cluster.wait(MINUTE, "state after all were killed", || {
        DurableState::of(&cluster)
    });
    after.assert_continues(&before);
    cluster.wait(2 * MINUTE, "games after all were killed", || {
        (cluster.games() > after.games).then_some(())
    });
    counts_every_game_once(&cluster);

    assert!(cluster.stop(), "up fails:\n{}", cluster.printed());
    assert!(cluster.everything().is_empty(), "nothing is left running");
}

/// Kills the leader. A new term must have a leader soon (possibly the restarted node), and the killed voter must return
/// with its old id.
fn loses_its_leader(cluster: &Cluster) {
    let (old, term) = cluster.leader().expect("a leader");
    let ids = ids(cluster);
    cluster.node(&old).expect("the leader's process").kill();
    let begin = Instant::now();
    let (new, _) = cluster.wait(SHORT_TIMEOUT, "a leader of a new term", || {
        cluster.leader().filter(|(_, now)| *now > term)
    });
    eprintln!("{old} -> {new} in {:.1} s", begin.elapsed().as_secs_f64());
    cluster.wait(MINUTE, "the dead voter answers again", || {
        cluster.answers(&old).then_some(())
    });
    cluster.wait(MINUTE, "all members up again", || {
        all_up(cluster).then_some(())
    });
    assert_eq!(
        self::ids(cluster),
        ids,
        "a killed node that is started again keeps its id"
    );
    cluster.json("leader");
}

/// Kills a job process. The job must run again, and count a loss rather than a failed attempt.
fn loses_a_job_process(cluster: &Cluster) {
    let losses = || {
        cluster
            .jobs("")
            .iter()
            .map(|job| job["losses"].as_u64().unwrap_or(0))
            .sum::<u64>()
    };
    let before = losses();
    let victim = cluster.wait(MINUTE, "a job's process", || {
        cluster.children("w1").first().copied()
    });
    victim.kill();
    cluster.wait(MINUTE, "a loss is recorded", || {
        (losses() > before).then_some(())
    });
    let lost: Vec<_> = cluster
        .jobs("")
        .into_iter()
        .filter(|job| job["losses"].as_u64() > Some(0))
        .collect();
    let id_of = |job: &Value| job["id"].as_str().expect("an id").to_owned();
    for job in &lost {
        assert!(
            job["failures"] == 0,
            "a loss is not a failed attempt: {:?}",
            cluster.ask(&format!("/v1/jobs/{}", id_of(job)))
        );
    }
    let id = id_of(&lost[0]);
    cluster.wait(2 * MINUTE, "the job is done after all", || {
        let job = cluster.ask(&format!("/v1/jobs/{id}"))?;
        (job["state"] == "done").then_some(())
    });
}

/// Kills the worker. Its jobs' processes must end, and it must restart, open a new session and resume self-play.
/// Voters see it die before it returns, sooner than SWIM could detect, because `up` reports the exit.
fn loses_its_worker(cluster: &Cluster) {
    let session = |cluster: &Cluster| {
        let members = cluster.ask("/v1/members")?;
        let worker = members
            .as_array()?
            .iter()
            .find(|member| member["name"] == "w1")?
            .clone();
        worker["session"].as_str().map(str::to_owned)
    };
    let old = session(cluster);
    let jobs = cluster.wait(MINUTE, "a job's process", || {
        let jobs = cluster.children("w1");
        (!jobs.is_empty()).then_some(jobs)
    });
    cluster.node("w1").expect("the worker's process").kill();
    cluster.wait(SHORT_TIMEOUT, "the end of its jobs' processes", || {
        (!jobs.iter().any(|job| job.is_running())).then_some(())
    });
    cluster.wait(MINUTE, "a new session", || {
        session(cluster).filter(|new| Some(new) != old.as_ref())
    });
    let voters = &cluster.addresses()[..3];
    let seen = Vec::from_iter(voters.iter().map(|voter| worker_events(cluster, voter)));
    let dies_first = |events: &&Vec<Value>| {
        let mut before_return = events.iter().take_while(|what| what["returned"].is_null());
        before_return.any(|what| what == "died")
    };
    // `up` waits for two members. The third may hear of the return before gossip tells it of the death.
    assert!(seen.iter().filter(dies_first).count() >= 2, "{seen:?}");
    let games = cluster.games();
    cluster.wait(2 * MINUTE, "games after the worker was killed", || {
        (cluster.games() > games).then_some(())
    });
}

/// Returns what the node at `address` has seen happen to the worker, oldest first.
fn worker_events(cluster: &Cluster, address: &str) -> Vec<Value> {
    let lines = cluster.run(&format!("mesh events --node w1 --json --addr {address}"));
    let what = lines.lines().map(|line| {
        let line: Value = serde_json::from_str(line).expect("an event");
        line["seen"]["what"].clone()
    });
    what.collect()
}

/// Asserts that the cluster's game count equals the number of distinct games in the accepted segments.
fn counts_every_game_once(cluster: &Cluster) {
    let (games, jobs) = cluster.wait(MINUTE, "a stable game count", || {
        let before = cluster.games();
        let jobs = cluster.jobs("&kind=selfplay&state=done");
        // A question that gets no answer gives no games and no jobs.
        (cluster.games() == before && before > 0 && !jobs.is_empty()).then_some((before, jobs))
    });
    let outputs = jobs
        .iter()
        .flat_map(|job| job["outputs"].as_array().cloned().unwrap_or_default());
    let hashes = outputs.filter_map(|output| output["segment"]["hash"].as_str().map(str::to_owned));
    let mut seen = BTreeSet::new();
    let mut total = 0;
    for hash in hashes {
        // The worker gives up its copy if the machine's disk is nearly full.
        let read = |node| {
            Segment::read(
                &cluster
                    .data()
                    .join(format!("nodes/{node}/blobs/{}/{hash}", &hash[..2])),
            )
            .ok()
        };
        let segment = ["w1", "v1", "v2", "v3"].into_iter().find_map(read);
        let segment = segment.expect("an accepted segment is on a disk");
        total += segment.games.len() as u64;
        seen.extend(
            segment
                .games
                .iter()
                .map(|game| game_id(segment.header.job, game.number)),
        );
    }
    assert_eq!(
        (seen.len() as u64, total),
        (games, games),
        "every game is counted once"
    );
}

fn ids(cluster: &Cluster) -> BTreeSet<(String, String)> {
    let members = cluster.ask("/v1/members").unwrap_or_default();
    let text = |member: &Value, field: &str| member[field].as_str().unwrap_or_default().to_owned();
    members
        .as_array()
        .into_iter()
        .flatten()
        .map(|member| (text(member, "name"), text(member, "node")))
        .collect()
}

fn all_up(cluster: &Cluster) -> bool {
    let members = cluster.ask("/v1/members").unwrap_or_default();
    let members = members.as_array().cloned().unwrap_or_default();
    members.len() == 4 && members.iter().all(|member| member["state"] == "up")
}

/// The state that must survive any crash.
struct DurableState {
    games: u64,
    champion: Value,
    verdicts: Vec<Value>,
    done: BTreeSet<String>,
}

impl DurableState {
    fn of(cluster: &Cluster) -> Option<Self> {
        let progress = cluster.progress()?;
        let done = cluster.jobs("&state=done");
        (!done.is_empty()).then(|| Self {
            games: progress["games"].as_u64().unwrap_or(0),
            champion: progress["champion"]["model"].clone(),
            verdicts: progress["verdicts"].as_array().cloned().unwrap_or_default(),
            done: done
                .iter()
                .filter_map(|job| job["id"].as_str().map(str::to_owned))
                .collect(),
        })
    }

    fn assert_continues(&self, before: &Self) {
        assert!(
            self.games >= before.games,
            "{} games became {}",
            before.games,
            self.games
        );
        assert!(
            self.verdicts.starts_with(&before.verdicts),
            "{:?} became {:?}",
            before.verdicts,
            self.verdicts
        );
        assert!(
            self.done.is_superset(&before.done),
            "finished jobs are still there"
        );
        if self.verdicts.len() == before.verdicts.len() {
            assert_eq!(self.champion, before.champion);
        }
    }
}
