//! What was accepted stays: results until their `keep` is over, and uploads until their job names them.

use std::assert_matches;

use riftmesh_statemachine::bounds::{
    LOG_TEXT_BYTES_MAX, RESULT_BYTES_MAX, TASK_ROOM_BYTES, UPLOAD_LEASE,
};
use riftmesh_statemachine::cause::Cause;
use riftmesh_statemachine::files::{FileVerb, StoreOffer};
use riftmesh_statemachine::form;
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::task::QUOTA_KEY;

use super::*;
use crate::common::{apply_quickly, claim, setting};

const SECOND: JobId = JobId(2);

fn large(tenant: &str) -> NewTask {
    let mut task = task_of(tenant);
    task.spec.payload = "1".repeat(16_000).into();
    task
}

fn after_first(mut task: NewTask) -> NewTask {
    task.spec.after = vec![FIRST];
    task
}

impl Cluster {
    /// Submits until the leader would refuse, and returns the jobs and the cause.
    fn fill(&mut self, task: &NewTask, cancels: bool) -> (Vec<JobId>, Cause) {
        let (body, mut all) = (submission(task.clone()), Vec::new());
        loop {
            if let Err(cause) = self.state.check_admission(&body) {
                return (all, cause);
            }
            let Reply::Submitted { jobs } = apply_quickly(&mut self.state, body.clone()) else {
                panic!("the state has refused what the leader admits");
            };
            if cancels {
                apply_quickly(&mut self.state, Body::cancel(jobs[0]));
            }
            all.extend(jobs);
        }
    }

    fn delete(&mut self, job: JobId) {
        apply_quickly(&mut self.state, Body::cancel(job));
        let reply = apply_quickly(&mut self.state, Body::Task(TaskVerb::Delete { job }));
        assert_eq!(reply, Reply::Done);
    }

    fn upload_folder(&mut self) {
        self.upload("", "piece", &[]);
        self.upload("", "folder", &["piece"]);
    }

    fn renew(&mut self, name: &str) -> Reply {
        let (tenant, file) = (String::new(), file(name));
        self.apply(Body::Task(TaskVerb::Renew { tenant, file }))
    }

    fn retry(&mut self, job: JobId) -> String {
        match self.state.check_admission(&Body::requeue(job)) {
            Ok(()) => self.apply(Body::requeue(job)).to_string(),
            Err(cause) => cause.to_string(),
        }
    }
}

#[test]
fn a_full_room_refuses_its_tenant_alone_and_loses_nothing() {
    for level in [9, LEVEL] {
        let mut cluster = Cluster::at(level);
        let (jobs, cause) = cluster.fill(&large("busy"), true);
        assert!(cause.to_string().contains("shorter `--keep`"), "{cause}");
        let (others, _) = cluster.fill(&large("next"), true);
        assert!(others.len() > jobs.len() / 5);
        let mut all = jobs.iter().chain(&others);
        assert!(all.all(|job| cluster.phase(*job).is_some()));
        let third = submission(large("third"));
        assert_eq!(cluster.state.check_admission(&third), Ok(()));
    }
}

#[test]
fn a_deletion_makes_room() {
    let mut cluster = Cluster::at(9);
    cluster.fill(&large(""), true);
    cluster.delete(FIRST);
    assert_eq!(cluster.fill(&large(""), true).0.len(), 1);
}

#[test]
fn a_full_room_still_answers_a_repeated_submission() {
    let (mut cluster, mut named) = (Cluster::at(9), large(""));
    named.spec.unique_key = Some("name".to_owned());
    cluster.submit(named.clone());
    cluster.fill(&large(""), true);
    assert_eq!(cluster.state.check_admission(&submission(named)), Ok(()));
}

#[test]
fn a_waiting_task_takes_no_room_for_its_result() {
    let mut cluster = Cluster::new();
    cluster.submit(task_of(""));
    let room = cluster.state.task_rooms().next().unwrap();
    assert!(room.limit / room.used > 200_000, "{room:?}");
}

