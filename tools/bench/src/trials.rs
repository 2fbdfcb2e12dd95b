//! The trials of riftmesh.

use std::future::ready;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use riftmesh_base::JobId;
use riftmesh_node::client::{NodeClient, deadlines};
use riftmesh_node::protocol::{Request, Response};
use riftmesh_node::worker::executor::StartedJob;
use riftmesh_statemachine::job::{JobOwner, Task, TaskSpec};
use riftmesh_statemachine::submission::NewTask;
use riftmesh_statemachine::{Body, Command, Reply};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{BenchCluster, TASK};
use crate::flow::{BATCH, PAYLOAD, QueueLoad, SUBMITTERS};
use crate::{Figures, Plan, quantile};

const BACKLOG_CLASSES: usize = 1_000;
/// The pause before each lone command, in which the cluster comes to rest.
const REST: Duration = Duration::from_millis(10);

fn job() -> NewTask {
    TaskSpec::plain(Task::Named(TASK.into()), PAYLOAD).into()
}

/// Submits `count` jobs, each made from its number.
async fn submit(
    user: &NodeClient,
    count: usize,
    job: impl Fn(usize) -> NewTask,
) -> anyhow::Result<Vec<JobId>> {
    let mut ids = Vec::new();
    for first in (0..count).step_by(BATCH) {
        let (owner, jobs) = (
            JobOwner::User,
            (first..count.min(first + BATCH)).map(&job).collect(),
        );
        match user
            .propose(Body::SubmitTasks { owner, jobs }, deadlines::COMMAND)
            .await?
        {
            Reply::Submitted { jobs } => ids.extend(jobs),
            other => bail!("a submission was answered with `{other}`"),
        }
    }
    Ok(ids)
}

/// Measures jobs a second beside a `backlog` of jobs that wait for labels which no worker has. The backlog is then
/// cancelled while the submissions go on.
pub async fn rate(
    plan: &Plan,
    slots: u16,
    folder: &Path,
    backlog: usize,
) -> anyhow::Result<Figures> {
    let (cluster, mut load) = (BenchCluster::start(plan, folder).await?, QueueLoad::new());
    let (flow, user) = (Arc::clone(&load.flow), cluster.user()?);
    let count = move |_| {
        flow.count_run();
        ready(())
    };
    cluster.add_workers(plan.workers, slots, count).await?;
    let labelled = |number| {
        let mut job = job();
        job.terms.labels = vec![format!("rack-{}", number % BACKLOG_CLASSES)];
        job
    };
    let waiting = submit(&user, backlog, labelled).await?;
    for _ in 0..SUBMITTERS {
        let (flow, user) = (Arc::clone(&load.flow), cluster.user()?);
        load.tasks.spawn(async move {
            while flow.next_batch().await {
                submit(&user, BATCH, |_| job()).await?;
            }
            Ok(())
        });
    }
    let term = cluster.leader().await?.1.answer.term;
    let mut figures = load.measure(plan.length(), &cluster.servers).await?;
    if backlog > 0 {
        let begin = Instant::now();
        let parts = waiting
            .chunks(backlog.div_ceil(SUBMITTERS))
            .map(async |part| {
                let (user, jobs) = (cluster.user()?, stream::iter(part).map(Ok));
                jobs.try_for_each_concurrent(BATCH, |job| cancel(&user, *job))
                    .await
            });
        try_join_all(parts).await?;
        figures.insert("seconds_to_cancel", begin.elapsed().as_secs_f64());
    }
    cluster.wait_for_completions(load.finish().await?).await?;
    figures.insert(
        "elections",
        (cluster.leader().await?.1.answer.term - term) as f64,
    );
    Ok(figures)
}

async fn cancel(user: &NodeClient, job: JobId) -> anyhow::Result<()> {
    let (origin, body) = (None, Body::cancel(job));
    let request = Request::Propose(Command { origin, body });
    let answer = user.ask_leader(request, deadlines::COMMAND).await?;
    ensure!(
        matches!(
            answer,
            Response::Applied {
                reply: Reply::Done,
                ..
            }
        ),
        "cancelling {job}: {answer:?}"
    );
    Ok(())
}

/// Measures, in turns, a lone commit and the time from a submission to the start of its job.
pub async fn latency(plan: &Plan, folder: &Path) -> anyhow::Result<Figures> {
    let (cluster, started) = (
        BenchCluster::start(plan, folder).await?,
        Arc::new(Notify::new()),
    );
    let (starts, user) = (Arc::clone(&started), cluster.user()?);
    let tell = move |_| {
        starts.notify_one();
        ready(())
    };
    cluster.add_workers(plan.workers, 1, tell).await?;
    let (mut commits, mut grants, end) = (Vec::new(), Vec::new(), Instant::now() + plan.length());
    let ms_since = |begin: Instant| begin.elapsed().as_secs_f64() * 1e3;
    while Instant::now() < end {
        sleep(REST).await;
        let begin = Instant::now();
        user.propose(Body::Tick, deadlines::COMMAND).await?;
        commits.push(ms_since(begin));
        sleep(REST).await;
        let begin = Instant::now();
        let start = async {
            timeout(deadlines::COMMAND, started.notified()).await?;
            Ok(ms_since(begin))
        };
        grants.push(tokio::try_join!(start, submit(&user, 1, |_| job()))?.0);
    }
    Ok(Figures::from([
        ("lone_commit_p50_ms", quantile(commits, 0.5)),
        ("grant_p50_ms", quantile(grants.clone(), 0.5)),
        ("grant_p99_ms", quantile(grants, 0.99)),
    ]))
}

/// Measures the leader with idle workers for half of the turn, and then while every slot has a job that makes progress.
pub async fn idle(plan: &Plan, slots: u16, folder: &Path) -> anyhow::Result<Figures> {
    let (cluster, started) = (
        BenchCluster::start(plan, folder).await?,
        Arc::new(Semaphore::new(0)),
    );
    let starts = Arc::clone(&started);
    let work = move |job: StartedJob| {
        starts.add_permits(1);
        async move {
            for done in 1..u64::MAX {
                job.progress.set(done, 1_000_000);
                sleep(Duration::from_secs(1)).await;
            }
        }
    };
    cluster.add_workers(plan.idle_workers, slots, work).await?;
    let idle = watch_leader(&cluster, plan.length() / 2).await?;
    let jobs = u32::from(plan.idle_workers) * u32::from(slots);
    submit(&cluster.user()?, jobs as usize, |_| job()).await?;
    timeout(Duration::from_secs(60), started.acquire_many(jobs))
        .await??
        .forget();
    let busy = watch_leader(&cluster, plan.length() / 2).await?;
    let idle = ["idle_core_percent", "idle_mb", "idle_entries"]
        .into_iter()
        .zip(idle);
    let busy = ["busy_core_percent", "busy_mb", "busy_entries"]
        .into_iter()
        .zip(busy);
    Ok(idle.chain(busy).collect())
}

/// Returns the leader's percentage of a core, its megabytes, and the entries that it writes within `length`.
async fn watch_leader(cluster: &BenchCluster, length: Duration) -> anyhow::Result<[f64; 3]> {
    let (place, first) = cluster.leader().await?;
    let before = cluster.servers.usage()?[place];
    sleep(length).await;
    let after = cluster.servers.usage()?[place];
    let [first, last] =
        [first, cluster.leader().await?.1].map(|one| one.applied_index.unwrap_or(0));
    let share = (after.processor_seconds - before.processor_seconds) / length.as_secs_f64();
    Ok([share * 100.0, after.megabytes, (last - first) as f64])
}
