//! Filters and formats the members of the mesh.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use riftmesh_api::answers::{Envelope, MemberAnswer, ReportAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::Role;

use super::values::RoleArg;
use crate::output::{joined, non_empty, tally};

/// Options that select members. An omitted option matches every member.
#[derive(Debug, Clone, Default, Args)]
pub struct MemberFilter {
    /// Only nodes in these states
    #[arg(long, value_enum, value_delimiter = ',')]
    state: Vec<StateArg>,
    /// Only nodes with this role
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// Only nodes with all of these labels
    #[arg(long, value_delimiter = ',')]
    label: Vec<String>,
    /// Only nodes in these zones
    #[arg(long, value_delimiter = ',')]
    zone: Vec<String>,
    /// Only nodes whose name contains this text
    #[arg(long)]
    name: Option<String>,
    /// Only nodes that are draining (getting no new jobs)
    #[arg(long)]
    draining: bool,
}

/// Counts the members that are up by their version.
pub fn builds(members: &[MemberAnswer]) -> BTreeMap<&str, usize> {
    let up = members.iter().filter(|member| member.state == "up");
    tally(up.filter_map(|member| member.version.as_deref()))
}

impl MemberFilter {
    pub fn admits(&self, member: &MemberAnswer) -> bool {
        let role = self.role.map(Role::from);
        let mut states = self.state.iter().filter_map(ValueEnum::to_possible_value);
        (self.state.is_empty() || states.any(|state| state.get_name() == member.state))
            && role.is_none_or(|role| member.role == Some(role))
            && self.label.iter().all(|label| member.labels.contains(label))
            && (self.zone.is_empty() || member.zone.iter().any(|zone| self.zone.contains(zone)))
            && self.name.iter().all(|part| member.name.contains(part))
            && (!self.draining || member.draining)
    }
}

/// States as `members` shows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StateArg {
    /// Responding
    Up,
    /// Missed a recent probe
    Suspect,
    /// Stopped responding
    Down,
    /// Announced that it was leaving
    Left,
    /// Registered in the cluster, but never seen by gossip
    Unknown,
}

pub fn fetch_filtered_members(
    client: &ApiClient,
    filter: &MemberFilter,
) -> Result<Envelope<Vec<MemberAnswer>>, AskError> {
    let mut envelope: Envelope<Vec<MemberAnswer>> = client.get("/v1/members")?;
    envelope.answer.retain(|member| filter.admits(member));
    Ok(envelope)
}

pub fn format_address(member: &MemberAnswer) -> String {
    match &member.relay {
        Some(relay) => format!("through {relay}"),
        None => member.address.clone(),
    }
}

pub fn format_state(member: &MemberAnswer) -> String {
    match (member.draining, member.jobs) {
        (false, _) => member.state.clone(),
        (true, 0) => format!("{}, drained", member.state),
        (true, _) => format!("{}, draining", member.state),
    }
}

pub fn load(reported: &ReportAnswer) -> String {
    let load = &reported.report.load;
    let memory = 100 * u64::from(load.memory_used_mib) / u64::from(load.memory_mib.max(1));
    format!("{}% mem {memory}%", load.cpu_percent)
}

/// Formats the GPUs grouped by model, such as `8x NVIDIA H200`.
pub fn devices(reported: &ReportAnswer) -> Option<String> {
    let models = reported.report.devices.iter().map(|device| &device.model);
    let text = |(model, count)| format!("{count}x {model}");
    non_empty(&joined(tally(models).into_iter().map(text), ", "))
}
