//! The tasks workload: submits users' tasks and arrays with files, and reads their results and files.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{Process, WorkloadKind, unreadable};
use crate::client::{Api, RequestFailure};
use crate::cluster::NodePlan;
use crate::edn::Edn;
use crate::history::History;
use crate::phase::RunPhase;

/// The task's program. Its output is both input files in capitals, and its result is one of them.
const PROGRAM: &str = r#"set -e
cat input/data input/text | LC_ALL=C tr a-z A-Z >output/capitals
echo "{\"result\": \"$(cat input/text)\"}" >&3
"#;
/// The task that workers always offer, and the one that they offer only after the restore.
const TASKS: [&str; 2] = ["capitals", "late"];
/// The results of an array this long no longer fit into its record, so they become a file too.
const MEMBERS_MAX: i64 = 12;
/// A client submits nothing while this many of its jobs are unfinished.
const UNFINISHED_MAX: usize = 3;
/// The time without progress after which the harness stops asking a cluster that has no fault.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A task or an array. Its input files follow from its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskSubmission {
    /// Unique within a run.
    pub number: i64,
    /// The length of an array, or 0 for a single task.
    pub members: i64,
}

impl TaskSubmission {
    /// Returns the submissions that were acknowledged, each with its event's index and its job id.
    pub fn accepted(history: &History) -> Vec<(usize, Self, i64)> {
        let parsed = history.acknowledged("task").filter_map(|event| {
            let int = |field| event.value.int_at(field);
            let (number, members) = (int("number")?, int("members")?);
            Some((event.index, Self { number, members }, int("id")?))
        });
        parsed.collect()
    }

    pub fn to_edn(self, id: Option<i64>) -> Edn {
        let (number, members) = (self.number.into(), self.members.into());
        Edn::map([("number", number), ("members", members), ("id", id.into())])
    }

    /// Returns the input file `data`, which all members share.
    pub fn data(self) -> Vec<u8> {
        let mut rng = StdRng::seed_from_u64(self.number.unsigned_abs());
        let length = rng.random_range(100..4_000);
        (0..length).map(|_| rng.random()).collect()
    }

    /// Returns the input file `text` of a member. A single task counts as member 0.
    pub fn text(self, member: i64) -> String {
        format!("job-{}-member-{member}-", self.number).repeat(128)
    }

    /// True if no worker can run it before the restore, so that the backup must bring its inputs.
    pub fn is_late(self) -> bool {
        self.number % 5 == 0
    }
}

pub fn sha256(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let digits = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<_>>().concat()
}

