//! Describes tasks, members and reasons for waiting to clients.

use std::collections::BTreeMap;

use riftmesh_api::tasks::{
    ArrayCounts, JsonText, MemberResult, OfferedTask, TaskJob, TaskRef, WhyAnswer, WorkerVerdict,
};
use riftmesh_base::{JobId, Millis};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_statemachine::State;
use riftmesh_statemachine::job::{JobPhase, JobState, StoredJob};
use riftmesh_statemachine::task::{MemberEnding, Obstacle, TaskEnding, TaskResult};

use super::lookup::shown_phase;
use super::records::{self, node_name};
use super::sessions::LiveProgress;

/// A task, an array or a member, wherever the cluster keeps it.
pub enum Found<'a> {
    /// It has a record.
    Job(&'a StoredJob),
    /// It is a member that has yet to be given out.
    Pending,
    /// It is a member that has ended.
    Ended(MemberEnding),
}

impl Found<'_> {
    pub fn ending(&self) -> Option<&TaskEnding> {
        match self {
            Self::Job(job) => job.ending.as_deref(),
            Self::Pending => None,
            Self::Ended(result) => Some(&result.ending),
        }
    }
}

/// Returns the record of a member that is a job now.
pub fn member_record<'a>(state: &'a State, array: &StoredJob, index: u32) -> Option<&'a StoredJob> {
    state.job_record(JobId(array.id.0 + 1 + u64::from(index)))
}

/// True if nothing more will happen to a task or a member without a retry, also if it is unknown.
pub fn has_ended(state: &State, job: TaskRef) -> bool {
    let record = state.job_record(job.id);
    let Some(record) = record.filter(|record| !record.state.phase().is_final()) else {
        return true;
    };
    let index = job.index.and_then(|index| u32::try_from(index).ok());
    let member = index.zip(state.array(job.id));
    member.is_some_and(|(index, run)| {
        !run.is_pending(index) && member_record(state, record, index).is_none()
    })
}

pub fn array_counts(state: &State, array: &StoredJob) -> Option<ArrayCounts> {
    let (spec, run) = (array.spec.array()?, state.array(array.id)?);
    let running = state.live_members(array).filter_map(|it| it.state.lease());
    let mut counts = ArrayCounts::default();
    (counts.count, counts.max_fails) = (spec.count.into(), spec.max_fails.map(u64::from));
    (counts.completed, counts.failed) = (run.done.into(), run.failed.len() as u64);
    counts.processing = running.count() as u64;
    counts.queued = counts.count - counts.completed - counts.failed - counts.processing;
    Some(counts)
}

pub fn check_index(job: &StoredJob, index: Option<u64>) -> Result<Option<u32>, AnswerError> {
    let count = job.spec.array().map_or(0, |array| array.count);
    let within = |index: u64| u32::try_from(index).ok().filter(|index| *index < count);
    let missing = |index| AnswerError::NotFound(format!("{} has no member {index}", job.id));
    let checked = index.map(|index| within(index).ok_or_else(|| missing(index)));
    checked.transpose()
}

fn json(text: &str) -> JsonText {
    text.parse()
        .unwrap_or_else(|_| serde_json::Value::from(text).into())
}

/// Returns the result as the program has reported it, and true if that stands for a file.
fn inline_result(ending: &TaskEnding) -> (Option<JsonText>, bool) {
    let result = match &ending.result {
        TaskResult::Done(text) if !text.is_empty() => Some(json(text)),
        _ => None,
    };
    (result, ending.result_file().is_some())
}

/// No retry follows a failure that the program has called final.
fn retries(failures: u32, last: Option<&TaskEnding>) -> u32 {
    let last = last.map(|ending| &ending.result);
    let is_final = matches!(last, Some(TaskResult::Failed { retry: false, .. }));
    failures.saturating_sub(is_final.into())
}

fn date(state: &State, at: Millis) -> Millis {
    state.date_of(at).unwrap_or_default()
}

pub fn describe(state: &State, live: &LiveProgress, job: &StoredJob) -> TaskJob {
    let (spec, phase) = (&job.spec, shown_phase(state, job));
    let name = match spec.member() {
        Some(member) => TaskRef::new(member.array, Some(member.index.into())),
        None => job.id.into(),
    };
    let mut view = TaskJob::new(name, spec.task.name().unwrap_or_default(), phase);
    (view.name, view.tenant) = (spec.unique_key.clone(), job.terms.tenant.clone());
    (view.params, view.priority, view.note) =
        (json(&spec.payload), spec.priority, job.note.to_string());
    view.max_retries = spec.retry.attempts_max - 1;
    view.retry_count = retries(job.failures, job.ending.as_deref()).min(view.max_retries);
    (view.failures, view.losses) = (job.failures, job.losses);
    view.attempts = records::attempts(state, job);
    view.node = view.attempts.last().map(|last| node_name(state, last.node));
    let (mut started, mut progress) =
        (view.attempts.first().map(|first| first.began), live.of(job));
    view.array = array_counts(state, job);
    if let Some(counts) = view.array {
        started = state.array(job.id).and_then(|run| run.started);
        progress = (counts.completed + counts.failed, counts.count);
    }
    view.created_at = date(state, job.submitted);
    view.started_at = started.map(|at| date(state, at));
    view.completed_at = phase.is_final().then(|| date(state, job.changed));
    let percent = (u128::from(progress.0) * 100 / u128::from(progress.1.max(1))).min(99) as u8;
    let is_done = phase == JobPhase::Done;
    view.progress = if is_done { 100 } else { percent };
    if let Some(ending) = &job.ending {
        (view.has_files, view.has_log) = (ending.output.is_some(), ending.log.is_some());
        (view.result, view.result_in_file) = inline_result(ending);
        // A job that has died of something else keeps the report of an earlier attempt.
        let is_current = phase != JobPhase::Dead || ending.token == job.last_token;
        if is_current && ending.result != TaskResult::Cancelled {
            view.error = ending.result.error();
        }
    }
    if phase == JobPhase::Cancelled || (phase == JobPhase::Dead && view.error.is_none()) {
        view.error = Some(view.note.clone());
    }
    view
}

