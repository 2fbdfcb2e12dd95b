//! Finds, filters and formats the members of the mesh.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use riftmesh_api::answers::{Envelope, MemberAnswer, ReportAnswer};
use riftmesh_api::client::{ApiClient, AskError};
use riftmesh_base::{NodeId, Role};

use super::query::{AskArgs, missing};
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
    pub fn fetch(&self, client: &ApiClient) -> Result<MemberList, AskError> {
        let mut members: MemberList = client.get("/v1/members")?;
        members.answer.retain(|member| self.admits(member));
        Ok(members)
    }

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
    let models = models.filter(|model| !model.is_empty());
    let text = |(model, count)| format!("{count}x {model}");
    non_empty(&joined(tally(models).into_iter().map(text), ", "))
}

pub struct ResolvedNode {
    pub node: NodeId,
    /// The member record, or `None` if the node was given by id and is not listed.
    pub member: Option<MemberAnswer>,
    /// The id and state of every node that matches the name.
    matching: Vec<String>,
}

impl ResolvedNode {
    /// Fails if several nodes match. Removal is irreversible, and the user may mean a dead node as well as the live
    /// node of the same name.
    pub fn check_unambiguous(&self) -> Result<(), String> {
        if self.matching.len() < 2 {
            return Ok(());
        }
        Err(format!(
            "that may be {}; give the id of the node to remove",
            self.matching.join(" or ")
        ))
    }

    /// Returns the node's id and address, if it is able to replicate the log.
    pub fn to_add(&self) -> Result<(NodeId, String), String> {
        let Some(member) = &self.member else {
            return Err(format!(
                "the mesh does not know {}; start it with `riftmesh node run --role voter` and this cluster's seeds first",
                self.node
            ));
        };
        let (name, state) = (&member.name, &member.state);
        if member.role == Some(Role::Worker) {
            return Err(format!(
                "{name} runs as a worker and keeps no log; stop it and start it with `--role voter`"
            ));
        }
        if state != "up" {
            return Err(format!(
                "{name} is {state}; it can only be added while it runs"
            ));
        }
        Ok((self.node, member.address.clone()))
    }
}

/// Finds a node by its name, its id, or an id prefix of at least six digits.
pub fn find(wanted: &str, members: Vec<MemberAnswer>) -> Result<ResolvedNode, String> {
    let by_id = |member: &MemberAnswer| {
        wanted.len() >= 6 && member.node.to_string().starts_with(&wanted.to_lowercase())
    };
    let names = joined(members.iter().map(|member| &member.name), ", ");
    let mut matching = members;
    matching.retain(|member| member.name == wanted || by_id(member));
    let described = |member: &MemberAnswer| format!("{} ({})", member.node, member.state);
    let described: Vec<String> = matching.iter().map(described).collect();
    // A node that rejoins with a new id leaves an old record with the same name in the roster.
    if matching.iter().any(|member| member.state == "up") {
        matching.retain(|member| member.state == "up");
    }
    if matching.len() > 1 {
        return Err(format!(
            "more than one node is called `{wanted}`; give its id (`riftmesh members --json`)"
        ));
    }
    let member = matching.pop();
    let node = member.as_ref().map(|it| it.node).or(wanted.parse().ok());
    let unknown = || format!("no node is called `{wanted}`; these are known: {names}");
    Ok(ResolvedNode {
        node: node.ok_or_else(unknown)?,
        member,
        matching: described,
    })
}

pub type MemberList = Envelope<Vec<MemberAnswer>>;

pub fn fetch_members(ask: &AskArgs) -> Result<MemberList, AskError> {
    ask.client().get("/v1/members")
}

/// Fetches the member whose name or id prefix is `wanted`.
pub fn fetch_named_member(ask: &AskArgs, wanted: &str) -> Result<MemberAnswer, AskError> {
    find_member(wanted, &fetch_members(ask)?)
}

pub fn find_member(wanted: &str, members: &MemberList) -> Result<MemberAnswer, AskError> {
    let unknown = || AskError::Refused(format!("the cluster does not know node {wanted}"));
    resolve(wanted, members)?.member.ok_or_else(unknown)
}

/// Like [`find`], but a failure is final only if a quorum has confirmed the list.
pub fn resolve(wanted: &str, members: &MemberList) -> Result<ResolvedNode, AskError> {
    find(wanted, members.answer.clone()).map_err(|why| missing(members, why))
}

/// True unless gossip has lost the member.
pub fn is_running(member: &MemberAnswer) -> bool {
    matches!(member.state.as_str(), "up" | "suspect")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, name: &str, role: Role, state: &str) -> MemberAnswer {
        let member = serde_json::json!({
            "node": NodeId(node), "name": name, "role": role, "state": state, "draining": false,
            "address": format!("10.0.0.{}:7700", node & 0xff), "labels": [], "slots": 0, "jobs": 0,
        });
        serde_json::from_value(member).unwrap()
    }

    fn mesh() -> Vec<MemberAnswer> {
        vec![
            member(0xabcd_ef00_0000_0001, "a", Role::Voter, "up"),
            member(0xabcd_ef00_0000_0002, "b", Role::Voter, "down"),
            member(3, "b", Role::Voter, "up"),
            member(4, "w", Role::Worker, "up"),
            member(5, "c", Role::Voter, "down"),
        ]
    }

    /// A node is found by name, id or id prefix. If two nodes share a name, the live node is chosen.
    #[test]
    fn nodes_are_found() {
        let found = |wanted| find(wanted, mesh()).map(|found| found.node);
        assert_eq!(found("a"), Ok(NodeId(0xabcd_ef00_0000_0001)));
        assert_eq!(found("b"), Ok(NodeId(3)));
        assert_eq!(found("abcdef0000000002"), Ok(NodeId(0xabcd_ef00_0000_0002)));
        assert_eq!(found("00000000000000ff"), Ok(NodeId(0xff)));
        let alone = |wanted| find(wanted, mesh()).unwrap().check_unambiguous();
        assert!(alone("a").is_ok() && alone("abcdef0000000002").is_ok());
        let either = alone("b").unwrap_err();
        assert!(
            either.contains("abcdef0000000002 (down) or 0000000000000003 (up)"),
            "{either}"
        );
        let nobody = found("zz").unwrap_err();
        assert!(
            nobody.contains("`zz`") && nobody.contains("a, b, b, w, c"),
            "{nobody}"
        );
    }

    #[test]
    fn only_a_running_voter_can_be_added() {
        let to_add = |wanted| find(wanted, mesh()).unwrap().to_add();
        assert_eq!(to_add("a").unwrap().1, "10.0.0.1:7700");
        assert!(to_add("w").unwrap_err().contains("--role voter"));
        assert!(to_add("c").unwrap_err().contains("is down"));
        assert!(to_add("00000000000000ff").unwrap_err().contains("node run"));
    }
}