#[test]
fn tasks_wait_while_their_tenants_results_lack_room() {
    let largest = TaskEnding {
        log: Some(EndingLog::Text("x".repeat(LOG_TEXT_BYTES_MAX))),
        ..TaskResult::Done("1".repeat(RESULT_BYTES_MAX)).into()
    };
    let run_one = |cluster: &mut Cluster| {
        let grant = claim(&mut cluster.state, 1, 1).pop()?.grant;
        let (job, token, ending) = (grant.job, grant.token, largest.clone());
        let end = Body::Task(TaskVerb::End { job, token, ending });
        apply_quickly(&mut cluster.state, end);
        Some(job)
    };
    let mut cluster = Cluster::new();
    for _ in 0..4_000 {
        apply_quickly(&mut cluster.state, submission(task_of("")));
    }
    let (cancelled, _) = cluster.fill(&large(""), true);
    let ran = std::iter::from_fn(|| run_one(&mut cluster)).count();
    assert!((2_000..4_000).contains(&ran), "{ran}");
    let room = cluster.state.task_rooms().next().unwrap();
    assert!(room.used < TASK_ROOM_BYTES / 10 * 9, "{room:?}");

    let Reply::Submitted { jobs } = apply_quickly(&mut cluster.state, submission(task_of("other")))
    else {
        panic!("another tenant has room");
    };
    assert_eq!(run_one(&mut cluster), Some(jobs[0]));
    assert_eq!(run_one(&mut cluster), None);
    cancelled[..2].iter().for_each(|job| cluster.delete(*job));
    assert!(run_one(&mut cluster).is_some());
}

#[test]
fn a_task_that_is_gone_says_why() {
    let mut cluster = Cluster::new();
    cluster.submit(task_of(""));
    cluster.drain(|_| done());
    cluster.submit(array(3, None));
    cluster.delete(SECOND);
    cluster.after(Millis::from_secs(7 * 24 * 3_600), Body::Tick);
    let fate = |job| cluster.state.removed_task(JobId(job)).map(|it| it.fate());
    assert_eq!(
        [fate(1).unwrap(), fate(5).unwrap()],
        [
            "j1 was done, and has expired: its `--keep` is over",
            "j2 was cancelled, and has been deleted"
        ]
    );
    assert_eq!(fate(6), None);
}

#[test]
fn an_upload_outlives_another_job_with_the_same_bytes() {
    let mut cluster = Cluster::new();
    cluster.upload_folder();
    cluster.upload_folder();
    cluster.submit(reading(Some("folder"), None));
    cluster.delete(FIRST);
    let jobs = vec![SECOND];
    assert_eq!(
        cluster.submit(reading(Some("folder"), None)),
        Reply::Submitted { jobs }
    );
    cluster.delete(SECOND);
    assert_eq!(cluster.state.uploaded_bytes(""), 0);
}

#[test]
fn a_renewed_piece_stays_for_a_day() {
    let mut cluster = Cluster::new();
    cluster.upload_folder();
    cluster.submit(reading(Some("folder"), None));
    assert_eq!(cluster.renew("piece"), Reply::Done);
    cluster.delete(FIRST);
    cluster.after(Millis(UPLOAD_LEASE.0 - 1), Body::Tick);
    assert!(cluster.state.upload("", file("piece")).is_some());
    cluster.after(Millis(1), Body::Tick);
    assert_matches!(cluster.renew("piece"), Reply::Refused(_));
}

#[test]
fn equal_outputs_go_with_their_last_job() {
    let mut cluster = Cluster::new();
    for _run in 0..2 {
        cluster.submit(task_of(""));
        cluster.upload_folder();
        cluster.drain(|_| output("folder"));
    }
    cluster.delete(FIRST);
    cluster.delete(SECOND);
    assert_eq!(cluster.state.uploaded_bytes(""), 0);
}

#[test]
fn a_repeated_upload_leaves_the_quota_with_its_job() {
    let mut cluster = Cluster::new();
    cluster.upload_folder();
    cluster.upload_folder();
    cluster.submit(reading(Some("folder"), None));
    assert!(cluster.state.check_quota("", 45, 45).is_err());
    cluster.delete(FIRST);
    assert_eq!(cluster.state.check_quota("", 45, 45), Ok(()));
    assert!(cluster.state.check_quota("", 46, 45).is_err());
}

