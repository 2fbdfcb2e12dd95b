//! Runs the learning loop on four real workers with simulated GPUs, and stops the trainer half-way.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::node::{CheckedNode, POLL_INTERVAL, Riftmesh};

const WORKERS: usize = 4;
/// The planner's estimate of the rows that are trained on looks back over eight trainings.
const SETTLING_TRAININGS: usize = 9;
const TRAINED_MIN: f64 = 0.9;
const WORKING_MIN: f64 = 0.9;
const STAYED_MIN: f64 = 0.95;
/// A processor would need minutes for a real GPU's job. Rows from every decision and many draws make training the
/// limit, as it is in a large fleet. A training still has the 8,000 rows from which it reads the newest first.
const SETTINGS: [&str; 5] = [
    "games 8",
    "job-time 10s",
    "row-percent 100",
    "draws 6",
    "training-rows 700",
];

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

pub fn run(binary: &Path, scratch: &Path, time: Duration) -> anyhow::Result<()> {
    let program = Riftmesh::new(binary, scratch.join("fleet"))?;
    program.run("cluster create --out credential")?;
    let voter = CheckedNode::start(&program, "voter", None, "--bootstrap-expect 1")?;
    let address = voter.address;
    program.run(&format!("status --wait quorum --addr {address}"))?;
    for setting in SETTINGS {
        program.run(&format!("learn set all {setting} --addr {address}"))?;
    }
    // A first champion during the check would bring jobs of a real GPU's size, because its speed is unknown.
    program.run("transfer builtin hex8_2p --out start")?;
    program.run(&format!("model import start --addr {address}"))?;
    let start = |number| {
        let name = format!("gpu-{number}");
        CheckedNode::start(
            &program,
            &name,
            Some(address),
            "--role worker --gpu simulated",
        )
    };
    let workers: Vec<_> = (0..WORKERS).map(start).collect::<Result<_, _>>()?;
    voter.wait_for_champion()?;
    voter.wait_for("two networks", || {
        trainings(&voter, "done").ok()?.get(1).cloned()
    })?;
    // The speeds are known now, so the time of a job can decide its games.
    program.run(&format!("learn unset all games --addr {address}"))?;
    let settled = trainings(&voter, "done")?.len() + SETTLING_TRAININGS;
    voter.wait_for("a budget that suits the trainer", || {
        trainings(&voter, "done").ok()?.get(settled).cloned()
    })?;
    let begin = Instant::now();
    let (mut shares, mut stopped) = (Vec::new(), None);
    let earlier = trainings(&voter, "done")?.len();
    while begin.elapsed() < time {
        std::thread::park_timeout(5 * POLL_INTERVAL);
        let progress = voter.list("/v1/progress")?;
        shares.extend(progress.first().and_then(|it| it["trained"].as_f64()));
        if stopped.is_none() && begin.elapsed() > time / 2 {
            stopped = Some(stop_trainer(&voter, &workers)?);
        }
    }
    eprintln!("{}", program.run(&format!("status --addr {address}"))?);

    let done = trainings(&voter, "done")?.split_off(earlier);
    let shown = |job: &Value| {
        let id = job["id"].as_str().unwrap_or_default();
        let text = program.run(&format!("job show {id} --json --addr {address}"))?;
        anyhow::Ok(serde_json::from_str::<Value>(&text)?["answer"].take())
    };
    let done: Vec<_> = done.iter().map(shown).collect::<Result<_, _>>()?;
    let attempts = done.iter().filter_map(|job| job["attempts"].as_array());
    let attempts = Vec::from_iter(attempts.flatten());
    let (first, last) = attempts
        .first()
        .zip(attempts.last())
        .context("nothing was trained")?;
    let lengths = attempts
        .iter()
        .map(|it| number(&it["ended"]) - number(&it["began"]));
    let working = lengths.sum::<f64>() / (number(&last["ended"]) - number(&first["began"]));
    let models = Vec::from_iter(done.iter().map(|job| &job["outputs"][0]["model"]));
    let stays = models
        .windows(2)
        .filter(|two| two[0]["holder"] == two[1]["holder"]);
    let stayed = stays.count() as f64 / (models.len() - 1) as f64;
    let trained = shares.iter().sum::<f64>() / shares.len() as f64;
    eprintln!(
        "{} networks: {trained:.3} of the rows trained on, a training ran for {working:.3} of the time, \
         and {stayed:.3} of them stayed on their machine",
        models.len()
    );
    let resumed = done.iter().find(|job| Some(&job["id"]) == stopped.as_ref());
    eprintln!(
        "the stopped training: {}",
        resumed.context("it did not end")?["attempts"]
    );
    let mut logs = (0..WORKERS)
        .map(|it| std::fs::read_to_string(program.folder.join(format!("gpu-{it}.log"))));
    let resumes = |line: &str| line.contains("resuming the job from a checkpoint");
    let id = stopped.as_ref().and_then(Value::as_str).unwrap_or_default();
    let has_resumed = |log: String| {
        log.lines()
            .any(|line| line.contains(&format!("job={id} ")) && resumes(line))
    };
    ensure!(logs.any(|log| log.is_ok_and(has_resumed)), "it began anew");
    ensure!(
        trained >= TRAINED_MIN && working >= WORKING_MIN && stayed >= STAYED_MIN,
        "the fleet is not in step"
    );
    Ok(())
}

/// Returns the trainings in this `state`, oldest first.
fn trainings(voter: &CheckedNode, state: &str) -> anyhow::Result<Vec<Value>> {
    let mut jobs = voter.list(&format!("/v1/jobs?kind=train&state={state}&limit=1000"))?;
    jobs.sort_by_key(|job| job["submitted"].as_u64());
    Ok(jobs)
}

/// Stops the worker that is in the first half of a training, and returns that job's id.
fn stop_trainer(voter: &CheckedNode, workers: &[CheckedNode]) -> anyhow::Result<Value> {
    let mut job = voter.wait_for("a training", || {
        let job = trainings(voter, "leased").ok()?.pop()?;
        let (done, total) = (number(&job["progress"][0]), number(&job["progress"][1]));
        (done > 0.0 && 2.0 * done < total).then_some(job)
    })?;
    let members = voter.list("/v1/members")?;
    let trainer = members
        .iter()
        .find(|it| it["node"] == job["state"]["leased"]["node"]);
    let http = &trainer.context("the trainer is no member")?["http"];
    let trainer = workers
        .iter()
        .find(|worker| *http == worker.address.to_string());
    trainer.context("the trainer is no worker")?.terminate()?;
    Ok(job["id"].take())
}
