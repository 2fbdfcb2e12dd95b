//! Tests of progress and preemption on keep-alives, with real agents and voters.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use riftmesh_base::{JobId, Millis, NodeId};
use riftmesh_statemachine::Body;
use riftmesh_statemachine::roster::abilities::Abilities;
use riftmesh_transport::link::BoxFuture;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::admissions::agent_config;
use super::exchanges::{Worker, ending, submit};
use super::{ALL, EmptyMesh, Machines, SOON};
use crate::peers::protocol::Response;
use crate::worker::WorkerAgent;
use crate::worker::executor::{JobExecutor, StartedJob};

/// Its jobs report a step each second, for a minute. The last one is beyond their total.
pub struct Stepping;

impl JobExecutor for Stepping {
    fn offer(&self, _: &mut Abilities) {}

    fn run(&self, job: StartedJob) -> BoxFuture<'static, Body> {
        Box::pin(async move {
            for done in 1..=60 {
                sleep(Duration::from_secs(1)).await;
                job.progress.set(done, 59);
            }
            ending(&job.granted)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn every_voter_shows_progress_and_the_log_has_only_the_last() {
    let (machines, user) = Machines::serving().await;
    submit(&user, 1).await;
    for (node, (voter, _)) in &machines.voters {
        let copy = voter.answers.voter.progress.clone();
        tokio::spawn(copy.follow(voter.raft.clone(), machines.client(20 + node)));
    }
    let agent = WorkerAgent::new(agent_config(1), machines.client(9), Stepping);
    let agent = tokio::spawn(agent.run(CancellationToken::new()));
    let shown = |node| {
        let voter = &machines.voters[&node].0;
        let state = voter.raft.read(|_, state| state.clone());
        let job = state.job_record(JobId(1)).unwrap();
        voter.answers.voter.progress.of(job)
    };
    let applied = || machines.raft(1).read(|index, _| index);
    sleep(Duration::from_secs(10)).await;
    let before = applied();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(applied(), before);
    for node in ALL {
        std::assert_matches!(shown(node), (25..=30, 59));
    }
    sleep(Duration::from_secs(40)).await;
    assert_eq!(ALL.map(shown), [(60, 60); 3]);
    agent.abort();
}

#[tokio::test(start_paused = true)]
async fn the_answer_says_which_jobs_stop_and_which_save() {
    let (machines, user) = Machines::serving().await;
    submit(&user, 4).await;
    let mut worker = Worker::open(&machines, 9).await;
    let mut other = Worker::open(&machines, 10).await;
    let mut jobs = worker.exchange(Vec::new()).await.unwrap().jobs;
    jobs.extend(other.exchange(Vec::new()).await.unwrap().jobs);
    let (node, grace) = (NodeId(9), Some(Millis::from_secs(20)));
    for order in [Body::cancel(JobId(2)), Body::DrainNode { node, grace }] {
        user.propose(order, SOON).await.unwrap();
    }
    let held = Vec::from_iter(jobs.iter().map(|one| (one.grant.job, one.grant.token)));
    let answer = worker.client.keep_alive(worker.session, &held, [].into());
    let (stop, save) = (vec![JobId(2), JobId(4)], vec![JobId(1), JobId(3)]);
    assert_eq!(answer.await, Ok(Response::KeptAlive { stop, save }));
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_keeps_its_session_without_keep_alives() {
    let (mut machines, user) = Machines::serving().await;
    for (voter, _) in machines.voters.values() {
        let keep_alives = Arc::clone(&voter.service.keep_alives);
        tokio::spawn(keep_alives.expire_sessions(Arc::new(EmptyMesh), Default::default()));
    }
    let agent = WorkerAgent::new(agent_config(1), machines.client(9), Stepping);
    tokio::spawn(agent.run(CancellationToken::new()));
    // A leader that hears from nobody expires nobody.
    let mut other = Worker::open(&machines, 10).await;
    let session_at = |voter: &super::Voter| {
        let entry = voter.raft.read(|_, it| it.node(NodeId(9)).cloned());
        entry.unwrap().session.unwrap()
    };
    sleep(Duration::from_secs(5)).await;
    let old = machines.leader(&ALL).await;
    let session = session_at(&machines.voters[&old].0);
    machines.kill(old).await;
    sleep(Duration::from_secs(10)).await;
    let others = Vec::from_iter(machines.voters.keys().copied());
    let leader = &machines.voters[&machines.leader(&others).await].0;
    let calls = || leader.keep_alive_calls.swap(0, Ordering::Relaxed);
    other.exchange(Vec::new()).await.unwrap();
    calls();
    for _ in 0..25 {
        let kept = other.client.keep_alive(other.session, &[], [].into());
        kept.await.unwrap();
        sleep(Duration::from_secs(2)).await;
    }
    assert_eq!((session_at(leader), calls()), (session, 25));

    submit(&user, 1).await;
    sleep(Duration::from_secs(10)).await;
    assert!(calls() >= 4, "a worker with a job sends them again");
}

/// The calls are counted at all voters, because a worker that gave up too early would ask the followers.
#[tokio::test(start_paused = true)]
async fn idle_workers_call_less_often_only_in_a_crowd() {
    let (machines, user) = Machines::serving().await;
    let take_calls = || -> u32 {
        let voters = machines.voters.values();
        let counts = voters.flat_map(|(voter, _)| [&voter.polls, &voter.keep_alive_calls]);
        counts.map(|count| count.swap(0, Ordering::Relaxed)).sum()
    };
    for (joining, workers, calls_each) in [(100..110, 10, 10), (110..1_100, 1_000, 5)] {
        for node in joining {
            let mut config = agent_config(1);
            config.record.id = NodeId(node);
            config.record.name = node.to_string();
            let agent = WorkerAgent::new(config, machines.client(node), Stepping);
            tokio::spawn(agent.run(CancellationToken::new()));
        }
        sleep(Duration::from_secs(15)).await;
        take_calls();
        sleep(Duration::from_secs(20)).await;
        let calls = take_calls();
        let expected = workers * calls_each;
        let excess = calls.abs_diff(expected);
        assert!(
            excess <= expected / 10,
            "{calls} calls of {workers} workers"
        );
    }
    let leader = &machines.voters[&machines.leader(&ALL).await].0;
    for _ in 0..4 {
        submit(&user, 250).await;
    }
    sleep(Duration::from_millis(2_100)).await;
    let keep_alives = leader.keep_alive_calls.load(Ordering::Relaxed);
    assert!(keep_alives >= 1_000, "only {keep_alives} for the new jobs");
}
