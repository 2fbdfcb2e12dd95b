//! Selects the jobs of a list, and splits it into pages that fit in one message between nodes.

use std::sync::Arc;

use riftmesh_api::filter::{JobListQuery, ListFilter, ListedJob, last_node};
use riftmesh_base::JobId;
use riftmesh_base::limits::MESSAGE_BYTES_MAX;
use riftmesh_raft::RaftNode;
use riftmesh_statemachine::job::{JobKind, JobPhase, JobRecord, StoredJob};
use riftmesh_statemachine::query::JobFilter;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use super::{JOBS_LISTED_MAX, records};
use crate::sessions::LiveProgress;
use riftmesh_httpd::answer::AnswerError;

/// A page ends with the job that reaches this size.
const PAGE_BYTES: usize = MESSAGE_BYTES_MAX / 4;

/// A job whose record is shared and not copied, because payloads can be large. It is rendered when it is written.
pub struct SharedRecord {
    record: Arc<StoredJob>,
    progress: (u64, u64),
}

impl Serialize for SharedRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (rendered, progress) = (self.record.rendered(), self.progress);
        rendered
            .map(|record| JobRecord { progress, ..record })
            .serialize(serializer)
    }
}

type SharedJob = ListedJob<SharedRecord>;

pub fn unfiltered_query(
    kind: Option<JobKind>,
    state: Option<&str>,
    limit: u32,
) -> Result<JobListQuery, AnswerError> {
    let state = state.map(phase_named).transpose()?;
    Ok(JobListQuery {
        filter: ListFilter {
            kind,
            state,
            ..ListFilter::default()
        },
        before: None,
        limit,
    })
}

fn phase_named(name: &str) -> Result<JobPhase, AnswerError> {
    let named = JobPhase::ALL
        .into_iter()
        .find(|phase| phase.to_string() == name);
    named.ok_or_else(|| {
        let names: Vec<_> = JobPhase::ALL.iter().map(ToString::to_string).collect();
        AnswerError::Invalid(format!(
            "`{name}` is not a job state; expected one of: {}",
            names.join(", ")
        ))
    })
}

/// Returns the matching jobs, newest first. Tenant, node and date have no index, so a search by them may scan the
/// queue.
pub fn select(
    raft: &RaftNode,
    progress: &LiveProgress,
    query: &JobListQuery,
) -> Result<Vec<SharedJob>, AnswerError> {
    let indexed = JobFilter {
        phase: query.filter.state,
        kind: query.filter.kind,
        configuration: query.filter.configuration.clone(),
        node: None,
        before: query.before,
        limit: usize::MAX,
    };
    raft.read(|_, state| {
        let filter = query.filter.resolve(state).map_err(AnswerError::Invalid)?;
        let jobs = state.shared_jobs(&indexed);
        let jobs = jobs.filter(|job| filter.admits(job, last_node(state, job)));
        let listed = jobs.map(|record| ListedJob {
            submitted_date: records::date(state, record.submitted),
            changed_date: records::date(state, record.changed),
            record: SharedRecord {
                progress: progress.of(&record),
                record,
            },
        });
        Ok(listed
            .take(query.limit.min(JOBS_LISTED_MAX) as usize)
            .collect())
    })
}

/// One page of a job list, newest first.
#[derive(Default, Serialize, Deserialize)]
pub struct JobPage {
    /// The jobs as JSON, so that a worker passes on fields that it does not know.
    pub jobs: Vec<Box<RawValue>>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<JobId>,
}

impl JobPage {
    pub fn first(jobs: &[SharedJob]) -> serde_json::Result<Self> {
        let (mut page, mut bytes) = (Self::default(), 0);
        for job in jobs {
            let json = to_raw_value(job)?;
            bytes += json.get().len();
            page.jobs.push(json);
            if bytes >= PAGE_BYTES && page.jobs.len() < jobs.len() {
                page.next = Some(job.record.record.id);
                break;
            }
        }
        Ok(page)
    }
}
