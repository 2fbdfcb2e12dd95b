//! Tests that full tables refuse new entries and still accept commands that need no room.

use std::assert_matches;

use riftmesh_base::limits::CLAIM_JOBS_MAX;
use riftmesh_base::{Millis, Role, SessionId};
use riftmesh_statemachine::bounds::{
    CLASSES_MAX, LOCKS_MAX, SETTING_CHANGES_KEPT, SETTINGS_MAX, TENANTS_MAX,
};
use riftmesh_statemachine::job::{JobKind, JobSpec};
use riftmesh_statemachine::lock::LockVerb;
use riftmesh_statemachine::terms::{JobRequest, Offer, TenantShare, Terms};
use riftmesh_statemachine::{Body, Bounds, Refusal, Reply, State};

use crate::common::{
    apply_quickly, assert_survives_a_snapshot, opening, raise, record, script, setting, state_at,
};

fn is_full(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(Refusal::Full { .. }))
}

/// Fills a table with `max` entries, and asserts that the next entry is refused and the invariants hold.
fn fill(max: usize, entry: impl Fn(usize) -> Body) -> State {
    let mut state = State::new();
    for number in 0..max {
        let reply = apply_quickly(&mut state, entry(number));
        assert!(!matches!(reply, Reply::Refused(_)), "{number}: {reply}");
    }
    let reply = apply_quickly(&mut state, entry(max));
    assert!(is_full(&reply), "{reply}");
    assert_eq!(state.validate(), Ok(()));
    state
}

#[track_caller]
fn assert_has_room(state: &mut State, body: Body) {
    let reply = apply_quickly(state, body);
    assert!(!is_full(&reply), "{reply}");
}

fn lock(number: usize) -> Body {
    Body::Lock(LockVerb::Acquire {
        name: format!("lock-{number}"),
        owner: "somebody".to_owned(),
        ttl: Millis(60_000),
    })
}

fn job(terms: Terms) -> Body {
    let spec = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), "");
    let jobs = vec![JobRequest { spec, terms }];
    Body::submit_with(jobs, false)
}

fn of(tenant: usize) -> Terms {
    Terms {
        tenant: format!("tenant-{tenant}"),
        ..Terms::default()
    }
}

fn labelled(label: usize) -> Terms {
    Terms {
        labels: vec![format!("label-{label}")],
        ..Terms::default()
    }
}

#[test]
fn locks_have_a_cap() {
    let mut state = fill(LOCKS_MAX, lock);
    let token = state.locks().next().unwrap().token;
    let name = state.locks().next().unwrap().name.clone();
    let release = Body::Lock(LockVerb::Release { name, token });
    assert_eq!(apply_quickly(&mut state, release), Reply::Done);
    assert_has_room(&mut state, lock(LOCKS_MAX));
}

#[test]
fn settings_and_their_history_have_caps() {
    let mut state = fill(SETTINGS_MAX, |number| {
        setting(&format!("key-{number}"), Some("value"))
    });
    for _ in 0..3 {
        assert_has_room(&mut state, setting("key-0", Some("other")));
    }
    assert_has_room(&mut state, setting("key-1", None));
    assert_eq!(state.setting_changes(None).count(), SETTING_CHANGES_KEPT);
    // The setting outlives its entry in the history.
    assert_eq!(state.setting_changes(Some("key-2")).count(), 0);
    assert_eq!(state.setting("key-2").unwrap().revision, 3);
    assert_survives_a_snapshot(&state);
}

#[test]
fn from_level_9_on_the_leaders_records_take_no_room_from_settings() {
    let mut script = script(8, &[]);
    let mut run = |line: &str| script.line(line).unwrap().join("\n");
    run("set a to 1 ; set health.told.0 to old ; set b to 2 ; upgrade 9 n1");
    for number in 1..SETTINGS_MAX {
        run(&format!("set health.silence.{number} to new"));
    }
    assert!(run("set health.drained.1 to new").contains("refused"));
    run("set c to 3");

    let state = script.state();
    assert!(state.settings().map(|it| &it.key).eq(["a", "b", "c"]));
    let revisions = state.setting_changes(None).map(|it| it.revision);
    assert!(revisions.eq([4, 3, 1]));
    assert_eq!(state.setting("health.told.0").unwrap().revision, 2);
    assert_eq!(state.setting("health.silence.1").unwrap().revision, 4);
    assert_eq!(state.settings_and_records().count(), 3 + SETTINGS_MAX);
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(state));
}

