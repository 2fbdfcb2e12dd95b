use riftmesh_statemachine::Body;
use riftmesh_statemachine::bounds::ARCHIVE_BATCH_JOBS;
use riftmesh_statemachine::job::{JobOwner, JobPhase, Work, WorkSpec};
use riftmesh_statemachine::reply::Reply;
use riftmesh_statemachine::script::{
    ArchiveFiles, apply_one, copy_archive, end_one_job, ended_jobs,
};
use riftmesh_statemachine::task::{TaskSetup, TaskVerb};

use super::*;

/// Enough jobs for two batches and a part of the third.
const JOBS: usize = 2 * ARCHIVE_BATCH_JOBS + 88;
const LAST: u64 = JOBS as u64;

fn scan(
    query: &HistoryQuery,
    state: &State,
    files: &ArchiveFiles,
) -> Result<HistoryAnswer<StoredJob>, String> {
    let read = |hash: &BlobHash| files.get(hash).cloned().ok_or("it is not here".to_owned());
    search(state, query, &ListFilter::default(), None, read).map_err(|error| error.to_string())
}

fn pages_of(limit: u32) -> HistoryQuery {
    HistoryQuery {
        limit,
        ..HistoryQuery::default()
    }
}

fn only(job: u64) -> HistoryQuery {
    let job = Some(JobId(job));
    HistoryQuery { job, ..pages_of(0) }
}

fn ids(answer: &HistoryAnswer<StoredJob>) -> Vec<u64> {
    answer.jobs.iter().map(|job| job.id.0).collect()
}

/// Pages of any size list each finished job once, newest first, even if more jobs finish between pages and push earlier
/// ones into the archive.
#[test]
fn pages_miss_nothing_and_repeat_nothing() {
    for limit in [1, 7, 64, 200] {
        let (mut state, mut files) = ended_jobs(JOBS);
        let everything: Vec<u64> = (1..=LAST).rev().collect();
        let (mut query, mut found) = (pages_of(limit), Vec::new());
        loop {
            let answer = scan(&query, &state, &files).unwrap();
            assert_eq!(answer.broken, None);
            assert!(answer.jobs.len() <= limit as usize);
            found.extend(ids(&answer));
            let Some(next) = answer.next else {
                break;
            };
            query.from = Some(next.to_string().parse().unwrap());
            end_one_job(&mut state);
            copy_archive(&mut state, &mut files);
        }
        assert_eq!(found, everything, "pages of {limit}");
    }
}

/// A job is found both in the state and in the archive, and filters apply.
#[test]
fn one_job_is_found_wherever_it_is() {
    let (state, files) = ended_jobs(JOBS);
    for job in [1, LAST / 2, LAST - 5, LAST] {
        assert_eq!(ids(&scan(&only(job), &state, &files).unwrap()), [job]);
    }
    let dead = HistoryQuery {
        state: Some(JobPhase::Dead),
        ..HistoryQuery::default()
    };
    assert!(ids(&scan(&dead, &state, &files).unwrap()).is_empty());
}

/// A missing batch ends the scan. The page has the jobs found so far and names the batch.
#[test]
fn a_missing_batch_is_named() {
    let (state, mut files) = ended_jobs(JOBS);
    let head = state.archive_head().unwrap();
    files.remove(&head.hash);
    let answer = scan(&HistoryQuery::default(), &state, &files).unwrap();
    assert_eq!(ids(&answer), (LAST - 87..=LAST).rev().collect::<Vec<_>>());
    let broken = answer.broken.unwrap();
    assert_eq!(broken, format!("{head}: it is not here"));
}

#[test]
fn invalid_cursors_are_refused() {
    let (mut state, files) = ended_jobs(JOBS);
    let from = |from: &str| HistoryQuery {
        from: Some(from.parse().unwrap()),
        ..HistoryQuery::default()
    };
    let nowhere = scan(&from("j5000"), &state, &files).unwrap_err();
    let expected = "j5000 is not in the history; start from the first page";
    assert_eq!(nowhere, expected);
    let again = JobId(LAST - 1);
    let reply = apply_one(&mut state, Body::requeue(again));
    assert_eq!(reply, Reply::Done);
    let live = scan(&from(&again.to_string()), &state, &files).unwrap_err();
    let expected = format!("{again} is being retried");
    assert!(live.starts_with(&expected), "{live}");
    for text in ["", "42", "j1.2", "2.ff", "j1.2.3.4"] {
        assert!(text.parse::<HistoryPlace>().is_err(), "{text}");
    }
}

#[test]
fn the_tenant_filter_reaches_into_the_archive() {
    let (state, files) = ended_jobs(JOBS);
    for (tenant, expected) in [("", vec![1]), ("other", vec![])] {
        let filter = ListFilter {
            tenant: Some(tenant.to_owned()),
            ..ListFilter::default()
        };
        let read = |hash: &BlobHash| Ok(files[hash].clone());
        let found = search(&state, &only(1), &filter, None, read);
        assert_eq!(ids(&found.unwrap()), expected);
    }
}

fn end_one_task(state: &mut State) -> JobId {
    let mut spec = WorkSpec::plain(Work::Named("resize".into()), "{}");
    spec.setup = Some(Box::new(TaskSetup::default()));
    let (owner, jobs) = (JobOwner::User, vec![spec.into()]);
    let Reply::Submitted { jobs } = apply_one(state, Body::SubmitTasks { owner, jobs }) else {
        panic!("the task is refused");
    };
    apply_one(state, Body::cancel(jobs[0]));
    jobs[0]
}

/// After the first page, its tasks are deleted and all built-in jobs move to the archive.
#[test]
fn a_cursor_outlives_its_task_and_the_archiving_of_its_job() {
    let viewer = Viewer {
        tenant: String::new(),
        is_admin: true,
    };
    for limit in 1..6 {
        let (mut state, mut files) = ended_jobs(0);
        for _ in 0..3 {
            end_one_task(&mut state);
            end_one_job(&mut state);
        }
        let (mut query, mut found) = (pages_of(limit), Vec::new());
        loop {
            let read = |hash: &BlobHash| Ok(files[hash].clone());
            let page = search(&state, &query, &ListFilter::default(), Some(&viewer), read).unwrap();
            found.extend(ids(&page));
            let Some(next) = page.next else { break };
            let next = next.to_string().parse().unwrap();
            if query.from.replace(next).is_some() {
                continue;
            }
            for task in page.jobs.iter().filter(|job| job.is_kept()) {
                let deletion = Body::Task(TaskVerb::Delete { job: task.id });
                assert_eq!(apply_one(&mut state, deletion), Reply::Done);
            }
            for _ in 0..JOBS {
                end_one_job(&mut state);
                copy_archive(&mut state, &mut files);
            }
        }
        found.sort_unstable();
        assert_eq!(found, [1, 2, 3, 4, 5, 6], "pages of {limit}");
    }
}
