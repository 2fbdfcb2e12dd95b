//! Finds jobs by their id or by filters, whether they are built in, tasks, arrays or members.

use std::time::Duration;

use clap::{Args, ValueEnum};
use riftmesh_api::answers::{AnyJob, Envelope};
use riftmesh_api::client::{ApiClient, AskError, CallFailure};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::tasks::{TaskFilter, TaskRef};
use riftmesh_base::{ConfigurationName, JobId, Millis};
use riftmesh_statemachine::job::JobPhase;
use riftmesh_userio::time::parse_moment;
use serde::de::IgnoredAny;

use super::{KindArg, task};
use crate::cli::common::members::fetch_named_member;
use crate::cli::common::query::{AskArgs, parameter};
use crate::cli::common::values::parse_configuration;
use crate::output::eprint_line;

/// The maximum number of jobs that a node returns in one list.
pub const LISTED_MAX: u32 = 1_000;

/// Lists of more jobs than this get [`LONG_LIST_DEADLINE`], because their payloads may take many megabytes.
const SHORT_LIST_MAX: u32 = 128;
const LONG_LIST_DEADLINE: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Default, Args)]
pub struct JobFilterArgs {
    /// Only built-in jobs of this kind
    #[arg(long)]
    kind: Option<KindArg>,
    /// Only jobs in this state: waiting, delayed, ready, running (or leased), cancelling, done, cancelled, dead
    #[arg(long)]
    pub state: Option<JobPhase>,
    /// Only built-in jobs of this configuration, such as `hex8_2p`
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Only jobs that this node (name or id) runs; with --state or in the history, those that it ran last
    #[arg(long)]
    pub node: Option<String>,
    /// Only jobs of this tenant; "" is the default tenant
    #[arg(long)]
    pub tenant: Option<String>,
    /// Only jobs that last changed since this time, such as `2h`, `03:00` or `2026-12-24`
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<Millis>,
}

impl JobFilterArgs {
    pub fn admits_tasks(&self) -> bool {
        self.kind.is_none() && self.configuration.is_none()
    }

    /// Returns the options as a continuation of a query string.
    pub fn parameters(&self) -> String {
        let kind = self.kind.and_then(|kind| kind.to_possible_value());
        [
            parameter("kind", kind.as_ref().map(|kind| kind.get_name())),
            parameter("state", self.state),
            parameter("configuration", self.configuration.as_ref()),
            parameter("node", self.node.as_ref()),
            parameter("tenant", self.tenant.as_ref()),
            parameter("since", self.since.and_then(rfc3339)),
        ]
        .concat()
    }
}

#[derive(Debug, Clone, Args)]
pub struct JobSelection {
    #[command(flatten)]
    pub filter: JobFilterArgs,
    /// Only jobs of the task with this name
    #[arg(long, value_name = "NAME", conflicts_with_all = ["kind", "configuration"])]
    task: Option<String>,
    /// Only tasks and arrays
    #[arg(long, conflicts_with_all = ["kind", "configuration"])]
    tasks: bool,
}

impl JobSelection {
    pub const OPTIONS: [&str; 8] = [
        "kind",
        "state",
        "configuration",
        "node",
        "tenant",
        "since",
        "task",
        "tasks",
    ];

    pub fn names_tasks(&self) -> bool {
        self.tasks || self.task.is_some()
    }

    pub fn resolved(&self, ask: &AskArgs) -> Result<Self, AskError> {
        let mut resolved = self.clone();
        if let Some(node) = &mut resolved.filter.node {
            *node = fetch_named_member(ask, node)?.node.to_string();
        }
        Ok(resolved)
    }

    /// Returns the request for a page that has no built-in jobs.
    pub fn of_tasks(self, before: Option<JobId>, limit: u32) -> TaskFilter {
        let (given, mut filter) = (self.filter, TaskFilter::default());
        (filter.task, filter.tenant) = (self.task, given.tenant);
        (filter.state, filter.node) = (given.state, given.node);
        filter.since = given.since.and_then(rfc3339);
        (filter.before, filter.limit) = (before, Some(limit as usize));
        filter
    }
}

pub fn find(ask: &AskArgs, job: TaskRef) -> Result<Envelope<AnyJob>, AskError> {
    let mut found = ask.client().with_tasks().get(&format!("/v1/jobs/{job}"))?;
    if let AnyJob::Task(job) = &mut found.answer
        && job.result_in_file
    {
        **job = task::client(ask).with_result((**job).clone())?;
    }
    Ok(found)
}

/// Reads with a client that also asks for tasks, if they are wanted. Built-in jobs can be listed at a worker and
/// without a quorum too, so it then reads only those, and says so.
pub fn read_jobs<T>(
    ask: &AskArgs,
    wants_tasks: bool,
    read: impl Fn(ApiClient) -> Result<T, AskError>,
) -> Result<T, AskError> {
    if !wants_tasks {
        return read(ask.client());
    }
    match read(ask.client().with_tasks()) {
        Err(why @ CallFailure::Unavailable(_)) => {
            read(ask.client()).inspect(|_| eprint_line(&format!("tasks are left out: {why}")))
        }
        all => all,
    }
}

/// Returns the newest jobs that meet the filters. A page with fewer than `limit` is the last.
pub fn fetch_page(
    client: &ApiClient,
    filter: &JobFilterArgs,
    before: Option<JobId>,
    limit: u32,
) -> Result<Envelope<Vec<AnyJob>>, AskError> {
    let path = format!(
        "/v1/jobs?limit={limit}{}{}",
        filter.parameters(),
        parameter("before", before)
    );
    if limit <= SHORT_LIST_MAX {
        return client.get(&path);
    }
    // Find a live node first, so that a frozen node does not use up the long deadline.
    let (_, node) = client.get_and_pin::<IgnoredAny>("/v1/jobs?limit=1")?;
    node.get_within(&path, LONG_LIST_DEADLINE)
}
