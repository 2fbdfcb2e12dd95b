//! Filters for lists of jobs and for events.

use riftmesh_base::{ConfigurationName, JobId, Millis, NodeId};
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobKind, JobPhase, JobRecord, StoredJob};
use schemars::JsonSchema;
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

/// A job in a list: its record with dates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedJob<R = JobRecord> {
    /// The record as stored in the state.
    #[serde(flatten)]
    pub record: R,
    /// The submission time, as RFC 3339.
    pub submitted_date: Option<String>,
    /// The time of the last state change, as RFC 3339.
    pub changed_date: Option<String>,
}

/// A [`ListFilter`] whose node and date have been looked up in a state.
#[derive(Debug, Clone)]
pub struct ResolvedFilter {
    /// The conditions as they were given.
    pub given: ListFilter,
    /// The nodes that have the given name or id.
    nodes: Option<Vec<NodeId>>,
    /// The given date in cluster time, or zero.
    pub since: Millis,
}

impl ListFilter {
    /// Looks up the node and the date.
    ///
    /// # Errors
    /// Fails if no node has the name.
    pub fn resolve(&self, state: &State) -> Result<ResolvedFilter, String> {
        let nodes = self.node.as_deref().map(|node| nodes_called(state, node));
        let since = self.since.map(|date| cluster_time(state, date));
        Ok(ResolvedFilter {
            given: self.clone(),
            nodes: nodes.transpose()?,
            since: since.unwrap_or_default(),
        })
    }
}

impl ResolvedFilter {
    /// True if a job with this [`last_node`] meets all conditions.
    pub fn admits(&self, job: &StoredJob, node: Option<NodeId>) -> bool {
        self.admits_spec(job)
            && self.admits_node(node)
            && meets(self.given.state, Some(job.state.phase()))
            && job.changed >= self.since
    }

    /// True if the job's kind, configuration and tenant, which never change, meet the conditions.
    pub fn admits_spec(&self, job: &StoredJob) -> bool {
        meets(self.given.kind, job.spec.kind())
            && meets(self.given.configuration.as_ref(), job.spec.configuration())
            && meets(self.given.tenant.as_ref(), Some(&job.terms.tenant))
    }

    /// True if `node` meets the condition on nodes.
    pub fn admits_node(&self, node: Option<NodeId>) -> bool {
        let nodes = self.nodes.as_ref();
        nodes.is_none_or(|nodes| node.is_some_and(|node| nodes.contains(&node)))
    }
}

/// True if nothing is wanted or the actual value is the wanted one.
pub fn meets<T: PartialEq>(wanted: Option<T>, actual: Option<T>) -> bool {
    wanted.is_none_or(|wanted| actual.is_some_and(|actual| actual == wanted))
}

/// Returns the node that runs the job, or else the node of its last attempt that the state retains.
pub fn last_node(state: &State, job: &StoredJob) -> Option<NodeId> {
    let holder = job.state.lease().map(|lease| lease.node);
    holder.or_else(|| Some(state.attempts(job.id).last()?.node))
}

fn nodes_called(state: &State, name: &str) -> Result<Vec<NodeId>, String> {
    let roster = state.roster().into_iter().map(|row| row.node.record);
    let named = roster.filter(|node| node.name == name).map(|node| node.id);
    // An id is accepted as it is, because its node may have left.
    let nodes: Vec<_> = named.chain(name.parse::<NodeId>().ok()).collect();
    match nodes.is_empty() {
        true => Err(format!(
            "no node in the roster is called `{name}`; `riftmesh node list` shows names and ids"
        )),
        false => Ok(nodes),
    }
}

/// Returns the first cluster time whose date is not before `date`.
fn cluster_time(state: &State, date: Millis) -> Millis {
    let (mut low, mut high) = (0, state.now().0 + 1);
    while low < high {
        let middle = u64::midpoint(low, high);
        match state.date_of(Millis(middle)) < Some(date) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Millis(low)
}
