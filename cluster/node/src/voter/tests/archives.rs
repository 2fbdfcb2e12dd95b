//! Tests of the archive on real voters.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::limits::{JOBS_FINISHED_KEPT, SUBMIT_JOBS_MAX};
use riftmesh_base::{JobId, NodeId};
use riftmesh_statemachine::Body;
use riftmesh_storage::BlobStore;
use tokio::time::sleep;

use super::exchanges::submit;
use super::{ALL, EmptyMesh, Machines, SOON, address, command, no_blobs, until};
use crate::files::BlobAccess;
use crate::jobs::archive::ArchiveKeeper;

/// Keeps a voter's archive in `store`, over links of its own.
fn keep(machines: &Machines, voter: u64, store: &Arc<BlobStore>) {
    let own = 10 + voter;
    let link = machines.network.link(NodeId(own), address(own));
    let keeper = ArchiveKeeper {
        raft: machines.raft(voter).clone(),
        mesh: Arc::new(EmptyMesh),
        blobs: Arc::new(BlobAccess::new(Arc::clone(store), link, NodeId(voter))),
        client: machines.client(20 + voter),
    };
    tokio::spawn(keeper.run());
}

#[tokio::test(start_paused = true)]
async fn a_voter_fetches_the_batches_that_it_missed_without_pauses() {
    const BATCHES: usize = 4;
    let (machines, user) = Machines::serving().await;
    let (full, (_folder, empty)) = (Arc::clone(&machines.blobs), no_blobs());
    let leader = machines.raft(machines.leader(&ALL).await);
    keep(&machines, 1, &full);
    for first in (1..=JOBS_FINISHED_KEPT + BATCHES * 1_024).step_by(SUBMIT_JOBS_MAX) {
        submit(&user, SUBMIT_JOBS_MAX).await;
        let cancel = |job| command(Body::cancel(JobId(job as u64)));
        let cancels = Vec::from_iter((first..first + SUBMIT_JOBS_MAX).map(cancel));
        leader.propose_all(&cancels, SOON).await.unwrap();
    }
    let batches = |store: &BlobStore| store.list().unwrap().blobs.len();
    until("the batches", || (batches(&full) >= BATCHES).then_some(())).await;

    keep(&machines, 2, &empty);
    sleep(Duration::from_millis(900)).await;
    assert_eq!(batches(&empty), batches(&full));
}