#[test]
fn the_files_of_an_attempt_last_as_long_as_it_does() {
    for is_done in [false, true] {
        let mut cluster = Cluster::new();
        cluster.submit(task_of(""));
        let granted = cluster.claim(1, 3).remove(0);
        let (job, token) = (granted.grant.job, granted.grant.token);
        let files = vec![new_upload("piece", &[]), new_upload("folder", &["piece"])];
        for _try in 0..2 {
            cluster.apply(Body::Task(TaskVerb::Upload {
                by: Uploader::Attempt { job, token },
                files: files.clone(),
                holder: NodeId(2),
                quota: 45,
            }));
        }
        assert_eq!(cluster.state.pending_uploads().count(), 2);
        assert!(cluster.state.tasks_awaiting_copies().eq([(job, 2)]));
        if is_done {
            cluster.end(&granted, output("folder"));
            assert_eq!(cluster.state.uploaded_bytes(""), 20);
            cluster.delete(job);
        } else {
            cluster.end(&granted, TaskResult::Cancelled.into());
        }
        assert_eq!(cluster.state.uploaded_bytes(""), 0);
    }
}

#[test]
fn finished_jobs_wait_for_the_stores_but_not_for_each_other() {
    let (mut cluster, node) = (Cluster::new(), NodeId(2));
    let offer = |budget| {
        let verb = FileVerb::Offer(Some(StoreOffer { budget, zone: None }));
        Body::Files { node, verb }
    };
    cluster.apply(offer(10));
    for _ in 0..3 {
        cluster.submit(task_of(""));
    }
    let granted = [cluster.claim(1, 0), cluster.claim(2, 0)].concat();
    let upload_half = |cluster: &mut Cluster, attempt: usize, name: &str| {
        let (job, token) = (granted[attempt].grant.job, granted[attempt].grant.token);
        assert_eq!(
            cluster.state.attempt_quota(job, token, &[], 101 << 30),
            None
        );
        let files = vec![new_upload(name, &[])];
        let upload = TaskVerb::Upload {
            by: Uploader::Attempt { job, token },
            quota: cluster.state.attempt_quota(job, token, &files, 20).unwrap(),
            files,
            holder: node,
        };
        cluster.apply(Body::Task(upload)) == Reply::Done
    };
    assert!(!upload_half(&mut cluster, 0, "a"));
    cluster.apply(offer(40));
    assert_eq!(cluster.state.task_quota(), 20);
    for (attempt, name) in [(0, "a"), (1, "b"), (0, "c")] {
        assert!(upload_half(&mut cluster, attempt, name), "{name}");
    }
    // Its first half would fit into twice the quota, but not both.
    assert!(!upload_half(&mut cluster, 2, "d"));
    cluster.apply(offer(20));
    assert!(upload_half(&mut cluster, 1, "e"));
}

#[test]
fn a_tenant_with_many_files_leaves_entries_for_the_others() {
    let mut cluster = Cluster::new();
    let mut upload = |tenant: &str, batch: usize| {
        let files = (0..500).map(|number| new_upload(&format!("{batch} {number}"), &[]));
        let upload = TaskVerb::Upload {
            by: Uploader::Tenant(tenant.to_owned()),
            files: files.collect(),
            holder: NodeId(2),
            quota: 1 << 30,
        };
        apply_quickly(&mut cluster.state, Body::Task(upload)) == Reply::Done
    };
    let taken = (0..500).take_while(|batch| upload("busy", *batch)).count();
    assert_eq!(taken * 500, 187_500);
    assert!(upload("other", 0));
    let is_refused = |tenant| cluster.state.check_file_room(tenant).is_err();
    assert_eq!(
        ["busy", "other", "new"].map(is_refused),
        [true, false, false]
    );
    assert!(!cluster.state.are_results_full("busy"), "its queue runs on");
}

