//! Fetches the parts of a diagnosis in parallel, within one deadline.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use riftmesh_api::answers::{Envelope, MemberAnswer};
use riftmesh_api::client::{ApiClient, RatePatience};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::diagnosis::NodeDiagnosis;
use riftmesh_base::NodeId;
use riftmesh_base::time::wall_clock;
use riftmesh_node::runtime::logging::redact::{REDACTED, redact};
use riftmesh_node::runtime::settings::SettingRegistry;
use riftmesh_selfplay::workload::settings;
use serde::Serialize;
use serde_json::{Value, json};

use super::archive::DiagnosisArchive;

/// The time for all requests.
pub const DEADLINE: Duration = Duration::from_secs(25);
/// Longer than a voter waits for a node, so that its explanation arrives.
const REQUEST_DEADLINE: Duration = Duration::from_secs(7);
const PARALLEL_REQUESTS: usize = 16;
/// The routes below `/v1` that describe the cluster.
const CLUSTER_PARTS: [&str; 7] = [
    "status",
    "quorum",
    "queue",
    "jobs",
    "settings",
    "locks",
    "certificates",
];

#[derive(Debug, Serialize)]
pub struct DiagnosisSummary {
    pub date: Option<String>,
    /// The name of the node that was asked.
    pub through: String,
    pub nodes: usize,
    pub answered: usize,
    /// The reason for each part that could not be fetched.
    pub missing: BTreeMap<String, String>,
}

enum Part<'a> {
    Cluster(&'static str),
    Node(&'a MemberAnswer),
}

enum Content {
    Cluster(Envelope<Value>),
    Node(Box<NodeDiagnosis>),
}

/// Fills the archive. Only a failure to write it is an error.
pub fn collect(
    voter: &ApiClient,
    mut members: Envelope<Vec<MemberAnswer>>,
    began: Instant,
    archive: &mut DiagnosisArchive,
) -> io::Result<DiagnosisSummary> {
    // Silent nodes come last, so that they do not use up the time of the others.
    members.answer.sort_by_key(|member| member.state != "up");
    let mut parts = Vec::from(CLUSTER_PARTS.map(Part::Cluster));
    parts.extend(members.answer.iter().map(Part::Node));
    let mut summary = DiagnosisSummary {
        date: rfc3339(wall_clock()),
        through: members.name,
        nodes: members.answer.len(),
        answered: 0,
        missing: BTreeMap::new(),
    };
    let next = AtomicUsize::new(0);
    let take = || parts.get(next.fetch_add(1, Ordering::Relaxed));
    std::thread::scope(|scope| {
        let (sender, fetched) = sync_channel(0);
        for sender in std::iter::repeat_n(sender, PARALLEL_REQUESTS) {
            scope.spawn(move || {
                while let Some(part) = take() {
                    if sender.send((part, part.fetch(voter, began))).is_err() {
                        break;
                    }
                }
            });
        }
        let mut fetched = fetched.into_iter();
        fetched.try_for_each(|(part, content)| part.store(content, archive, &mut summary))
    })?;
    archive.add_json("summary.json", &summary)?;
    Ok(summary)
}

impl Part<'_> {
    fn fetch(&self, voter: &ApiClient, began: Instant) -> Result<Content, String> {
        let left = DEADLINE
            .saturating_sub(began.elapsed())
            .min(REQUEST_DEADLINE);
        if left.is_zero() {
            return Err("not asked, because the time was up".to_owned());
        }
        let spare = DEADLINE.saturating_sub(began.elapsed() + left);
        let voter = voter
            .clone()
            .with_patience(Some(RatePatience::new(spare, spare, |_| ())));
        let content = match self {
            Self::Cluster(name) => voter
                .get_within(&format!("/v1/{name}"), left)
                .map(Content::Cluster),
            Self::Node(member) => voter
                .get_within(&format!("/v1/nodes/{}/diagnosis", member.node), left)
                .map(|envelope| Content::Node(envelope.answer)),
        };
        content.map_err(|error| error.to_string().replace("\n ", "").replace('\n', " "))
    }

    fn store(
        &self,
        content: Result<Content, String>,
        archive: &mut DiagnosisArchive,
        summary: &mut DiagnosisSummary,
    ) -> io::Result<()> {
        let path = match self {
            Self::Cluster(name) => format!("cluster/{name}"),
            Self::Node(member) => {
                let folder = node_folder(&member.name, member.node);
                archive.add_json(&format!("{folder}/member.json"), member)?;
                folder
            }
        };
        match content {
            Ok(Content::Cluster(mut envelope)) => {
                let items = envelope.answer.as_array_mut().into_iter().flatten();
                let registry = settings();
                items.for_each(|item| remove_user_data(item, &registry));
                archive.add_json(&format!("{path}.json"), &envelope)
            }
            Ok(Content::Node(node)) => {
                summary.answered += 1;
                if let Some(error) = node.events_error.clone() {
                    summary.missing.insert(format!("{path}/events"), error);
                }
                store_node(&path, &node, archive)
            }
            Err(reason) => {
                archive.add_lines(&format!("{path}/missing.txt"), [&reason])?;
                summary.missing.insert(path, reason);
                Ok(())
            }
        }
    }
}

fn store_node(
    folder: &str,
    node: &NodeDiagnosis,
    archive: &mut DiagnosisArchive,
) -> io::Result<()> {
    archive.add_json(&format!("{folder}/state.json"), &node.state)?;
    archive.add_json(&format!("{folder}/options.json"), &node.options)?;
    archive.add_lines(&format!("{folder}/metrics.txt"), [node.metrics.trim_end()])?;
    archive.add_lines(&format!("{folder}/log.txt"), &node.log)?;
    if !node.events.is_empty() {
        let events = node.events.iter().map(|event| json!(event).to_string());
        archive.add_lines(&format!("{folder}/events.ndjson"), events)?;
    }
    Ok(())
}

/// Nodes choose their own names, which need be neither unique nor safe in a path.
fn node_folder(name: &str, id: NodeId) -> String {
    let name = redact(name).replace(|c: char| !c.is_alphanumeric(), "-");
    format!("nodes/{name}-{id}")
}

/// Removes a job's payload, or the value of a secret or unknown setting, which may hold a user's secret.
fn remove_user_data(item: &mut Value, registry: &SettingRegistry) {
    let key = item["key"].as_str().unwrap_or_default();
    if registry.get(key).is_some_and(|spec| !spec.is_secret) {
        return;
    }
    for field in ["/value", "/spec/payload"] {
        if let Some(value) = item.pointer_mut(field) {
            *value = REDACTED.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_name_cannot_leave_its_folder() {
        assert_eq!(
            node_folder("../a/b", NodeId(1)),
            "nodes/---a-b-0000000000000001"
        );
    }
}
