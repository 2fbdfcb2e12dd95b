//! The trial of our queue.

use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use riftmesh_node::peers::client::{NodeClient, deadlines};
use riftmesh_statemachine::job::{JobOwner, Work, WorkSpec};
use riftmesh_statemachine::{Body, Reply};

use crate::cluster::{BenchCluster, TASK};
use crate::flow::{BATCH, PAYLOAD, QueueLoad, SUBMITTERS};
use crate::{Figures, Plan};

pub async fn rate(plan: &Plan, slots: u16, folder: &Path) -> anyhow::Result<Figures> {
    let (cluster, mut load) = (BenchCluster::start(plan, folder).await?, QueueLoad::new());
    cluster.add_workers(plan.workers, slots, &load.flow).await?;
    for _ in 0..SUBMITTERS {
        let (flow, user) = (Arc::clone(&load.flow), cluster.user()?);
        load.tasks.spawn(async move {
            while flow.next_batch().await {
                submit_batch(&user).await?;
            }
            Ok(())
        });
    }
    let term = cluster.term().await?;
    let mut figures = load.measure(plan.length(), &cluster.servers).await?;
    cluster.wait_for_completions(load.finish().await?).await?;
    figures.insert("elections", (cluster.term().await? - term) as f64);
    Ok(figures)
}

async fn submit_batch(user: &NodeClient) -> anyhow::Result<()> {
    let job = |_| WorkSpec::plain(Work::Named(TASK.into()), PAYLOAD).into();
    let body = Body::SubmitTasks {
        owner: JobOwner::User,
        jobs: (0..BATCH).map(job).collect(),
    };
    match user.propose(body, deadlines::COMMAND).await? {
        Reply::Submitted { .. } => Ok(()),
        other => bail!("a submission was answered with `{other}`"),
    }
}
