//! Plants one fault at a time in the history of a faultless run.

use super::*;
use crate::checker::builder::HistoryBuilder;
use crate::verdict::Validity::{self, Invalid, Unknown, Valid};

fn verdicts(history: &History) -> [Validity; 4] {
    let checks = [
        results_are_right,
        backup_has_everything,
        accepted_tasks_finish,
        ids_never_repeat,
    ];
    checks.map(|check| check(history).validity)
}

/// Returns the verdicts on a run with an array that is half done at the backup, a job that is lost, and a new one.
/// `plant` gets each step's label, and may change the value that it returned or make it fail.
fn run(start: HistoryBuilder, plant: impl Fn(&str, Edn) -> Option<Edn>) -> [Validity; 4] {
    let [array, lost, new] =
        [(1, 2), (2, 0), (3, 0)].map(|(number, members)| TaskSubmission { number, members });
    let steps = [
        ("task", array, array.to_edn(Some(1))),
        (
            "result",
            array,
            read(array, "processing", &["result 1", "output 1"]),
        ),
        ("backup", array, Edn::Nil),
        ("task lost", lost, lost.to_edn(Some(5))),
        ("result late", array, read(array, "completed", &[])),
        ("restore", array, Edn::Nil),
        (
            "restored",
            array,
            read(array, "queued", &["result 1", "output 1"]),
        ),
        ("task new", new, new.to_edn(Some(900))),
        ("finished", array, read(array, "completed", &[])),
        ("finished new", new, read(new, "completed", &[])),
    ];
    let history = steps
        .into_iter()
        .fold(start, |history, (label, task, value)| {
            let (client, f) = (Actor::Client(0), label.split(' ').next().unwrap());
            let history = history.event(client, Kind::Invoke, f, task.to_edn(None));
            match plant(label, value) {
                Some(value) => history.event(client, Kind::Ok, f, value),
                None => history.event(client, Kind::Fail, f, Edn::Nil),
            }
        });
    verdicts(&history.0)
}

/// Returns the verdicts if one step returns `planted`, or fails.
fn with(step: &str, planted: Option<Edn>) -> [Validity; 4] {
    run(HistoryBuilder::default(), |label, value| {
        if label == step {
            planted.clone()
        } else {
            Some(value)
        }
    })
}

fn read(task: TaskSubmission, status: &str, lacking: &[&str]) -> Edn {
    let mut parts = expected(task);
    parts.retain(|name, _| !lacking.contains(&name.as_str()));
    let parts = parts
        .into_iter()
        .map(|(name, sum)| (Edn::Str(name), Edn::Str(sum)));
    Edn::map([
        ("status", status.into()),
        ("parts", Edn::Map(parts.collect())),
    ])
}

const ARRAY: TaskSubmission = TaskSubmission {
    number: 1,
    members: 2,
};

#[test]
fn a_restore_may_lose_what_came_after_the_backup() {
    assert_eq!(with("nothing", None), [Valid; 4]);
}

#[test]
fn a_run_that_checked_nothing_is_unknown() {
    assert_eq!(verdicts(&History::default()), [Unknown; 4]);
    assert_eq!(with("result", None), [Valid, Unknown, Valid, Valid]);
    assert_eq!(with("task lost", None), [Valid, Valid, Valid, Unknown]);
    assert_eq!(with("task new", None), [Valid, Valid, Unknown, Unknown]);
}

#[test]
fn a_wrong_or_missing_result_is_found() {
    let of_another_job = read(TaskSubmission { number: 7, ..ARRAY }, "completed", &[]);
    for planted in [of_another_job, read(ARRAY, "completed", &["output 1"])] {
        assert_eq!(
            with("finished", Some(planted)),
            [Invalid, Valid, Valid, Valid]
        );
    }
}

#[test]
fn a_loss_is_found_even_if_the_job_runs_again() {
    let without = |part| Some(read(ARRAY, "queued", &[part]));
    for planted in [
        None,
        without("input"),
        without("result 0"),
        without("output 0"),
    ] {
        assert_eq!(with("restored", planted), [Valid, Invalid, Valid, Valid]);
    }
}

#[test]
fn a_job_that_does_not_finish_is_found() {
    let ending = |status| Some(read(ARRAY, status, &[]));
    for planted in [None, ending("queued"), ending("error")] {
        assert_eq!(with("finished", planted), [Valid, Valid, Invalid, Valid]);
    }
}

/// The ids are those of a kept job, of a member of its array, and of a lost job.
#[test]
fn a_repeated_id_is_found() {
    let new = TaskSubmission {
        number: 3,
        members: 0,
    };
    for id in [1, 3, 5] {
        assert_eq!(
            with("task new", Some(new.to_edn(Some(id)))),
            [Valid, Valid, Valid, Invalid]
        );
    }
}

#[test]
fn only_two_lost_disks_excuse_a_failed_backup() {
    let whole = |wipes, step: &str| {
        let start = (0..wipes).fold(HistoryBuilder::default(), |start, _| {
            start.fault(Fault::Wipe)
        });
        run(start, |label, value| (label != step).then_some(value))[1]
    };
    assert_eq!(
        [whole(1, "backup"), whole(2, "backup"), whole(2, "restore")],
        [Invalid, Unknown, Invalid]
    );
}
