//! Reads a page of recent changes for an event stream. The voter keeps nothing per stream, so any voter can answer
//! the next request.

use futures::FutureExt;
use riftmesh_api::answers::ReadMode;
use riftmesh_api::dates::rfc3339;
use riftmesh_api::events::{ChangeEvent, EventId, EventPage, EventPageQuery, JobStatus};
use riftmesh_api::filter::meets;
use riftmesh_base::{ConfigurationName, JobId, LogIndex, Millis, NodeId};
use riftmesh_httpd::answer::AnswerError;
use riftmesh_raft::{Change, RaftNode};
use riftmesh_statemachine::job::{JobPhase, StoredJob};
use riftmesh_statemachine::order::Ordered;
use riftmesh_statemachine::query::JobFilter;
use riftmesh_statemachine::{Effect, State};
use serde::Deserialize;
use serde_json::json;

use super::event_history::describe::{effect_text, split_variant};
use crate::jobs::lookup::{ResolvedFilter, last_node};
use crate::jobs::sessions::LiveProgress;

/// The number of effects examined for one page, which bounds its size and the time to build it.
const EFFECTS_MAX: usize = 512;
/// The maximum number of running jobs in a page, newest first.
const RUNNING_MAX: usize = 2_048;

/// The things that an effect is about. Effects name them alike, so they are read from its JSON fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Subjects {
    job: Option<JobId>,
    jobs: Vec<JobId>,
    node: Option<NodeId>,
    configuration: Option<ConfigurationName>,
    tenant: Option<String>,
}

struct Logged {
    id: EventId,
    at: Millis,
    date: Option<Millis>,
    effect: Effect,
}

pub fn read(
    raft: &RaftNode,
    progress: &LiveProgress,
    query: &EventPageQuery,
    mode: ReadMode,
) -> Result<EventPage, AnswerError> {
    let (applied, filter) =
        raft.read(|index, state| (index, ResolvedFilter::new(query.filter.clone(), state)));
    let filter = filter?;
    let watched = |_, state: &State| watched_jobs(state, progress, query.job, &filter);
    let jobs = query.with_jobs.then(|| raft.read(watched));
    // An id beyond a confirmed state is from another cluster, or from before a restore.
    let is_known = |after: &EventId| mode != ReadMode::Linearizable || after.index <= applied;
    let after = query.after.filter(is_known);
    let start = after.unwrap_or(applied.into());
    let whole = start.index.0.saturating_sub(start.effects.is_some().into());
    let mut watch = raft.subscribe(Some(LogIndex(whole)));
    let (gap, effects) = effects_after(start, std::iter::from_fn(|| watch.next().now_or_never()?));
    let unmoved = if gap {
        applied.max(start.index).into()
    } else {
        start
    };
    // Lost changes do not matter if they are older than the stream's start.
    let is_too_old = matches!(effects.first(), Some(it) if it.date < query.filter.since);
    let mut page = EventPage {
        gap: (gap && !is_too_old) || after != query.after,
        changes: Vec::new(),
        next: effects.last().map_or(unmoved, |last| last.id),
        more: effects.len() == EFFECTS_MAX,
        jobs,
    };
    for logged in effects {
        let (name, detail) = split_variant(json!(logged.effect));
        let subjects = Subjects::deserialize(&detail).unwrap_or_default();
        page.changes.extend(raft.read(|_, state| {
            let job = subjects.job.and_then(|job| state.job_record(job));
            admits(state, &filter, query.job, &logged, &subjects).then(|| ChangeEvent {
                id: logged.id,
                index: logged.id.index,
                at: logged.at,
                date: logged.date.and_then(rfc3339),
                name,
                text: effect_text(&logged.effect, state),
                detail,
                job: job.and_then(|job| status(state, progress, job)),
            })
        }));
    }
    Ok(page)
}

