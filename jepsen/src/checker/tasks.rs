//! Checks users' tasks through faults, a backup, the loss of all disks and a restore.

use std::collections::BTreeMap;

use crate::edn::Edn;
use crate::history::{History, Kind, Operation};
use crate::nemesis::Fault;
use crate::verdict::Finding;
use crate::workload::{TaskSubmission, sha256};

/// The reads before the loss, after the restore while no worker runs, and at the end.
const READS: [&str; 3] = ["result", "restored", "finished"];

/// Computes the digest of each result and file of a completed job.
fn expected(task: TaskSubmission) -> BTreeMap<String, String> {
    let mut parts = BTreeMap::from([("input".to_owned(), sha256(&task.data()))]);
    for member in 0..task.members.max(1) {
        let text = task.text(member);
        let output = [&task.data(), text.as_bytes()]
            .concat()
            .to_ascii_uppercase();
        let result = format!("\"{text}\"");
        parts.insert(format!("result {member}"), sha256(result.as_bytes()));
        parts.insert(format!("output {member}"), sha256(&output));
    }
    parts
}

/// Returns the name and digest of each result and file that a read has returned.
fn parts<'a>(read: &Operation<'a>) -> Vec<(&'a str, &'a str)> {
    let Some(Edn::Map(parts)) = read.ok_value().and_then(|value| value.get("parts")) else {
        return Vec::new();
    };
    let texts = parts.iter().map(|(name, sum)| name.text().zip(sum.text()));
    texts.flatten().collect()
}

/// Returns the reads of a submission that are named in `names`, oldest first.
fn reads<'a>(all: &[Operation<'a>], names: &[&str], task: TaskSubmission) -> Vec<Operation<'a>> {
    let is_wanted = |read: &&Operation<'_>| {
        names.contains(&read.invoke.f.as_str())
            && read.invoke.value.get("number") == Some(&Edn::Int(task.number))
    };
    all.iter().filter(is_wanted).copied().collect()
}

fn is_completed(read: &Operation<'_>) -> bool {
    read.ok_value().and_then(|value| value.text_at("status")) == Some("completed")
}

fn describe(operation: &Operation<'_>) -> String {
    let event = operation.outcome.unwrap_or(operation.invoke);
    let outcome = event.error.clone().unwrap_or(event.value.to_string());
    format!("event {}: {:.300}", event.index, outcome.trim())
}

/// Returns the index at which the backup began, and that at which the restore ended, if it succeeded.
fn backup_and_restore(history: &History) -> Option<(usize, usize)> {
    let find = |f: &str, kind| {
        let mut events = history.events.iter();
        events.position(|event| event.f == f && event.kind == kind)
    };
    find("backup", Kind::Invoke).zip(find("restore", Kind::Ok))
}

/// Checks that every result and file that was ever read is right, and that a completed job has them all.
pub fn results_are_right(history: &History) -> Finding {
    const PROPERTY: &str = "results are right";
    let (operations, mut completed) = (history.operations(), 0);
    for (_, task, id) in TaskSubmission::accepted(history) {
        let (expected, reads) = (expected(task), reads(&operations, &READS, task));
        for read in &reads {
            let mut left = expected.clone();
            // A part that comes twice is wrong too.
            let mut parts = parts(read).into_iter();
            let wrong = parts.find(|(name, sum)| left.remove(*name).as_deref() != Some(sum));
            let lacking = left.keys().next().filter(|_| is_completed(read));
            if let Some(name) = wrong.map(|(name, _)| name).or(lacking.map(String::as_str)) {
                let detail = format!("{name} of j{id} is wrong or missing; {}", describe(read));
                return Finding::invalid(PROPERTY, detail);
            }
        }
        completed += usize::from(reads.iter().any(is_completed));
    }
    match completed {
        0 => Finding::unknown(PROPERTY, "no task was seen completed"),
        _ => Finding::valid(PROPERTY, format!("{completed} tasks and arrays")),
    }
}

