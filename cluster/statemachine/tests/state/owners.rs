//! From level 9 on a job's owner is a field of its record, and its unique key says nothing about it.

use riftmesh_base::{FencingToken, JobId, LogIndex, SessionId};
use riftmesh_statemachine::job::JobKind;
use riftmesh_statemachine::job::JobOwner::{self, Planner, User};
use riftmesh_statemachine::script::Script;
use riftmesh_statemachine::{Batch, Body, Command, State};

/// Returns a cluster with one voter at `level`, after the given script lines. Their first entry has index 2.
fn cluster(level: u32, lines: &[&str]) -> Script {
    let upgrades = (2..=level).map(|level| format!(" ; upgrade {level} n1"));
    let upgrades: String = upgrades.collect();
    let mut script = Script::new();
    script
        .line(&format!("admit n1 voter{upgrades} ; open n1 slots=8"))
        .unwrap();
    for line in lines {
        script.line(line).unwrap();
    }
    script
}

/// Returns the owners by job id, after checking that a snapshot keeps them.
fn owners(script: &Script) -> Vec<JobOwner> {
    let state = script.state();
    assert_eq!(State::restore(&state.snapshot()).as_ref(), Ok(state));
    let jobs = (1..).map_while(|id| state.job_record(JobId(id)));
    jobs.map(|job| job.owner).collect()
}

const JOBS: &str = "submit train hex8_2p key=train/resnet/1 ; submit train hex8_2p key=mine/resnet/1 ; \
                    submit train hex8_2p key=train/hex8_2p/1 planned";

#[test]
fn a_key_does_not_make_a_job_the_planners() {
    let mut script = cluster(9, &[JOBS]);
    assert_eq!(owners(&script), [User, User, Planner]);

    let mut state = script.state().clone();
    let body = Body::Claim {
        session: SessionId(1),
        kinds: vec![JobKind::Train],
        jobs_max: 3,
        ahead: Default::default(),
    };
    let command = Command { origin: None, body };
    state.apply(LogIndex(3), &Batch::new(state.now(), vec![command]));
    let granted = state.grants_after(SessionId(1), FencingToken(0)).unwrap();
    assert_eq!(
        Vec::from_iter(granted.iter().map(|job| job.owner)),
        [User, User, Planner]
    );

    script.line("cancel j1 ; cancel j2 ; cancel j3").unwrap();
    assert_eq!(owners(&script), [User, User, Planner]);
}

#[test]
fn users_and_the_planner_do_not_share_keys() {
    let (users, planners) = (
        "submit train hex8_2p key=train/hex8_2p/1",
        "submit train hex8_2p key=train/hex8_2p/1 planned",
    );
    let script = cluster(9, &[users, planners, users, planners]);
    assert_eq!(owners(&script), [User, Planner]);
    let planned = script.state().scheduled_jobs().map(|(job, _)| job.id);
    assert_eq!(Vec::from_iter(planned), [JobId(2)]);
}

#[test]
fn the_upgrade_corrects_the_owners_of_unfinished_jobs() {
    let finished = "submit train hex8_2p key=train/hex8_2p/0 planned ; cancel j4";
    let mut script = cluster(8, &[JOBS, finished]);
    assert_eq!(owners(&script), [Planner, User, Planner, Planner]);
    script.line("upgrade 9 n1").unwrap();
    assert_eq!(owners(&script), [User, User, Planner, Planner]);
}
