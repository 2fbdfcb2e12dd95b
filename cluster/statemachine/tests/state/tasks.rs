//! Jobs of tasks have no board, and go only to workers that offer their task.

use std::assert_matches;

use riftmesh_base::{Engine, FencingToken, JobId, Millis};
use riftmesh_statemachine::job::{JobState, MatchRecord, Openings, Output, Player, Work, WorkSpec};
use riftmesh_statemachine::{Body, Reply, State};

use crate::common::{apply, claim, entry, offer_of, opening, state_at, submission, won};

fn submit(task: &str) -> Body {
    submission(WorkSpec::plain(Work::Named(task.into()), "{}").into())
}

fn open(task: &str) -> Body {
    opening(1, offer_of(4, &[task]))
}

#[test]
fn a_job_waits_for_a_worker_with_its_task() {
    let mut state = state_at(9, &[]);
    apply(&mut state, submit("resize"));
    apply(&mut state, open("crop"));
    assert_eq!(claim(&mut state, 1, 4), []);
    assert_eq!(state.stranded().unwrap().first, JobId(1));

    apply(&mut state, open("resize"));
    let granted = claim(&mut state, 1, 4);

    let (job, token) = (granted[0].grant.job, granted[0].grant.token);
    let complete = |outputs| Body::complete(job, token, outputs);
    let played = won(Player::Random, Player::Heuristic);
    let reply = apply(&mut state, complete(vec![Output::Match(played)]));
    assert_eq!(reply.to_string(), "refused: a task has no outputs");
    assert_eq!(apply(&mut state, complete(Vec::new())), Reply::Done);

    let record = state.job_record(job).unwrap();
    assert_eq!((&record.state, record.rendered()), (&JobState::Done, None));
    assert_eq!(state.configurations().count(), 0);
}

#[test]
fn bad_names_and_earlier_levels_are_refused() {
    for (level, task) in [
        (9, ""),
        (9, "two words"),
        (9, &"x".repeat(65)),
        (8, "resize"),
    ] {
        for body in [submit(task), open(task)] {
            let reply = apply(&mut state_at(level, &[]), body);
            assert_matches!(reply, Reply::Refused(_), "{task}: {reply}");
        }
    }
}

/// A worker of this build reports its matches to a cluster at level 9 too.
#[test]
fn openings_are_left_out_below_level_10() {
    let against = |opponent: Engine, openings| {
        let result = MatchRecord {
            candidate: Player::Random,
            opponent: opponent.into(),
            wins: 1,
            losses: 1,
            openings: Openings(openings),
        };
        Body::complete(JobId(1), FencingToken(1), vec![Output::Match(result)])
    };
    let raced = against(Engine::Racer, Vec::new());
    assert!(state_at(9, &[]).check_level(&raced).is_err());
    let played = |openings| against(Engine::Heuristic, openings);
    let counted = played(vec![0, 1, 0]);
    assert!(state_at(9, &[]).check_level(&counted).is_err());
    assert_eq!(counted.clone().at_level(9), played(Vec::new()));
    assert_eq!(counted.clone().at_level(10), counted);
}

#[test]
fn processor_time_is_kept() {
    let processor = Some(Millis(1_500));
    let mut state = state_at(9, &["open n1 slots=1 ; submit evaluate hex8_2p"]);
    let grant = claim(&mut state, 1, 4).remove(0).grant;
    let played = won(Player::Random, Player::Heuristic);
    let complete = Body::Complete {
        job: grant.job,
        token: grant.token,
        outputs: vec![Output::Match(played)],
        processor,
    };
    assert!(state_at(8, &[]).check_level(&complete).is_err());
    assert_eq!(apply(&mut state, complete), Reply::Done);
    assert_eq!(state.job_record(grant.job).unwrap().processor, processor);
}

#[test]
fn a_clone_does_not_see_later_entries() {
    let mut state = state_at(9, &[]);
    apply(&mut state, submit("resize"));
    let (view, before) = (state.clone(), state.snapshot());
    apply(&mut state, open("resize"));
    assert_eq!(claim(&mut state, 1, 4).len(), 1);
    assert_eq!((view.snapshot(), view.validate()), (before, Ok(())));
}

/// The trees of a state that grew, was restored or was shared have different shapes.
#[test]
fn the_shape_of_large_tables_changes_nothing() {
    let entry = |state: &mut State, bodies: Vec<Body>| {
        let (replies, _) = entry(state, Millis(0), bodies);
        assert!(!replies.iter().any(|it| matches!(it, Reply::Refused(_))));
    };
    let mut grown = state_at(9, &[]);
    entry(&mut grown, vec![submit("resize"); 5_000]);
    let cancellations = (1..=5_000).map(JobId).map(Body::cancel);
    entry(&mut grown, cancellations.collect());
    let (view, before) = (grown.clone(), grown.snapshot());
    let mut restored = State::restore(&before).unwrap();
    for state in [&mut grown, &mut restored] {
        let retries = (1..=200).map(|step| Body::requeue(JobId(step * 23)));
        entry(state, retries.collect());
    }
    assert!(grown == restored && grown != view);
    assert!(grown.snapshot() == restored.snapshot() && view.snapshot() == before);
    assert_eq!(grown.validate(), Ok(()));
}
