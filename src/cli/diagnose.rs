//! `diagnose`: collects the state of the cluster and of every node into one archive.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use riftmesh_api::answers::{Envelope, MemberAnswer};
use riftmesh_api::client::{ApiClient, RatePatience};
use riftmesh_api::dates::rfc3339;
use riftmesh_api::diagnosis::NodeDiagnosis;
use riftmesh_base::text::printable;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{NodeId, Role};
use riftmesh_node::runtime::logging::redact::{REDACTED, redact};
use riftmesh_node::runtime::settings::SettingRegistry;
use riftmesh_selfplay::workload::settings;
use riftmesh_userio::output::{OutputFile, Replace};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::Exit;
use crate::cli::common::members::MemberList;
use crate::cli::common::query::AskArgs;
use crate::output::{count, eprint_line, print_answer, print_line};

/// The number of reasons for missing parts that are printed. The archive lists all.
const MISSING_SHOWN: usize = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  riftmesh diagnose --out diagnosis.tar.gz
Ask a voter. Without a quorum, run it on that voter's machine, without --key. Nodes that do not answer are listed with the reason. The archive has names and addresses, but no keys, tokens, URLs or job payloads.
Exit codes: 0 written, 1 the file cannot be written, 3 no node answered")]
pub struct DiagnoseArgs {
    /// New file for the archive (.tar.gz)
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    ask: AskArgs,
}

pub fn run(args: &DiagnoseArgs) -> anyhow::Result<Exit> {
    let began = Instant::now();
    // The file gets its name when it is complete, and only its owner may read it.
    let file = OutputFile::create_private(&args.out, Replace::Nothing)?;
    let file = GzEncoder::new(file, Compression::fast());
    let mut archive = DiagnosisArchive(tar::Builder::new(file));
    let (mut members, voter): (MemberList, _) = args.ask.client().get_and_pin("/v1/members")?;
    // A worker passes on a voter's list, but every node answers this route itself.
    let own = voter.get::<serde::de::IgnoredAny>("/v1/certificate")?;
    (members.node, members.name) = (own.node, own.name);
    let nodes = count(members.answer.len(), "node");
    let (through, seconds) = (printable(&members.name), DEADLINE.as_secs());
    eprint_line(&format!(
        "asking {nodes} through {through}, for at most {seconds} s"
    ));
    let is_worker =
        |member: &MemberAnswer| member.node == members.node && member.role == Some(Role::Worker);
    if members.answer.iter().any(is_worker) {
        eprint_line("warning: a worker describes no other node; ask a voter with --addr");
    }
    let summary = collect(&voter, members, began, &mut archive)?;
    archive.0.into_inner()?.finish()?.finish()?;
    print_answer(args.ask.json, &summary, || print(args, &summary))
}

fn print(args: &DiagnoseArgs, summary: &DiagnosisSummary) {
    let (out, nodes) = (args.out.display(), count(summary.nodes, "node"));
    let answered = summary.answered;
    print_line(&format!("wrote {out}: {answered} of {nodes} answered"));
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for (part, reason) in &summary.missing {
        by_reason.entry(reason).or_default().push(part);
    }
    for (reason, parts) in by_reason.iter().take(MISSING_SHOWN) {
        let others = match parts.len() - 1 {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        print_line(&printable(&format!("  {}{others}: {reason}", parts[0])));
    }
    let unshown = by_reason.values().skip(MISSING_SHOWN);
    if let more @ 1.. = unshown.map(Vec::len).sum::<usize>() {
        print_line(&format!("  and {more} more in summary.json"));
    }
}

/// A gzipped tar file whose text is redacted.
struct DiagnosisArchive(tar::Builder<GzEncoder<OutputFile>>);

impl DiagnosisArchive {
    fn add_lines(&mut self, path: &str, lines: &[impl AsRef<str>]) -> io::Result<()> {
        let lines = lines.iter().map(|line| redact(line.as_ref()) + "\n");
        let text: String = lines.collect();
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(wall_clock().duration().as_secs());
        let path = format!("diagnosis/{path}");
        self.0.append_data(&mut header, path, text.as_bytes())
    }

    fn add_json(&mut self, path: &str, value: &impl Serialize) -> io::Result<()> {
        self.add_lines(path, &[serde_json::to_string_pretty(value)?])
    }
}

/// The time for all requests.
const DEADLINE: Duration = Duration::from_secs(25);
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
struct DiagnosisSummary {
    date: Option<String>,
    /// The name of the node that was asked.
    through: String,
    nodes: usize,
    answered: usize,
    /// The reason for each part that could not be fetched.
    missing: BTreeMap<String, String>,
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
fn collect(
    voter: &ApiClient,
    mut members: MemberList,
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
        let remaining = DEADLINE.saturating_sub(began.elapsed());
        let left = remaining.min(REQUEST_DEADLINE);
        if left.is_zero() {
            return Err("not asked, because the time was up".to_owned());
        }
        let spare = remaining - left;
        let patience = RatePatience::new(spare, spare, |_| ());
        let voter = voter.clone().with_patience(Some(patience));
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
                archive.add_json(&format!("{path}/state.json"), &node.state)?;
                archive.add_json(&format!("{path}/options.json"), &node.options)?;
                archive.add_lines(&format!("{path}/metrics.txt"), &[node.metrics.trim_end()])?;
                archive.add_lines(&format!("{path}/log.txt"), &node.log)?;
                let events = Vec::from_iter(node.events.iter().map(|it| json!(it).to_string()));
                if !events.is_empty() {
                    archive.add_lines(&format!("{path}/events.ndjson"), &events)?;
                }
                Ok(())
            }
            Err(reason) => {
                archive.add_lines(&format!("{path}/missing.txt"), &[&reason])?;
                summary.missing.insert(path, reason);
                Ok(())
            }
        }
    }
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
