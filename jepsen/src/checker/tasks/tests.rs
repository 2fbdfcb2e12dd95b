//! Plants one fault at a time in the history of a faultless run.

use super::*;
use crate::checker::builder::HistoryBuilder;
use crate::history::Actor;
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
    let half_done = |status| read(ARRAY, status, &["result 1", "output 1"]);
    let steps = [
        ("task", ARRAY, ARRAY.to_edn(Some(1))),
        ("result", ARRAY, half_done("processing")),
        ("backup", ARRAY, Edn::Nil),
        ("task lost", single(2), single(2).to_edn(Some(5))),
        ("result late", ARRAY, read(ARRAY, "completed", &[])),
        ("restore", ARRAY, Edn::Nil),
        ("restored", ARRAY, half_done("queued")),
        ("task new", single(3), single(3).to_edn(Some(900))),
        ("finished", ARRAY, read(ARRAY, "completed", &[])),
        ("finished new", single(3), read(single(3), "completed", &[])),
    ];
    let mut history = start;
    for (label, task, value) in steps {
        let (client, f) = (Actor::Client(0), label.split(' ').next().unwrap());
        history = history.event(client, Kind::Invoke, f, task.to_edn(None));
        history = match plant(label, value) {
            Some(value) => history.event(client, Kind::Ok, f, value),
            None => history.event(client, Kind::Fail, f, Edn::Nil),
        };
    }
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

fn single(number: i64) -> TaskSubmission {
    TaskSubmission { number, members: 0 }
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
        let found = with("finished", Some(planted));
        assert_eq!(found, [Invalid, Valid, Valid, Valid]);
    }
}

#[test]
fn a_loss_is_found_even_if_the_job_runs_again() {
    let without = |part| Some(read(ARRAY, "queued", &[part]));
    let lacking = ["input", "result 0", "output 0"].map(without);
    for planted in lacking.into_iter().chain([None]) {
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
    for id in [1, 3, 5] {
        let found = with("task new", Some(single(3).to_edn(Some(id))));
        assert_eq!(found, [Valid, Valid, Valid, Invalid]);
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