pub fn describe_found(
    state: &State,
    live: &LiveProgress,
    job: &StoredJob,
    index: Option<u64>,
    found: &Found<'_>,
) -> TaskJob {
    let phase = match found {
        Found::Job(job) => return describe(state, live, job),
        Found::Pending if job.state.phase().is_final() => JobPhase::Cancelled,
        Found::Pending => JobPhase::Ready,
        Found::Ended(result) => result.phase,
    };
    let array = describe(state, live, job);
    let mut view = TaskJob::new(TaskRef::new(job.id, index), &array.task, phase);
    (view.tenant, view.params, view.priority) = (array.tenant, array.params, array.priority);
    (view.created_at, view.max_retries) = (array.created_at, array.max_retries);
    view.error = (phase == JobPhase::Cancelled).then(|| "its array has ended first".to_owned());
    if let Found::Ended(result) = found {
        let ending = &result.ending;
        (view.result, view.result_in_file) = inline_result(ending);
        view.error = ending.result.error();
        (view.has_files, view.has_log) = (ending.output.is_some(), ending.log.is_some());
        view.node = result.node.map(|node| node_name(state, node));
        (view.completed_at, view.failures) = (Some(date(state, result.at)), result.failures);
        view.retry_count = retries(result.failures, Some(ending)).min(view.max_retries);
        view.progress = 100 * u8::from(phase == JobPhase::Done);
    }
    view
}

pub fn describe_result(result: &MemberEnding) -> MemberResult {
    let (ending, mut view) = (&result.ending, MemberResult::default());
    (view.index, view.status) = (result.index.into(), result.phase.into());
    (view.result, view.result_in_file) = inline_result(ending);
    view.error = ending.result.error();
    (view.has_files, view.has_log) = (ending.output.is_some(), ending.log.is_some());
    view
}

pub fn why(state: &State, job: &StoredJob) -> WhyAnswer {
    let mut answer = WhyAnswer::default();
    let obstacles = state.obstacles(job);
    let unfinished = job.spec.after.iter().filter(|other| {
        let other = state.job_record(**other);
        other.is_some_and(|other| !other.state.phase().is_final())
    });
    let unfinished: Vec<_> = unfinished.map(ToString::to_string).collect();
    let all_have = |test: fn(&Obstacle) -> bool| {
        obstacles
            .iter()
            .all(|(_, it)| it.as_ref().is_some_and(test))
    };
    let summary = match &job.state {
        JobState::Waiting if unfinished.is_empty() => "waits for its last members".to_owned(),
        JobState::Waiting => format!("waits for {}", unfinished.join(", ")),
        JobState::Delayed { until } if job.last_token.is_none() => {
            format!("waits {} before it starts", until.since(job.changed))
        }
        JobState::Delayed { until } => {
            format!("waits {} before its next attempt", until.since(job.changed))
        }
        JobState::Leased(lease) => format!("runs on {}", node_name(state, lease.node)),
        JobState::Ready if state.are_results_full(&job.terms.tenant) => {
            "waits, because its tenant has no room for more results; `riftmesh job delete` makes some"
                .to_owned()
        }
        JobState::Ready if state.is_held_back(job.id) => {
            "pauses until its results are stored and the queue has room".to_owned()
        }
        JobState::Ready if obstacles.is_empty() => "waits, because no node has slots".to_owned(),
        JobState::Ready if all_have(|it| *it == Obstacle::NotOffered) => {
            format!("waits, because no worker offers {}", job.spec.task)
        }
        JobState::Ready if all_have(|it| *it <= Obstacle::NotAllowed) => format!(
            "waits, because no worker may run {}; `riftmesh node allow` lets one",
            job.spec.task
        ),
        JobState::Ready if all_have(|it| *it < Obstacle::Draining) => {
            "waits, because no worker suits it".to_owned()
        }
        JobState::Ready => "waits for its turn".to_owned(),
        other => format!("is {}", other.phase()),
    };
    answer.summary = format!("{} {summary}", job.id);
    if job.state.phase().is_final() || job.state.lease().is_some() {
        return answer;
    }
    for (node, obstacle) in obstacles {
        let mut verdict = WorkerVerdict::default();
        (verdict.node, verdict.can_run) = (node_name(state, node), obstacle.is_none());
        verdict.reason =
            obstacle.map_or_else(|| "has room for it".to_owned(), |found| found.to_string());
        answer.workers.push(verdict);
    }
    answer.workers.sort_by(|a, b| a.node.cmp(&b.node));
    answer
}

pub fn offers(state: &State) -> Vec<OfferedTask> {
    let mut offers = BTreeMap::<_, OfferedTask>::new();
    for session in state.sessions() {
        for task in &session.abilities.tasks {
            let offer = offers.entry(task).or_default();
            let limit = session.abilities.task_slots.get(task).unwrap_or(&u16::MAX);
            offer.task.clone_from(task);
            offer.nodes.push(node_name(state, session.node));
            offer.slots += u64::from(session.slots.min(*limit));
        }
    }
    offers.into_values().collect()
}
