//! Splits a job list into pages that fit in one message between nodes.

use std::sync::Arc;

use riftmesh_base::JobId;
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_statemachine::job::StoredJob;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

/// A page ends with the job that reaches this size.
const PAGE_BYTES: usize = MESSAGE_BYTES_MAX / 4;

/// One page of a job list, newest first.
#[derive(Default, Serialize, Deserialize)]
pub struct JobPage {
    /// The jobs as JSON, so that a worker passes on fields that it does not know.
    pub jobs: Vec<Box<RawValue>>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<JobId>,
}

impl JobPage {
    /// Returns the first page of `jobs`.
    pub fn first(jobs: &[Arc<StoredJob>]) -> serde_json::Result<Self> {
        let (mut page, mut bytes) = (Self::default(), 0);
        for job in jobs {
            let json = to_raw_value(job.as_ref())?;
            bytes += json.get().len();
            page.jobs.push(json);
            if bytes >= PAGE_BYTES && page.jobs.len() < jobs.len() {
                page.next = Some(job.id);
                break;
            }
        }
        Ok(page)
    }
}