/// Checks that the backup and the restore succeed, and bring back each job, result and file that was acknowledged
/// before the backup began.
pub fn backup_has_everything(history: &History) -> Finding {
    const PROPERTY: &str = "the backup is whole";
    let operations = history.operations();
    let is_step = |f: &str| ["backup", "restore", "rejoin"].contains(&f);
    let mut steps = operations.iter().filter(|step| is_step(&step.invoke.f));
    if let Some(step) = steps.find(|step| step.kind() != Kind::Ok) {
        let detail = format!("the {} failed; {}", step.invoke.f, describe(step));
        // A file has two copies, and the harness does not wait for repairs before it destroys the next disk.
        if step.invoke.f == "backup" && disks_lost(history) > 1 {
            return Finding::unknown(PROPERTY, format!("after several lost disks, {detail}"));
        }
        return Finding::invalid(PROPERTY, detail);
    }
    let Some((backup, _)) = backup_and_restore(history) else {
        return Finding::unknown(PROPERTY, "no backup was restored");
    };
    let (mut jobs, mut results) = (0, 0);
    let accepted = TaskSubmission::accepted(history).into_iter();
    for (_, task, id) in accepted.filter(|(index, ..)| *index < backup) {
        let Some(restored) = reads(&operations, &["restored"], task).pop() else {
            return Finding::unknown(PROPERTY, format!("j{id} was not read after the restore"));
        };
        let mut before = reads(&operations, &["result"], task);
        before.retain(|read| read.outcome.is_some_and(|end| end.index < backup));
        let (seen, back): (BTreeMap<_, _>, _) =
            (before.iter().flat_map(parts).collect(), parts(&restored));
        let is_undone = before.iter().any(is_completed) && !is_completed(&restored);
        if restored.kind() != Kind::Ok
            || is_undone
            || seen.iter().any(|(name, sum)| !back.contains(&(name, sum)))
        {
            let detail = format!("j{id} is not back as it was; {}", describe(&restored));
            return Finding::invalid(PROPERTY, detail);
        }
        jobs += 1;
        results += seen
            .keys()
            .filter(|name| name.starts_with("result"))
            .count();
    }
    match results {
        0 => Finding::unknown(PROPERTY, "no result was read before the backup"),
        _ => Finding::valid(
            PROPERTY,
            format!("{jobs} jobs, {results} results with their files"),
        ),
    }
}

fn disks_lost(history: &History) -> usize {
    let loses = |name| Fault::named(name).is_some_and(Fault::replaces);
    let faults = history.nemesis().filter(|event| event.kind == Kind::Info);
    faults.filter(|event| loses(&event.f)).count()
}

/// Checks that the restored cluster completes the jobs from before the backup, and new ones.
pub fn accepted_tasks_finish(history: &History) -> Finding {
    const PROPERTY: &str = "tasks finish";
    let Some((backup, restore)) = backup_and_restore(history) else {
        return Finding::unknown(PROPERTY, "no backup was restored");
    };
    let (operations, mut resumed, mut new) = (history.operations(), 0, 0);
    let accepted = TaskSubmission::accepted(history).into_iter();
    for (index, task, id) in accepted.filter(|(index, ..)| !(backup..restore).contains(index)) {
        let Some(last) = reads(&operations, &["finished"], task).pop() else {
            return Finding::unknown(PROPERTY, format!("j{id} was not read at the end"));
        };
        if !is_completed(&last) {
            let detail = format!("j{id} is not completed; {}", describe(&last));
            return Finding::invalid(PROPERTY, detail);
        }
        let was_done = reads(&operations, &["restored"], task)
            .iter()
            .any(is_completed);
        resumed += usize::from(index < backup && !was_done);
        new += usize::from(index > restore);
    }
    let detail = format!("{resumed} that the backup had unfinished, and {new} new ones");
    Finding::held(PROPERTY, resumed.min(new), detail)
}

/// Checks that no two submissions get one id, not even if the restore has forgotten the first.
pub fn ids_never_repeat(history: &History) -> Finding {
    const PROPERTY: &str = "job ids never repeat";
    let (accepted, mut given) = (TaskSubmission::accepted(history), BTreeMap::new());
    for (index, _, id) in &accepted {
        if let Some(first) = given.insert(*id, *index) {
            let detail = format!("j{id} was given at event {first}, and again at {index}");
            return Finding::invalid(PROPERTY, detail);
        }
    }
    let Some((backup, restore)) = backup_and_restore(history) else {
        return Finding::unknown(PROPERTY, "no backup was restored");
    };
    let ids_at = |events: std::ops::Range<usize>| {
        let within = given
            .iter()
            .filter(move |(_, index)| events.contains(index));
        within.map(|(id, _)| *id)
    };
    // Ids are counted up, so those between the clients' went to members of arrays and to built-in jobs.
    let (lost, new) = (
        ids_at(backup..restore).max(),
        ids_at(restore..usize::MAX).min(),
    );
    let Some((lost, new)) = lost.zip(new) else {
        let detail = "no job was accepted after the backup, or after the restore";
        return Finding::unknown(PROPERTY, detail);
    };
    if new < lost {
        let detail = format!("j{new} was given after the restore, but ids had reached j{lost}");
        return Finding::invalid(PROPERTY, detail);
    }
    let count = given.len();
    let detail = format!("{count} ids; j{lost} before the loss, j{new} after it");
    Finding::valid(PROPERTY, detail)
}

#[cfg(test)]
mod tests;