/// Writes the workers' `--config` into `folder`, and returns its path.
pub fn offer_tasks(folder: &Path, is_restored: bool) -> anyhow::Result<PathBuf> {
    let table = |task| format!("[task.{task}]\ncommand = ['sh', '-c', '''{PROGRAM}''']\n");
    let offered = TASKS.iter().take(1 + usize::from(is_restored));
    let path = folder.join("tasks.toml");
    std::fs::write(&path, offered.map(table).collect::<String>())
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

impl Process<'_> {
    /// Makes repairs begin at once, and pauses learning unless one of the `workloads` needs it.
    pub fn prepare_for_tasks(&self, workloads: &[WorkloadKind]) -> anyhow::Result<()> {
        let state = format!("learning.{}.state", self.clients.configuration);
        let mut settings = vec![("blobs.repair-after", "1s")];
        if !workloads.iter().any(|workload| workload.learns()) {
            settings.push((&state, "paused"));
        }
        for (key, value) in settings {
            let is_set = RunPhase::default().wait_until(PATIENCE, || self.set(key, value));
            ensure!(is_set, "the cluster did not take the setting {key}");
        }
        Ok(())
    }

    /// Submits tasks and reads them until the phase ends. A failed submission is repeated under its name.
    pub fn run_tasks_until(&mut self, phase: &RunPhase) -> anyhow::Result<()> {
        let (mut next, mut unfinished) = (self.new_task(), VecDeque::new());
        while self.rest(phase, 200..800) {
            if unfinished.len() < UNFINISHED_MAX
                && let Some(id) = self.submit_task(next)?
            {
                unfinished.extend((!next.is_late()).then_some((next, id)));
                next = self.new_task();
            }
            if let Some((task, id)) = unfinished.pop_front()
                && self.read_task("result", task, id)? != Some(true)
            {
                unfinished.push_back((task, id));
            }
        }
        Ok(())
    }

    pub(super) fn new_task(&mut self) -> TaskSubmission {
        let is_array = self.rng.random_ratio(1, 3);
        TaskSubmission {
            number: self.next_turn(),
            members: i64::from(is_array) * self.rng.random_range(1..=MEMBERS_MAX),
        }
    }

    /// Uploads the files and submits the task. Returns its id if that was acknowledged.
    pub(super) fn submit_task(&mut self, task: TaskSubmission) -> anyhow::Result<Option<i64>> {
        let voter = self.any_voter();
        let accepted = self.operation("task", task.to_edn(None), |api| {
            let data = ("data".to_owned(), task.data());
            let text = |name: String, member| (name, task.text(member).into_bytes());
            // Faults may use up the default number of attempts, and the job would then rightly be dead.
            let mut body = json!({
                "task": TASKS[usize::from(task.is_late())], "name": format!("jepsen-{}", task.number),
                "attempts": 100, "backoff": "100ms",
            });
            if task.members == 0 {
                body["input"] = upload(api, &voter, &[data, text("text".to_owned(), 0)])?;
            } else {
                let texts = (0..task.members).map(|member| text(format!("{member}/text"), member));
                body["item_files"] = upload(api, &voter, &texts.collect::<Vec<_>>())?;
                body["input"] = upload(api, &voter, &[data])?;
                body["count"] = task.members.into();
            }
            let answer = api.post(&voter, "/v1/tasks", &body)?;
            let id = answer["answer"]["id"].as_str();
            let id = id.and_then(|id| id.strip_prefix('j')?.parse().ok());
            Ok(task.to_edn(Some(id.ok_or_else(|| unreadable(&answer))?)))
        })?;
        Ok(accepted.and_then(|value| value.int_at("id")))
    }

    /// Records a job's status, and the digest of each result and file that it has so far. Returns whether the job has
    /// ended, or `None` if the read failed.
    pub(super) fn read_task(
        &mut self,
        f: &str,
        task: TaskSubmission,
        id: i64,
    ) -> anyhow::Result<Option<bool>> {
        let (voter, path, mut has_ended) = (self.any_voter(), format!("/v1/tasks/j{id}"), false);
        let read = self.operation(f, task.to_edn(Some(id)), |api| {
            let job = api.get(&voter, &path)?["answer"].take();
            let status = job["status"].as_str().ok_or_else(|| unreadable(&job))?;
            has_ended = matches!(status, "completed" | "error");
            let file = |query: &str| api.download(&voter, &format!("{path}/file?{query}"));
            let part = |name: String, bytes: &[u8]| (Edn::Str(name), Edn::Str(sha256(bytes)));
            let mut parts = vec![part("input".to_owned(), &file("folder=input&name=data")?)];
            let endings = if task.members == 0 {
                vec![job.clone()]
            } else {
                member_endings(api, &voter, &path)?
            };
            for done in endings.iter().filter(|it| it["status"] == "completed") {
                let index = done["index"].as_i64();
                let query = index.map_or_else(String::new, |index| format!("&index={index}"));
                let (member, output) =
                    (index.unwrap_or(0), file(&format!("name=capitals{query}"))?);
                let result = done["result"].to_string();
                parts.push(part(format!("result {member}"), result.as_bytes()));
                parts.push(part(format!("output {member}"), &output));
            }
            Ok(Edn::map([
                ("status", status.into()),
                ("error", job["error"].as_str().into()),
                ("parts", Edn::Map(parts)),
            ]))
        })?;
        Ok(read.map(|_| has_ended))
    }
}

/// Uploads files as one piece, and returns the folder that names them.
fn upload(
    api: &Api,
    voter: &NodePlan,
    files: &[(String, Vec<u8>)],
) -> Result<Value, RequestFailure> {
    let piece: Vec<_> = files.iter().flat_map(|(_, bytes)| bytes.clone()).collect();
    api.upload(voter, &format!("/v1/uploads/{}", sha256(&piece)), &piece)?;
    let files = files
        .iter()
        .map(|(name, bytes)| json!({"name": name, "bytes": bytes.len(), "sha256": sha256(bytes)}));
    Ok(json!({"pieces": [sha256(&piece)], "files": files.collect::<Vec<_>>()}))
}

fn member_endings(api: &Api, voter: &NodePlan, path: &str) -> Result<Vec<Value>, RequestFailure> {
    let (mut endings, mut cursor) = (Vec::new(), json!(0));
    loop {
        let mut page = api.get(voter, &format!("{path}/results?cursor={cursor}"))?["answer"].take();
        let results = page["results"].as_array();
        endings.extend_from_slice(results.ok_or_else(|| unreadable(&page))?);
        if page["more"] != true {
            return Ok(endings);
        }
        cursor = page["cursor"].take();
    }
}
