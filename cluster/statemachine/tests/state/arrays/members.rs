//! Single members as the subjects of orders, and arrays as inputs.

use riftmesh_statemachine::bounds::{MEMBER_RESULT_BYTES_MAX, RESULT_BYTES_MAX};
use riftmesh_statemachine::task::{ArrayPart, UpstreamResults};

use super::*;

impl Cluster {
    pub(super) fn cancel_member(&mut self, index: u32) -> Reply {
        let array = FIRST;
        self.apply(Body::Task(TaskVerb::CancelMember { array, index }))
    }

    pub(super) fn retry_member(&mut self, index: u32) -> Reply {
        let array = FIRST;
        self.apply(Body::Task(TaskVerb::RetryMember { array, index }))
    }
}

fn reading_part(part: ArrayPart) -> NewTask {
    let mut task = reading(None, Some(FIRST));
    task.spec.setup.as_mut().unwrap().inputs[0].part = Some(part);
    task
}

#[test]
fn a_member_is_cancelled_before_its_turn_and_retried_alone() {
    let mut cluster = Cluster::new();
    cluster.submit(array(5, None));
    assert_eq!(cluster.cancel_member(3), Reply::Done);
    assert_matches!(cluster.cancel_member(5), Reply::Refused(_));
    let fails_first = |index| if index == 0 { failed(false) } else { done() };
    assert_eq!(cluster.drain(fails_first), [0, 1, 2, 4]);
    assert_eq!(cluster.phase(FIRST), Some(JobPhase::Dead));
    assert_matches!(cluster.retry_member(1), Reply::Refused(_));
    assert_matches!(cluster.cancel_member(1), Reply::Refused(_));
    for (index, end) in [(3, JobPhase::Dead), (0, JobPhase::Done)] {
        cluster.retry_member(index);
        assert_eq!(cluster.drain(|_| done()), [index]);
        assert_eq!(cluster.phase(FIRST), Some(end));
    }
}

#[test]
fn a_retried_member_runs_although_too_many_others_have_failed() {
    let mut cluster = Cluster::new();
    cluster.submit(array(9, Some(0)));
    cluster.drain(|_| failed(false));
    cluster.retry_member(8);
    assert!(cluster.drain(|_| done()).contains(&8));
    assert_eq!(cluster.phase(FIRST), Some(JobPhase::Dead));
}

#[test]
fn only_the_holder_of_a_later_job_reads_an_arrays_results_and_files() {
    let mut cluster = Cluster::new();
    cluster.upload("", "piece", &[]);
    cluster.upload("", "folder", &["piece"]);
    cluster.upload("", "other", &[]);
    cluster.submit(array(2, None));
    let without_part = cluster.submit(reading(None, Some(FIRST)));
    assert_matches!(without_part, Reply::Refused(_));
    let whole = submission(reading_part(ArrayPart::Whole));
    assert!(Cluster::at(9).state.check_level(&whole).is_err());
    cluster.submit(reading_part(ArrayPart::Whole));
    for member in cluster.claim(1, 0) {
        cluster.end(&member, output("folder"));
    }
    let job = cluster.claim(2, 0).remove(0).grant.job;
    let state = &cluster.state;
    assert_matches!(state.upstream_results(NodeId(2), job, 0), UpstreamResults::Members(_, all) if all.len() == 2);
    assert_eq!(
        state.upstream_results(NodeId(1), job, 0),
        UpstreamResults::Later
    );
    for (node, name, may_read) in [(2, "piece", true), (2, "other", false), (1, "piece", false)] {
        assert_eq!(state.is_granted_file(NodeId(node), file(name)), may_read);
    }
}

#[test]
fn a_member_that_has_succeeded_is_an_input_although_its_array_is_dead() {
    let mut cluster = Cluster::new();
    cluster.submit(array(2, None));
    cluster.drain(|index| if index == 0 { failed(false) } else { done() });
    for (index, is_accepted) in [(0, false), (1, true), (2, false)] {
        let mut task = reading_part(ArrayPart::Member(index));
        task.spec.after.clear();
        assert_eq!(
            matches!(cluster.submit(task), Reply::Submitted { .. }),
            is_accepted
        );
    }
}

#[test]
fn only_a_member_at_level_10_has_a_long_result() {
    for (level, task, bytes, fits) in [
        (10, array(1, None), MEMBER_RESULT_BYTES_MAX, true),
        (10, array(1, None), MEMBER_RESULT_BYTES_MAX + 1, false),
        (10, task_of(""), RESULT_BYTES_MAX + 1, false),
        (9, array(1, None), RESULT_BYTES_MAX + 1, false),
    ] {
        let mut cluster = Cluster::at(level);
        cluster.submit(task);
        let granted = cluster.claim(1, 0).remove(0);
        let reply = cluster.end(&granted, TaskResult::Done("1".repeat(bytes)).into());
        assert_eq!(reply == Reply::Done, fits, "{bytes} at level {level}");
    }
}
