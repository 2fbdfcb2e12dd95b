//! Shrinks the fault schedule of an invalid run.
//!
//! Real processes race, so a failing schedule may fail only sometimes and a passing run proves little. Each schedule
//! therefore gets several runs.

use std::path::Path;

use anyhow::ensure;

use crate::attempt::Runner;
use crate::history::{Actor, History, Kind};
use crate::nemesis::{Fault, Planned, length};
use crate::plan::{RunPlan, faults_of};
use crate::report::{self, violation_time};
use crate::verdict::Validity;

/// The maximum number of runs per shortened schedule.
const CHANCES: usize = 2;

/// Removes ever smaller chunks from `schedule` while it still fails, using at most `tries` runs. Returns the shortest
/// failing schedule, or `None` if the original did not fail.
pub fn shrink(
    schedule: &[Planned],
    tries: usize,
    mut fails: impl FnMut(&[Planned]) -> anyhow::Result<bool>,
) -> anyhow::Result<Option<Vec<Planned>>> {
    let mut left = tries;
    let mut attempt = |candidate: &[Planned], chances: usize| {
        for _ in 0..chances.min(left) {
            left -= 1;
            if fails(candidate)? {
                return Ok(true);
            }
        }
        anyhow::Ok(false)
    };
    // The original schedule gets more runs, because shrinking cannot start until it fails.
    if !attempt(schedule, 2 * CHANCES)? {
        return Ok(None);
    }
    let mut shortest = schedule.to_vec();
    let mut piece = shortest.len() / 2;
    while piece > 0 {
        let mut at = 0;
        while at < shortest.len() && shortest.len() > 1 {
            let mut candidate = shortest.clone();
            candidate.drain(at..(at + piece).min(shortest.len()));
            if !candidate.is_empty() && attempt(&candidate, CHANCES)? {
                shortest = candidate;
            } else {
                at += piece;
            }
        }
        piece /= 2;
    }
    Ok(Some(shortest))
}

/// Returns the faults that started by `until_ns`, or all started faults if it is `None`.
fn schedule_of(plan: &RunPlan, history: &History, until_ns: Option<i64>) -> Vec<Planned> {
    let begun = history.events.iter().filter(|event| {
        event.actor == Actor::Nemesis
            && event.kind == Kind::Invoke
            && Fault::named(&event.f).is_some()
            && until_ns.is_none_or(|until| event.time_ns <= until)
    });
    plan.schedule().take(begun.count()).collect()
}

/// Shrinks the invalid run in `folder`, reporting progress to `print_line`. Returns the shortest failing plan.
pub fn shrink_run(
    folder: &Path,
    runner: &Runner,
    tries: usize,
    print_line: &dyn Fn(&str),
) -> anyhow::Result<Option<RunPlan>> {
    let plan = RunPlan::read(folder)?;
    let history = report::read_history(folder)?;
    let results = report::read_results(folder)?;
    ensure!(
        results["validity"] == "invalid",
        "{} is not invalid: there is nothing to shorten",
        folder.display()
    );
    let schedule = schedule_of(&plan, &history, violation_time(&results, &history));
    ensure!(!schedule.is_empty(), "no fault came before the violation");
    let with = |schedule: &[Planned]| RunPlan {
        time: length(schedule),
        faults: faults_of(schedule),
        schedule: schedule.to_vec(),
        ..plan.clone()
    };
    let shortest = shrink(&schedule, tries, |candidate| {
        let attempt = runner.attempt(&with(candidate))?;
        let failed = attempt.validity == Some(Validity::Invalid);
        let outcome = if failed { "failed" } else { "did not fail" };
        print_line(&format!("{} faults: {outcome}", candidate.len()));
        Ok(failed)
    })?;
    print_line("A schedule that did not fail may do so another time: real processes race.");
    Ok(shortest.map(|schedule| with(&schedule)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nemesis::Schedule;

    fn some(count: usize) -> Vec<Planned> {
        let faults = Fault::parse_list("process,network").unwrap();
        Schedule::new(&faults, 3).take(count).collect()
    }

    /// If a failure needs two faults, exactly those two remain.
    #[test]
    fn irrelevant_faults_are_removed() {
        let whole = some(12);
        let (a, b) = (whole[2], whole[9]);
        let fails = |tried: &[Planned]| Ok(tried.contains(&a) && tried.contains(&b));
        assert_eq!(shrink(&whole, 200, fails).unwrap().unwrap(), [a, b]);
    }

    #[test]
    fn tries_are_bounded() {
        let mut runs = 0;
        let shortest = shrink(&some(12), 9, |_| {
            runs += 1;
            Ok(runs == 3)
        });
        assert_eq!((shortest.unwrap(), runs), (Some(some(12)), 9));
        assert_eq!(shrink(&some(3), 9, |_| Ok(false)).unwrap(), None);
    }
}
