//! Moves the results of arrays from the state into files, while this voter leads.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::JobId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::UNPAGED_BYTES_MIN;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::task::{TaskVerb, Uploader, encode_page};
use tokio::time::{Instant, sleep};

use crate::files::BlobAccess;
use crate::peers::client::{NodeClient, deadlines};
use crate::runtime::background::whenever_leading;

const INTERVAL: Duration = Duration::from_millis(100);
/// Large results would fill their room within the usual interval, and their array would stop.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The estimated size of a full page. A running array keeps as much again in the state, for the clients that follow it.
const PAGE_BYTES: u64 = 2 << 20;
/// The results of all arrays in the state, beyond which pages are stored before they are full.
const TOTAL_BYTES_MAX: u64 = 8 << 20;

pub async fn run(raft: RaftNode, blobs: Arc<BlobAccess>, client: NodeClient) {
    let lead = || async {
        let mut busy_until = Instant::now();
        loop {
            let is_busy = Instant::now() < busy_until;
            let mut pause = if is_busy { BUSY_INTERVAL } else { INTERVAL };
            for array in raft.read(|_, state| due_arrays(state)) {
                match store_page(&raft, &blobs, &client, array).await {
                    // An array stops while too many of its results wait.
                    Ok(()) => (pause, busy_until) = (Duration::ZERO, Instant::now() + INTERVAL),
                    Err(error) => {
                        tracing::warn!(%array, "cannot store results; retrying: {error:#}");
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
            sleep(pause).await;
        }
    };
    whenever_leading(&raft, lead).await;
}

async fn store_page(
    raft: &RaftNode,
    blobs: &Arc<BlobAccess>,
    client: &NodeClient,
    array: JobId,
) -> anyhow::Result<()> {
    let found = raft.read(|_, state| {
        let tenant = state.job_record(array)?.terms.tenant.clone();
        Some((Uploader::Tenant(tenant), state.array(array)?.clone()))
    });
    let Some((by, run)) = found else {
        return Ok(());
    };
    let first = run.paged();
    let stored = blobs.new_files(move |files| {
        let mut bytes = 0;
        let results = Vec::from_iter(run.unpaged.iter().map(Arc::as_ref).take_while(|result| {
            bytes += result.bytes();
            bytes <= PAGE_BYTES
        }));
        let file = files.add(&encode_page(&results), None)?;
        Ok((file, results.len() as u32))
    });
    let ((file, count), files) = stored.await?;
    files.publish(client, by, true, deadlines::COMMAND).await?;
    let page = TaskVerb::Page {
        array,
        first,
        count,
        file,
    };
    Ok(client.commit(Body::Task(page)).await?)
}

fn due_arrays(state: &State) -> Vec<JobId> {
    let arrays = state.arrays();
    let large = Vec::from_iter(arrays.filter(|(_, run)| run.unpaged_bytes > UNPAGED_BYTES_MIN));
    let total: u64 = large.iter().map(|(_, run)| run.unpaged_bytes).sum();
    let due = large.into_iter().filter(|(array, run)| {
        let job = state.job_record(*array);
        job.is_some_and(|job| job.state.phase().is_final())
            || state.is_held_back(*array)
            || run.unpaged_bytes >= 2 * PAGE_BYTES
            || total > TOTAL_BYTES_MAX
    });
    due.map(|(array, _)| array).collect()
}
