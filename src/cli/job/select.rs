//! Selects jobs by the filters of `job list`, which `job cancel`, `job retry` and `job release` take too.

use std::time::Duration;

use clap::{Args, ValueEnum};
use riftmesh_api::answers::Envelope;
use riftmesh_api::client::AskError;
use riftmesh_api::filter::ListedJob;
use riftmesh_base::{ConfigurationName, JobId};
use riftmesh_statemachine::job::JobPhase;
use serde::de::IgnoredAny;

use super::KindArg;
use super::filter::{JobFilterArgs, parameter};
use crate::cli::common::nodes::fetch_named_member;
use crate::cli::common::query::AskArgs;
use crate::cli::common::values::parse_configuration;

/// The maximum number of jobs that a node returns in one list.
pub const LISTED_MAX: u32 = 1_000;

/// Lists of more jobs than this get [`LONG_LIST_DEADLINE`], because their payloads may take many megabytes.
const SHORT_LIST_MAX: u32 = 128;
const LONG_LIST_DEADLINE: Duration = Duration::from_secs(15);

type Jobs = Envelope<Vec<ListedJob>>;

/// Options that select jobs of the queue.
#[derive(Debug, Args)]
pub struct JobSelection {
    /// Only jobs of this kind
    #[arg(long)]
    kind: Option<KindArg>,
    /// Only jobs in this state: waiting, delayed, ready, running (or leased), cancelling, done, cancelled, dead
    #[arg(long)]
    pub state: Option<JobPhase>,
    /// Only jobs of this configuration, such as `hex8_2p`
    #[arg(long, value_parser = parse_configuration)]
    configuration: Option<ConfigurationName>,
    /// Only jobs that this node (name or id) runs; with --state, those that it ran last
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    pub filter: JobFilterArgs,
}

impl JobSelection {
    pub const OPTIONS: [&str; 6] = ["kind", "state", "configuration", "node", "tenant", "since"];

    /// Returns the state that the options select. A node alone selects the jobs that it runs.
    pub fn phase(&self) -> Option<JobPhase> {
        self.state.or(self.node.as_ref().map(|_| JobPhase::Leased))
    }

    /// Returns the newest jobs that are in `state` and meet the other options, and the next `before` if older jobs may
    /// match too.
    pub fn fetch(
        &self,
        ask: &AskArgs,
        state: Option<JobPhase>,
        before: Option<JobId>,
        limit: u32,
    ) -> Result<(Jobs, Option<JobId>), AskError> {
        let holder = self.node.as_ref();
        let holder = holder.map(|wanted| fetch_named_member(ask, wanted));
        let holder = holder.transpose()?.map(|member| member.node);
        let kind = self.kind.and_then(|kind| kind.to_possible_value());
        let configuration = self.configuration.as_ref();
        let parameters = parameter("kind", kind.as_ref().map(|kind| kind.get_name()))
            + &parameter("state", state)
            + &parameter("before", before)
            + &self.filter.parameters()
            + &parameter("configuration", configuration)
            + &parameter("node", holder);
        let envelope = fetch_page(ask, limit, &parameters)?;
        let jobs = &envelope.answer;
        let last = jobs.last().map(|job| job.record.id);
        let unread = last.filter(|_| jobs.len() >= limit as usize);
        Ok((envelope, unread))
    }
}

fn fetch_page(ask: &AskArgs, limit: u32, parameters: &str) -> Result<Jobs, AskError> {
    let path = format!("/v1/jobs?limit={limit}{parameters}");
    let client = ask.client();
    if limit <= SHORT_LIST_MAX {
        return client.get(&path);
    }
    // Find a live node first, so that a frozen node does not use up the long deadline.
    let (_, node) = client.get_and_pin::<IgnoredAny>("/v1/jobs?limit=1")?;
    node.get_within(&path, LONG_LIST_DEADLINE)
}
