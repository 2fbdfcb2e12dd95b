//! Filters for lists of jobs and for events.

use riftmesh_base::{ConfigurationName, JobId, Millis};
use riftmesh_statemachine::job::{JobKind, JobPhase};
use serde::{Deserialize, Serialize};

/// The conditions that a job or event must meet. `None` admits everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListFilter {
    /// The job's kind.
    pub kind: Option<JobKind>,
    /// The job's state.
    pub state: Option<JobPhase>,
    /// The configuration.
    pub configuration: Option<ConfigurationName>,
    /// The job's tenant; empty for the default tenant.
    pub tenant: Option<String>,
    /// The name or id of the node that runs the job or ran it last.
    pub node: Option<String>,
    /// The earliest time of the last change, in milliseconds since the Unix epoch.
    pub since: Option<Millis>,
}

/// A request for jobs, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobListQuery {
    /// The conditions on the jobs.
    pub filter: ListFilter,
    /// Selects only jobs older than this job.
    pub before: Option<JobId>,
    /// The maximum number of jobs.
    pub limit: u32,
}

/// True if nothing is wanted or the actual value is the wanted one.
pub fn meets<T: PartialEq>(wanted: Option<T>, actual: Option<T>) -> bool {
    wanted.is_none_or(|wanted| actual.is_some_and(|actual| actual == wanted))
}
