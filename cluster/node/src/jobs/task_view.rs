//! Describes tasks, members and reasons for waiting to clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use riftmesh_api::tasks::{
    ArrayCounts, JsonText, MemberResult, OfferedTask, TaskJob, TaskRef, WhyAnswer, WorkerVerdict,
};
use riftmesh_base::{JobId, Millis, NodeId};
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
    Ended(Arc<MemberEnding>),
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
    let (count, processing) = (u64::from(spec.count), running.count() as u64);
    let (completed, failed) = (u64::from(run.done), run.failed.len() as u64);
    Some(ArrayCounts {
        count,
        queued: count - completed - failed - processing,
        processing,
        completed,
        failed,
        max_fails: spec.max_fails.map(u64::from),
    })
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

fn peak(ending: &TaskEnding) -> Option<u32> {
    (ending.peak_mib > 0).then_some(ending.peak_mib)
}

fn has_log(ending: &TaskEnding) -> bool {
    ending.log.is_some() || !ending.earlier.is_empty()
}

fn date(state: &State, at: Millis) -> Millis {
    state.date_of(at).unwrap_or_default()
}

pub fn describe(state: &State, live: &LiveProgress, job: &StoredJob) -> TaskJob {
    let (spec, phase, ending) = (&job.spec, shown_phase(state, job), job.ending.as_deref());
    let (attempts, array) = (records::attempts(state, job), array_counts(state, job));
    let (mut started, (mut done, mut all)) = (attempts.first().map(|it| it.began), live.of(job));
    if let Some(counts) = array {
        started = state.array(job.id).and_then(|run| run.started);
        (done, all) = (counts.completed + counts.failed, counts.count);
    }
    let percent = (u128::from(done) * 100 / u128::from(all.max(1))).min(99) as u8;
    let is_done = phase == JobPhase::Done;
    let (result, result_in_file) = ending.map_or_default(inline_result);
    // A job that has died of something else keeps the report of an earlier attempt.
    let current = ending.filter(|it| phase != JobPhase::Dead || it.token == job.last_token);
    let current = current.filter(|it| it.result != TaskResult::Cancelled);
    let error = match (phase, current.and_then(|it| it.result.error())) {
        (JobPhase::Cancelled, _) | (JobPhase::Dead, None) => Some(job.note.to_string()),
        (_, reported) => reported,
    };
    let max_retries = spec.retry.attempts_max - 1;
    TaskJob {
        id: spec.member().map_or(job.id, |member| member.array),
        index: spec.member().map(|member| member.index.into()),
        task: spec.task.name().unwrap_or_default().to_owned(),
        name: spec.unique_key.clone(),
        tenant: job.terms.tenant.clone(),
        params: json(&spec.payload),
        item: None,
        priority: spec.priority,
        status: phase.into(),
        state: phase,
        progress: if is_done { 100 } else { percent },
        result,
        result_in_file,
        error,
        exit_code: current
            .and_then(|it| it.exit_code)
            .filter(|_| phase != JobPhase::Cancelled),
        memory_mib: Some(spec.task_needs().memory_mib).filter(|mib| *mib > 0),
        peak_memory_mib: ending.and_then(peak),
        has_state: spec.setup.as_ref().is_some_and(|it| it.state.is_some()),
        note: job.note.to_string(),
        node: attempts.last().map(|last| node_name(state, last.node)),
        created_at: date(state, job.submitted),
        started_at: started.map(|at| date(state, at)),
        completed_at: phase.is_final().then(|| date(state, job.changed)),
        retry_count: retries(job.failures, ending).min(max_retries),
        max_retries,
        failures: job.failures,
        losses: job.losses,
        attempts,
        has_files: ending.is_some_and(|it| it.output.is_some()),
        has_log: ending.is_some_and(has_log),
        lost_files: 0,
        array,
    }
}

pub fn describe_found(
    state: &State,
    live: &LiveProgress,
    job: &StoredJob,
    index: Option<u64>,
    found: &Found<'_>,
) -> TaskJob {
    let (phase, ended) = match found {
        Found::Job(job) => return describe(state, live, job),
        Found::Pending if job.state.phase().is_final() => (JobPhase::Cancelled, None),
        Found::Pending => (JobPhase::Ready, None),
        Found::Ended(result) => (result.phase, Some(result)),
    };
    let (array, ending) = (describe(state, live, job), found.ending());
    let (result, result_in_file) = ending.map_or_default(inline_result);
    let failures = ended.map_or(0, |it| it.failures);
    let unfinished = (phase == JobPhase::Cancelled).then(|| "its array has ended first".to_owned());
    TaskJob {
        id: job.id,
        index,
        name: None,
        status: phase.into(),
        state: phase,
        progress: 100 * u8::from(phase == JobPhase::Done),
        result,
        result_in_file,
        error: ending.map_or(unfinished, |it| it.result.error()),
        exit_code: ending.and_then(|it| it.exit_code),
        peak_memory_mib: ending.and_then(peak),
        note: String::new(),
        node: ended.and_then(|it| Some(node_name(state, it.node?))),
        started_at: None,
        completed_at: ended.map(|it| date(state, it.at)),
        retry_count: retries(failures, ending).min(array.max_retries),
        failures,
        losses: 0,
        attempts: Vec::new(),
        has_files: ending.is_some_and(|it| it.output.is_some()),
        has_log: ending.is_some_and(has_log),
        array: None,
        ..array
    }
}

pub fn describe_result(result: &MemberEnding) -> MemberResult {
    let (ending, mut view) = (&result.ending, MemberResult::default());
    (view.index, view.status) = (result.index.into(), result.phase.into());
    (view.result, view.result_in_file) = inline_result(ending);
    (view.error, view.exit_code) = (ending.result.error(), ending.exit_code);
    (view.has_files, view.has_log) = (ending.output.is_some(), has_log(ending));
    view
}

/// Explains a job or a member. An array that has given out all its members waits for the same as those.
pub fn why(state: &State, asked: &StoredJob, index: Option<u32>) -> WhyAnswer {
    let member = match index {
        Some(index) => member_record(state, asked, index),
        None => (state.live_members(asked))
            .take_while(|_| asked.state == JobState::Waiting)
            .find(|member| member.state.lease().is_none()),
    };
    let name = TaskRef::new(asked.id, index.map(u64::from));
    if index.is_some() && has_ended(state, name) {
        let (summary, workers) = (format!("{name} has ended"), Vec::new());
        return WhyAnswer { summary, workers };
    }
    let name = TaskRef::new(asked.id, member.map(|it| it.id.0 - asked.id.0 - 1));
    let job = member.unwrap_or(asked);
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
    let is_waiting = !job.state.phase().is_final() && job.state.lease().is_none();
    let verdict = |(node, obstacle): (NodeId, Option<Obstacle>)| WorkerVerdict {
        node: node_name(state, node),
        can_run: obstacle.is_none(),
        reason: obstacle.map_or_else(|| "has room for it".to_owned(), |found| found.to_string()),
    };
    let mut workers = Vec::from_iter(obstacles.into_iter().filter(|_| is_waiting).map(verdict));
    workers.sort_by(|a, b| a.node.cmp(&b.node));
    let summary = format!("{name} {summary}");
    WhyAnswer { summary, workers }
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