#[test]
fn a_tenant_beyond_its_quota_waits_and_is_refused_until_there_is_room() {
    let set_quota = |value| setting(QUOTA_KEY, Some(value));
    for (level, is_held) in [(9, false), (LEVEL, true)] {
        let mut cluster = Cluster::at(level);
        cluster.upload("lab", "output", &[]);
        cluster.submit(task_of("lab"));
        cluster.submit(task_of("other"));
        cluster.apply(set_quota("0"));
        let admitted = cluster.state.check_admission(&submission(task_of("lab")));
        assert_matches!(admitted, Err(Cause::OverQuota { .. }));
        cluster.drain(|_| done());
        assert_eq!(cluster.phase(FIRST) == Some(JobPhase::Ready), is_held);
        assert_eq!(cluster.phase(SECOND), Some(JobPhase::Done));
        cluster.apply(set_quota("1 GB"));
        cluster.drain(|_| done());
        assert_eq!(cluster.phase(FIRST), Some(JobPhase::Done));
    }
}

#[test]
fn no_retry_follows_a_failure_that_is_gone() {
    let built_in = JobSpec::plain(JobKind::Evaluate, "hex8_2p".parse().unwrap(), "{}");
    let dependants = [task_of(""), array(2, None), WorkSpec::from(built_in).into()];
    for dependant in dependants {
        for (level, why) in [(9, "may have failed"), (LEVEL, "j1 is dead")] {
            let mut cluster = Cluster::at(level);
            cluster.submit(task_of(""));
            cluster.submit(after_first(dependant.clone()));
            cluster.drain(|_| failed(false));
            cluster.delete(FIRST);
            assert!(cluster.retry(SECOND).contains(why));
        }
    }
}

#[test]
fn a_retry_may_follow_a_success_that_is_gone() {
    let mut cluster = Cluster::new();
    cluster.submit(task_of(""));
    cluster.submit(after_first(task_of("")));
    cluster.apply(Body::cancel(SECOND));
    cluster.drain(|_| done());
    cluster.delete(FIRST);
    assert_eq!(cluster.retry(SECOND), "done");
}

#[test]
fn an_array_that_has_begun_needs_its_dependency_no_more() {
    let mut cluster = Cluster::at(9);
    cluster.submit(task_of(""));
    cluster.submit(after_first(array(2, None)));
    cluster.drain(|index| if index == 1 { failed(false) } else { done() });
    cluster.delete(FIRST);
    assert_eq!(cluster.retry(SECOND), "done");
}

#[test]
fn the_state_refuses_a_retry_whose_input_is_gone() {
    let mut cluster = Cluster::new();
    cluster.submit(task_of(""));
    cluster.submit(reading(None, Some(FIRST)));
    cluster.apply(Body::cancel(SECOND));
    cluster.drain(|_| done());
    cluster.delete(FIRST);
    let refusal = Cause::InputGone { job: FIRST }.into();
    assert_eq!(
        cluster.apply(Body::requeue(SECOND)),
        Reply::Refused(refusal)
    );
}

/// The hashes pin the encodings of a renewal, of leases, of a removed task and of an input beside a result's file.
#[test]
fn the_bytes_of_level_10_are_pinned() {
    let mut cluster = Cluster::at(10);
    cluster.upload_folder();
    cluster.submit(reading(Some("folder"), None));
    cluster.renew("piece");
    cluster.delete(FIRST);
    let (tenant, file) = ("lab".to_owned(), file("piece"));
    let renewal = Body::Task(TaskVerb::Renew { tenant, file });
    assert!(Cluster::at(9).state.check_level(&renewal).is_err());

    let piece = cluster.state.upload("", file).unwrap();
    let label = cluster.state.removed_task(FIRST).unwrap();
    let encoded = [
        form::encode(&renewal),
        form::encode(piece),
        form::encode(label),
        form::encode(&TaskInput {
            result_file: Some(".result.json".to_owned()),
            ..TaskInput::default()
        }),
    ];
    assert_eq!(
        encoded.map(|bytes| BlobHash::of(&bytes).short()),
        ["32e308e9", "616c159d", "815c0412", "2a76f4fe"]
    );
}