/// Returns whether changes were lost, and the next effects, at most [`EFFECTS_MAX`].
fn effects_after(start: EventId, changes: impl Iterator<Item = Change>) -> (bool, Vec<Logged>) {
    let (mut gap, mut found) = (false, Vec::new());
    for change in changes {
        let Change::Applied {
            index,
            at,
            date,
            effects,
        } = change
        else {
            gap = true;
            continue;
        };
        let sent = start.effects.filter(|_| index == start.index).unwrap_or(0);
        for (before, effect) in effects.iter().enumerate().skip(sent) {
            let effects = Some(before + 1).filter(|count| *count < effects.len());
            found.push(Logged {
                id: EventId { index, effects },
                at,
                date,
                effect: effect.clone(),
            });
            if found.len() == EFFECTS_MAX {
                return (gap, found);
            }
        }
    }
    (gap, found)
}

fn admits(
    state: &State,
    filter: &ResolvedFilter,
    only: Option<JobId>,
    logged: &Logged,
    subjects: &Subjects,
) -> bool {
    let given = &filter.given;
    let mut jobs = subjects.job.iter().chain(&subjects.jobs);
    let by_job = jobs.any(|id| {
        meets(only, Some(*id))
            && state.job_record(*id).is_some_and(|job| {
                filter.admits_spec(job) && filter.admits_node(node_at(state, job, logged))
            })
    });
    let configuration = subjects.configuration.as_ref();
    let by_itself = meets(only, subjects.job)
        && given.kind.is_none()
        && meets(given.tenant.as_ref(), subjects.tenant.as_ref())
        && meets(given.configuration.as_ref(), configuration)
        && filter.admits_node(subjects.node);
    (by_job || by_itself)
        && meets(given.state, entered_state(&logged.effect))
        && logged.date >= given.since
}

/// Returns the node that held the job when the effect happened.
fn node_at(state: &State, job: &StoredJob, logged: &Logged) -> Option<NodeId> {
    // A waiting worker can be granted a job in the millisecond in which the job joined the queue.
    let joins_queue = match &logged.effect {
        Effect::JobsOrdered { what, .. } => matches!(what, Ordered::Submitted | Ordered::Requeued),
        other => matches!(other, Effect::JobReady { .. }),
    };
    let has_begun = |began: Millis| began < logged.at || (began == logged.at && !joins_queue);
    let attempts = state.attempts(job.id).iter();
    let ended = attempts.filter(|attempt| has_begun(attempt.began) && logged.at <= attempt.ended);
    let running = job.state.lease().filter(|lease| has_begun(lease.since));
    let mut holders = ended.map(|it| it.node).chain(running.map(|it| it.node));
    match logged.effect {
        // The previous attempt may have ended in this millisecond.
        Effect::JobGranted { .. } => holders.next_back(),
        _ => holders.next(),
    }
}

pub(super) fn entered_state(effect: &Effect) -> Option<JobPhase> {
    match effect {
        Effect::JobReady { .. } => Some(JobPhase::Ready),
        Effect::JobGranted { .. } => Some(JobPhase::Leased),
        Effect::JobCancelling { .. } => Some(JobPhase::Cancelling),
        Effect::JobDone { .. } => Some(JobPhase::Done),
        Effect::JobCancelled { .. } => Some(JobPhase::Cancelled),
        Effect::JobDead { .. } => Some(JobPhase::Dead),
        _ => None,
    }
}

fn watched_jobs(
    state: &State,
    progress: &LiveProgress,
    only: Option<JobId>,
    filter: &ResolvedFilter,
) -> Vec<JobStatus> {
    let status = |job| status(state, progress, job);
    if let Some(job) = only {
        return Vec::from_iter(state.job_record(job).and_then(status));
    }
    let running = state.jobs(&JobFilter {
        phase: Some(JobPhase::Leased),
        limit: usize::MAX,
        ..JobFilter::default()
    });
    // Progress is news, however long ago the job was granted.
    let mut filter = filter.clone();
    filter.since = Millis(0);
    let matching = running.into_iter().filter(|job| filter.admits(state, job));
    matching.take(RUNNING_MAX).filter_map(status).collect()
}

