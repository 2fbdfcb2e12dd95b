//! Moves the results of arrays from the state into files, while this voter leads.

use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::JobId;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::State;
use riftmesh_statemachine::bounds::UNPAGED_BYTES_MIN;
use riftmesh_statemachine::command::Body;
use riftmesh_statemachine::task::{TaskVerb, Uploader, encode_page};
use tokio::time::sleep;

use crate::files::BlobAccess;
use crate::peers::client::{NodeClient, deadlines};
use crate::runtime::background::leadership::Leadership;

const INTERVAL: Duration = Duration::from_millis(250);
/// The estimated size of a full page. A running array keeps as much again in the state, for the clients that follow it.
const PAGE_BYTES: u64 = 1 << 20;
/// The results of all arrays in the state, beyond which pages are stored before they are full.
const TOTAL_BYTES_MAX: u64 = 8 << 20;

pub struct ResultPager {
    pub raft: RaftNode,
    pub blobs: Arc<BlobAccess>,
    pub client: NodeClient,
}

impl ResultPager {
    pub async fn run(self) {
        let mut leadership = Leadership::new(self.raft.clone());
        loop {
            leadership.while_leading(self.lead()).await;
        }
    }

    async fn lead(&self) {
        loop {
            sleep(INTERVAL).await;
            for array in self.raft.read(|_, state| due_arrays(state)) {
                if let Err(error) = self.store_page(array).await {
                    tracing::warn!(%array, "cannot store results; retrying: {error:#}");
                }
            }
        }
    }

    async fn store_page(&self, array: JobId) -> anyhow::Result<()> {
        let found = self.raft.read(|_, state| {
            let tenant = state.job_record(array)?.terms.tenant.clone();
            Some((tenant, state.array(array)?.clone()))
        });
        let Some((tenant, run)) = found else {
            return Ok(());
        };
        let first = run.paged();
        let stored = self.blobs.new_files(move |files| {
            let mut bytes = 0;
            let results = run.unpaged.iter().take_while(|result| {
                bytes += result.bytes();
                bytes <= PAGE_BYTES
            });
            let results: Vec<_> = results.collect();
            Ok((
                files.add(&encode_page(&results), None)?,
                results.len() as u32,
            ))
        });
        let ((file, count), files) = stored.await?;
        let by = Uploader::Tenant(tenant);
        files
            .publish(&self.client, by, true, deadlines::COMMAND)
            .await?;
        let page = TaskVerb::Page {
            array,
            first,
            count,
            file,
        };
        self.client
            .propose(Body::Task(page), deadlines::COMMAND)
            .await?;
        Ok(())
    }
}

fn due_arrays(state: &State) -> Vec<JobId> {
    let large = state
        .arrays()
        .filter(|(_, run)| run.unpaged_bytes > UNPAGED_BYTES_MIN);
    let large = Vec::from_iter(large);
    let total: u64 = large.iter().map(|(_, run)| run.unpaged_bytes).sum();
    let due = large.into_iter().filter(|(array, run)| {
        let has_ended = state
            .job_record(*array)
            .is_some_and(|job| job.state.phase().is_final());
        has_ended
            || state.is_held_back(*array)
            || run.unpaged_bytes >= 2 * PAGE_BYTES
            || total > TOTAL_BYTES_MAX
    });
    due.map(|(array, _)| array).collect()
}
