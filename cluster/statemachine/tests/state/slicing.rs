//! The accounts for time slicing, and guests.

use std::assert_matches;

use riftmesh_base::{FencingToken, JobId, LogIndex, Millis, SessionId, encode};
use riftmesh_statemachine::bounds::REPORTED_ATTEMPTS_MAX;
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::slicing::AttemptTime;
use riftmesh_statemachine::{Body, Reply, State};

use crate::common::{apply_after, name, positional, state_at};

const JOB: JobId = JobId(1);

/// Returns a cluster with two workers of one slot. The first holds job 1, and job 2 is ready.
fn cluster(level: u32) -> State {
    let sessions = "admit n2 worker ; open n1 slots=1 ; open n2 slots=1";
    state_at(
        level,
        &[sessions, "submit self-play hex8_2p x=2 ; claim s1 1"],
    )
}

/// Applies a command a second later, and checks that the state survives a snapshot.
fn apply(state: &mut State, body: Body) -> Reply {
    apply_after(state, Millis(1_000), body)
}

fn quotas() -> Body {
    Body::SetQuotas {
        quotas: [(name(), 600.try_into().unwrap())].into(),
    }
}

fn time(state: &State, processor: u64) -> AttemptTime {
    let token = state.job_record(JOB).unwrap().last_token.unwrap();
    AttemptTime {
        job: JOB,
        token,
        processor: Millis(processor),
        suspended: Millis(70),
    }
}

fn report(session: u64, attempts: Vec<AttemptTime>) -> Body {
    Body::ReportTime {
        session: SessionId(session),
        attempts,
    }
}

/// Reports the processor time of job 1, and returns the time in the account.
fn used_after(state: &mut State, session: u64, processor: u64) -> u64 {
    let reply = apply(state, report(session, vec![time(state, processor)]));
    let accounts = state.time_accounts().clone();
    let used = accounts[&name()].used.0;
    assert_eq!(reply, Reply::Accounts { accounts });
    used
}

fn claim(state: &mut State) -> Vec<u64> {
    let claim = Body::Claim {
        session: SessionId(1),
        kinds: JobKind::ALL.to_vec(),
        jobs_max: 9,
        ahead: Default::default(),
    };
    let granted = apply(state, claim).granted().unwrap();
    granted.iter().map(|job| job.grant.job.0).collect()
}

#[test]
fn time_counts_once_and_only_from_the_last_quotas_on() {
    let state = &mut cluster(8);
    apply(state, quotas());
    assert_eq!(
        used_after(state, 1, 800),
        400,
        "half of it came before the quotas"
    );
    assert_eq!(
        [900, 900, 850, 1_000].map(|total| used_after(state, 1, total)),
        [500, 500, 500, 600]
    );
    apply(state, quotas());
    assert_eq!(used_after(state, 1, 1_200), 100);
    assert_eq!(state.attempt_time(JOB).unwrap().suspended, Millis(70));
}

#[test]
fn only_the_holder_is_heard_and_each_attempt_starts_at_zero() {
    let state = &mut cluster(8);
    apply(state, quotas());
    assert_eq!(used_after(state, 1, 800), 400);
    assert_eq!(used_after(state, 2, 5_000), 400);
    let fenced = time(state, 9_000);
    apply(state, Body::take_back(JOB));
    assert_eq!(claim(state), [1]);
    apply(state, report(1, vec![fenced]));
    assert_eq!(state.attempt_time(JOB), None);
    assert_eq!(used_after(state, 1, 50), 450);
    assert_eq!(used_after(state, 1, u64::MAX), u64::MAX);
}

#[test]
fn early_oversized_and_orphaned_commands_are_refused() {
    let flood = vec![time(&cluster(8), 1); REPORTED_ATTEMPTS_MAX + 1];
    for (level, body) in [
        (7, quotas()),
        (7, report(1, vec![])),
        (8, report(3, vec![])),
        (8, report(1, flood)),
    ] {
        assert_matches!(apply(&mut cluster(level), body), Reply::Refused(_));
    }
}

#[test]
fn only_the_scheduler_submits_guests_and_they_pass_jobs_that_wait_for_a_slot() {
    let state = &mut cluster(8);
    let mut spec = JobSpec::plain(JobKind::Selfplay, name(), "{}");
    (spec.needs.slots, spec.priority) = (0, 0);
    let mut guest = Body::submit(vec![spec]);
    assert_matches!(apply(state, guest.clone()), Reply::Refused(_));
    if let Body::Submit(submission) = &mut guest {
        submission.jobs[0].purpose = Some(JobPurpose::Selfplay);
    }
    apply(state, guest);
    assert_eq!(claim(state), [3]);
    apply(state, Body::take_back(JOB));
    assert_eq!(claim(state), [1], "the guest leaves the slot free");
}

#[test]
fn golden_bytes() {
    let state = &mut cluster(8);
    apply(state, quotas());
    assert_eq!(positional(b"\x24\x01\x07hex8_2p\xd8\x04"), quotas());
    let mut recorded = time(state, 800);
    recorded.token = FencingToken::new(LogIndex(9), 0);
    let bytes = b"\x25\x01\x01\x01\x80\x80\x24\xa0\x06\x46";
    assert_eq!(positional(bytes), report(1, vec![recorded]));
    let reply = apply(state, report(1, vec![time(state, 800)]));
    assert_eq!(encode(&reply), b"\x0c\x01\x07hex8_2p\xd8\x04\x90\x03");
}
