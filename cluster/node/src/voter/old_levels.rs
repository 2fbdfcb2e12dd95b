//! Raises a new log, or that of an earlier release, to the lowest level at which a cluster runs.
//!
//! Raft first settles the voters' logs as always, so all of them convert their state at the same entry. Until then a
//! voter changes neither the state nor any file. A later leader goes on where an earlier one has stopped.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use riftmesh_base::{NodeId, Role};
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::level::OLDEST_RUNNING_LEVEL;
use riftmesh_statemachine::{Body, Command, Reply, State};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{Checked, PROPOSE_TIMEOUT, READ_TIMEOUT, VoterService};
use crate::jobs::archive;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failure, which may have cost an entry.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

fn is_raised(state: &State) -> bool {
    state.level() >= OLDEST_RUNNING_LEVEL
}

fn voters(state: &State) -> Vec<NodeId> {
    let nodes = state.nodes().map(|entry| entry.record.id);
    nodes.filter(|node| state.is_voter(*node)).collect()
}

/// True for what the raise may need: a voter in the roster, and room for the limits among the settings.
pub(super) fn precedes_raise(body: &Body) -> bool {
    match body {
        Body::AdmitNode(record) => record.role == Role::Voter,
        Body::WriteSetting(write) => write.value.is_none(),
        _ => false,
    }
}

/// Begins `work` once this voter has applied the raise.
pub async fn after_raise(raft: RaftNode, work: impl Future<Output = ()>) {
    while !raft.read(|_, state| is_raised(state)) {
        sleep(CHECK_INTERVAL).await;
    }
    work.await;
}

impl VoterService {
    /// Sends the caller on while the level is too low. A leader first waits a moment for its raise.
    pub(super) async fn ensure_raised(&self) -> Checked {
        if self.raft.read(|_, state| is_raised(state))
            || (self.raft.leads() && self.raft.wait_until(READ_TIMEOUT, is_raised).await)
        {
            return Ok(());
        }
        Err(self.not_leader())
    }

    /// Tries to raise the level whenever this voter leads, until some leader has.
    pub async fn raise_old_level(self: Arc<Self>) {
        while !self.raft.read(|_, state| is_raised(state)) {
            if self.catch_up().await.is_ok() {
                let (level, known) = self.raft.read(|_, state| (state.level(), voters(state)));
                if let Err(error) = self.raise(level, &known).await {
                    // The raise must name every voter, and those of a new cluster are admitted at this very time.
                    if self.raft.read(|_, state| voters(state)) != known {
                        continue;
                    }
                    tracing::warn!(
                        "the cluster serves nobody until its level is raised: {error:#}"
                    );
                    sleep(RETRY_PAUSE).await;
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn raise(&self, level: u32, voters: &[NodeId]) -> anyhow::Result<()> {
        if level >= OLDEST_RUNNING_LEVEL || voters.is_empty() {
            return Ok(());
        }
        for write in self.limits_that_keep().await? {
            let committed = self.commit(vec![write]).await;
            committed.context("cannot raise a limit that would delete files")?;
        }
        // No voter is asked, because one that was lost would block the cluster. A build that lacks the level halts.
        let upgrades = (level + 1..=OLDEST_RUNNING_LEVEL).map(|level| Body::UpgradeTo {
            level,
            advertised: voters.to_vec(),
        });
        self.commit(upgrades.collect()).await
    }

    /// Returns the commands that raise the limits in bytes, which the old levels lack, above what is stored.
    async fn limits_that_keep(&self) -> anyhow::Result<Vec<Body>> {
        let blobs = Arc::clone(&self.answers.voter.blobs);
        let archived = spawn_blocking(move || blobs.archive_bytes()).await?;
        let archived = archived.context("cannot measure the archive")?;
        Ok(self.raft.read(|_, state| {
            let mut writes = self.answers.workload.limits_that_keep(state);
            writes.extend(archive::limit_that_keeps(state, archived));
            writes
        }))
    }

    async fn commit(&self, bodies: Vec<Body>) -> anyhow::Result<()> {
        let command = |body| Command { origin: None, body };
        let commands = Vec::from_iter(bodies.into_iter().map(command));
        for reply in self.raft.propose_all(&commands, PROPOSE_TIMEOUT).await?.1 {
            if let Reply::Refused(refusal) = reply {
                bail!(refusal);
            }
        }
        Ok(())
    }
}
