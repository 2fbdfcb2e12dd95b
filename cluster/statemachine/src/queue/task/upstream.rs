//! What a worker may know of the jobs whose outputs its own job takes as inputs.

use std::sync::Arc;

use riftmesh_base::{BlobHash, JobId, NodeId};
use serde::{Deserialize, Serialize};

use super::{ArrayPart, MemberEnding, TaskEnding};
use crate::queue::job::{JobPhase, StoredJob};
use crate::state::State;

/// The most results that are sent at once. More do not stay in the state for long.
const SENT_BYTES_MAX: u64 = 2 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpstreamResults {
    Single(Box<TaskEnding>),
    /// The files with older results, which may also have those of other members, and the newer ones.
    Members(Vec<BlobHash>, Vec<Arc<MemberEnding>>),
    /// The results are on their way to files, or the asker has yet to get its lease back. It must ask again.
    Later,
    /// The job has been deleted.
    Gone,
}

impl State {
    /// Returns the results behind the input at `position` of a job that `node` holds.
    pub fn upstream_results(&self, node: NodeId, job: JobId, position: usize) -> UpstreamResults {
        let is_held = |job: &&StoredJob| job.state.lease().is_some_and(|lease| lease.node == node);
        let Some(record) = self.queue.get(job).filter(is_held) else {
            return UpstreamResults::Later;
        };
        let found = || {
            let input = record.spec.setup.as_ref()?.inputs.get(position)?;
            let source = self.queue.get(input.from?)?;
            let Some(part) = input.part else {
                return source.ending.clone().map(UpstreamResults::Single);
            };
            let run = self.array(source.id)?;
            let (low, high) = match part {
                ArrayPart::Whole if run.unpaged_bytes > SENT_BYTES_MAX => {
                    return Some(UpstreamResults::Later);
                }
                ArrayPart::Whole => (0, u32::MAX),
                ArrayPart::Member(index) => (index, index),
            };
            let pages = run.pages.iter();
            let pages = pages.filter(|page| page.indexes.0 <= high && low <= page.indexes.1);
            let newer = run.unpaged.iter().filter(|it| it.phase == JobPhase::Done);
            let newer = newer.filter(|it| (low..=high).contains(&it.index)).cloned();
            let pages = pages.map(|page| page.file).collect();
            Some(UpstreamResults::Members(pages, newer.collect()))
        };
        found().unwrap_or(UpstreamResults::Gone)
    }
}