fn status(state: &State, progress: &LiveProgress, job: &StoredJob) -> Option<JobStatus> {
    let (kind, configuration) = job.spec.task.built_in()?;
    let (done, total) = progress.of(job);
    Some(JobStatus {
        id: job.id,
        kind,
        tenant: job.terms.tenant.clone(),
        configuration: configuration.clone(),
        state: job.state.phase(),
        node: last_node(state, job),
        done,
        total,
        note: job.note.to_string(),
        trace: state.trace(job.id),
    })
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{Role, SessionId};
    use riftmesh_statemachine::job::{JobKind, JobSpec};
    use riftmesh_statemachine::roster::NodeRecord;
    use riftmesh_statemachine::terms::Offer;
    use riftmesh_statemachine::{Batch, Body, Command, Loss};

    use super::*;

    fn admit(number: u64, role: Role) -> Body {
        Body::AdmitNode(NodeRecord {
            id: NodeId(number),
            name: format!("n{number}"),
            role,
            address: String::new(),
        })
    }

    /// Returns the commands with which worker `number` joins and claims a job.
    fn join_and_claim(number: u64) -> [Body; 3] {
        [
            admit(number, Role::Worker),
            Body::OpenSession {
                node: NodeId(number),
                generation: 1,
                offer: Offer::plain(1, false),
            },
            Body::Claim {
                session: SessionId(number),
                kinds: vec![JobKind::Train],
                jobs_max: 1,
                ahead: Default::default(),
            },
        ]
    }

    #[test]
    fn a_grant_belongs_to_its_node_also_in_the_millisecond_of_other_events() {
        let spec = JobSpec::plain(JobKind::Train, "hex8_2p".parse().unwrap(), "{}");
        let loss = Body::ExpireSession {
            session: SessionId(1),
            reason: Loss::Left,
        };
        let (mut state, mut events) = (State::new(), Vec::new());
        // Attempts are recorded from level 8 on.
        let upgrades = (2..=8).map(|level| {
            let advertised = vec![NodeId(9)];
            vec![admit(9, Role::Voter), Body::UpgradeTo { level, advertised }]
        });
        let grants = [(1, Body::submit(vec![spec])), (2, loss)]
            .map(|(worker, first)| [first].into_iter().chain(join_and_claim(worker)).collect());
        for (number, bodies) in (1..).zip(upgrades.chain(grants)) {
            let command = |body| Command { origin: None, body };
            let commands = bodies.into_iter().map(command);
            let (index, at) = (LogIndex(number), Millis(number));
            let (_, effects) = state.apply(index, &Batch::new(at, commands.collect()));
            events.extend(effects.into_iter().map(|effect| Logged {
                id: index.into(),
                at,
                date: None,
                effect,
            }));
        }
        let job = state.job_record(JobId(1)).unwrap();
        let nodes = events.iter().filter_map(|logged| {
            Some((entered_state(&logged.effect)?, node_at(&state, job, logged)))
        });
        assert_eq!(
            nodes.collect::<Vec<_>>(),
            [
                (JobPhase::Ready, None),
                (JobPhase::Leased, Some(NodeId(1))),
                (JobPhase::Ready, Some(NodeId(1))),
                (JobPhase::Leased, Some(NodeId(2))),
            ]
        );
    }

    #[test]
    fn a_large_entry_is_split_without_loss_or_repetition() {
        let all: Vec<_> = (0..1_200)
            .map(|job| Effect::JobReady { job: JobId(job) })
            .collect();
        let entry = Change::Applied {
            index: LogIndex(7),
            at: Millis(1),
            date: None,
            effects: all.clone().into(),
        };
        let (mut position, mut seen) = (EventId::from(LogIndex(6)), Vec::new());
        for end in ["7.512", "7.1024", "7"] {
            let (gap, effects) = effects_after(position, [entry.clone()].into_iter());
            position = effects.last().unwrap().id;
            assert_eq!((gap, position.to_string().as_str()), (false, end));
            seen.extend(effects.into_iter().map(|logged| logged.effect));
        }
        assert_eq!(seen, all);
        assert!(effects_after(position, [Change::Gap].into_iter()).0);
    }
}
