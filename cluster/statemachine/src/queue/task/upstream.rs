//! What a worker may know of the jobs whose outputs its own job takes as inputs.

use std::sync::Arc;

use riftmesh_base::{BlobHash, JobId, NodeId};
use serde::{Deserialize, Serialize};

use super::{ArrayPart, MemberEnding, TaskEnding, TaskInput};
use crate::queue::job::JobPhase;
use crate::state::State;

/// The most results that are sent at once. More do not stay in the state for long.
const SENT_BYTES_MAX: u64 = 2 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpstreamResults {
    Single(Box<TaskEnding>),
    /// The files with older results, which may also have those of other members, and the newer ones.
    Members(Vec<BlobHash>, Vec<Arc<MemberEnding>>),
    /// The results are on their way to files, so the worker must ask again.
    Moving,
    /// The job has been deleted, or the asker does not hold a job that names it.
    Gone,
}

impl State {
    /// Returns the results behind the input at `position` of a job that `node` holds.
    pub fn upstream_results(&self, node: NodeId, job: JobId, position: usize) -> UpstreamResults {
        let found = || {
            let record = self.queue.get(job)?;
            record.state.lease().filter(|lease| lease.node == node)?;
            let input = record.spec.setup.as_ref()?.inputs.get(position)?;
            let source = self.queue.get(input.from?)?;
            let Some(part) = input.part else {
                return source.ending.clone().map(UpstreamResults::Single);
            };
            let run = self.array(source.id)?;
            let (low, high) = match part {
                ArrayPart::Whole if run.unpaged_bytes > SENT_BYTES_MAX => {
                    return Some(UpstreamResults::Moving);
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

    /// True if the input is an array, or a member of one, that keeps this file.
    pub(super) fn is_in_array(&self, tenant: &str, input: &TaskInput, file: BlobHash) -> bool {
        let run = input.from.and_then(|from| self.array(from));
        run.is_some_and(|run| {
            // Below level 10, an array lists its members' folders without their pieces.
            let has_it = |kept: &BlobHash| self.with_pieces(tenant, *kept).any(|it| it == file);
            run.files.contains(&file) || run.files.iter().any(has_it)
        })
    }
}