#[test]
fn tenants_have_a_cap() {
    let mut state = fill(TENANTS_MAX, |number| job(of(number)));
    // Existing tenants and the default tenant can still submit.
    assert_has_room(&mut state, job(of(0)));
    assert_has_room(&mut state, job(labelled(0)));
    fill(TENANTS_MAX, |number| Body::SetTenant {
        tenant: format!("tenant-{number}"),
        share: Some(TenantShare {
            weight: 1,
            jobs_live_max: None,
            slots_max: None,
        }),
    });
}

#[test]
fn job_classes_have_a_cap() {
    let mut state = fill(CLASSES_MAX, |number| job(labelled(number)));
    assert_has_room(&mut state, job(labelled(0)));
    // Jobs with default terms are exempt from the limit.
    assert_has_room(&mut state, job(Terms::default()));
}

/// One command can list five million kinds. Searching them for every class and grant would block all voters for
/// minutes, so the list must be deduplicated.
#[test]
fn duplicate_kinds_in_a_claim_are_ignored() {
    let mut often = vec![JobKind::Train; 5 << 20];
    often.push(JobKind::Selfplay);
    let [once, often] = [vec![JobKind::Selfplay, JobKind::Train], often].map(|kinds| {
        let mut state = fill(CLASSES_MAX, |number| job(labelled(number)));
        let plain = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), "");
        let jobs = vec![plain; CLAIM_JOBS_MAX];
        apply_quickly(&mut state, Body::submit(jobs));
        apply_quickly(&mut state, admit(1));
        apply_quickly(&mut state, opening(1, Offer::plain(1_000, false)));
        let claim = Body::Claim {
            session: SessionId(1),
            kinds,
            jobs_max: 1_000,
            ahead: Default::default(),
        };
        apply_quickly(&mut state, claim)
    });
    assert_eq!(once, often);
    assert_matches!(once, Reply::Granted { grants } if grants.len() == CLAIM_JOBS_MAX);
}

#[test]
fn a_submission_beyond_the_configurations_creates_none() {
    let mut state = State::with_bounds(Bounds {
        configurations_max: 2,
        jobs_live_max: 4,
        ..Bounds::default()
    });
    // Returns the limit that was reached, and the number of configurations afterwards.
    let mut submit = |names: &[&str]| {
        let job = |name: &&str| JobSpec::plain(JobKind::Train, name.parse().unwrap(), "{}");
        let body = Body::submit(names.iter().map(job).collect());
        let full = match apply_quickly(&mut state, body) {
            Reply::Refused(Refusal::Full { max, .. }) => Some(max),
            _ => None,
        };
        (full, state.configurations().count())
    };
    assert_eq!(submit(&["hex8_2p"]), (None, 1));
    assert_eq!(submit(&["hex8_3p", "hex8_4p"]), (Some(2), 1));
    assert_eq!(submit(&["hex8_3p", "hex8_3p"]), (None, 2));
    // The refusal names the queue if both are full.
    assert_eq!(submit(&["hex8_4p", "hex8_4p"]), (Some(4), 2));
}

#[test]
fn jobs_that_are_found_by_their_keys_create_no_configuration() {
    // Returns true if the submission was refused, and the number of configurations afterwards.
    let outcome = |level: u32| {
        let mut state = State::with_bounds(Bounds {
            configurations_max: 2,
            ..Bounds::default()
        });
        apply_quickly(&mut state, Body::AdmitNode(record(1, Role::Voter)));
        raise(&mut state, level);
        let job = |name: &str| JobSpec {
            unique_key: Some("same".to_owned()),
            ..JobSpec::plain(JobKind::Train, name.parse().unwrap(), "{}")
        };
        apply_quickly(&mut state, Body::submit(vec![job("hex8_2p")]));
        let others = Body::submit(vec![job("hex8_3p"), job("hex8_4p")]);
        let is_refused = matches!(apply_quickly(&mut state, others), Reply::Refused(_));
        (is_refused, state.configurations().count())
    };
    assert_eq!(outcome(8), (true, 2), "old logs must replay as they did");
    assert_eq!(outcome(9), (false, 1));
}

fn admit(worker: u64) -> Body {
    Body::AdmitNode(record(worker, Role::Worker))
}

#[test]
fn level_9_makes_room_for_5_120_nodes() {
    let admitted = |level| {
        let mut state = state_at(level, &[]);
        for node in 2..6_000 {
            apply_quickly(&mut state, admit(node));
        }
        State::restore(&state.snapshot()).unwrap().nodes().len()
    };
    assert_eq!([8, 9].map(admitted), [1_024, 5_120]);
}

#[test]
fn level_9_makes_room_for_250_000_jobs() {
    let limits = [8, 9].map(|level| state_at(level, &[]).queue_view().live_max);
    assert_eq!(limits, [200_000, 250_000]);
}
