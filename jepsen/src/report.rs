//! A run's folder: plan, history, results, and the logs of every process.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::checker::{Outage, outages};
use crate::history::History;
use crate::plan::RunPlan;
use crate::verdict::{Finding, worst};

pub const HISTORY_FILE: &str = "history.edn";
const RESULTS_FILE: &str = "results.json";
/// Name of the link to the newest run, beside the runs.
const LATEST: &str = "latest";
const RUNS_MAX: u32 = 100_000;

/// Creates a run folder in `store`, named by its number and `title`, and points `latest` to it.
pub fn make_folder(store: &Path, title: &str) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(store).with_context(|| format!("cannot create {}", store.display()))?;
    let last = run_folders(store)?.last().and_then(|name| number_of(name));
    let number = last.map_or(1, |last| last + 1);
    ensure!(number < RUNS_MAX, "{} is full of runs", store.display());
    let name = format!("{number:05}-{title}");
    let folder = store.join(&name);
    std::fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let latest = store.join(LATEST);
    if latest.is_symlink() {
        std::fs::remove_file(&latest)?;
    }
    ensure!(
        !latest.exists(),
        "{} exists and is not a symlink",
        latest.display()
    );
    std::os::unix::fs::symlink(&name, &latest)?;
    Ok(folder)
}

/// Returns the names of the run folders in a store, oldest first.
pub fn run_folders(store: &Path) -> anyhow::Result<BTreeSet<String>> {
    let entries = std::fs::read_dir(store);
    let entries = entries.with_context(|| format!("cannot read {}", store.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    Ok(names.filter(|name| number_of(name).is_some()).collect())
}

/// Parses the number at the start of a run folder's name.
fn number_of(name: &str) -> Option<u32> {
    let (number, _) = name.split_once('-')?;
    (number.len() == 5).then(|| number.parse().ok())?
}

/// Writes the results next to the history.
pub fn write(
    folder: &Path,
    plan: &RunPlan,
    history: &History,
    findings: &[Finding],
) -> anyhow::Result<()> {
    let text = format!("{:#}\n", results(plan, history, findings));
    let path = folder.join(RESULTS_FILE);
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}

pub fn read_results(folder: &Path) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&read(&folder.join(RESULTS_FILE))?)?)
}

/// Returns the findings of a results file whose property was violated.
pub fn violations(results: &Value) -> impl Iterator<Item = &Value> {
    let findings = results["findings"].as_array().into_iter().flatten();
    findings.filter(|finding| finding["validity"] == "invalid")
}

pub fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Returns the time of the first event named by an invalid finding (as `event N`), in nanoseconds of the run.
pub fn violation_time(results: &Value, history: &History) -> Option<i64> {
    let index = violations(results).find_map(|finding| {
        let behind = finding["detail"].as_str()?.split("event ").nth(1)?;
        let digits = behind.split(|c: char| !c.is_ascii_digit()).next()?;
        digits.parse::<usize>().ok()
    })?;
    let named = history.events.iter().find(|event| event.index == index);
    named.map(|event| event.time_ns)
}

fn results(plan: &RunPlan, history: &History, findings: &[Finding]) -> Value {
    let row = |finding: &Finding| {
        json!({
            "property": finding.property,
            "validity": finding.validity.to_string(),
            "detail": finding.detail,
        })
    };
    let ms = |ns: i64| ns / 1_000_000;
    let outage = |outage: &Outage| {
        json!({
            "fault": outage.fault,
            "began_ms": ms(outage.began_ns),
            "mended_ms": ms(outage.healed_ns),
            "had_majority": outage.had_majority,
            "longest_outage_ms": ms(outage.longest_ns),
            "recovery_ms": outage.recovery_ns.map(ms),
            "all_voters_ms": outage.all_voters_ns.map(ms),
        })
    };
    json!({
        "validity": worst(findings).to_string(),
        "findings": findings.iter().map(row).collect::<Vec<_>>(),
        "availability": outages(history).iter().map(outage).collect::<Vec<_>>(),
        "events": history.events.len(),
        "command": plan.command(),
    })
}

/// Reads a history from a file or a run's folder.
pub fn read_history(path: &Path) -> anyhow::Result<History> {
    let path = if path.is_dir() {
        path.join(HISTORY_FILE)
    } else {
        path.to_owned()
    };
    History::parse(&read(&path)?).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_numbered() {
        let store = tempfile::tempdir().unwrap();
        let first = make_folder(store.path(), "register").unwrap();
        let second = make_folder(store.path(), "lock").unwrap();
        assert_eq!(first.file_name().unwrap(), "00001-register");
        assert_eq!(second.file_name().unwrap(), "00002-lock");
        let latest = std::fs::read_link(store.path().join(LATEST)).unwrap();
        assert_eq!(latest.to_str(), Some("00002-lock"));
    }

    #[test]
    fn violation_time_is_that_of_the_named_event() {
        let history = History::parse(
            "{:time 5, :process 0, :type :invoke, :f :read}\n{:time 7, :process 0, :type :ok, :f :read}",
        )
        .unwrap();
        let at = |validity, detail| {
            let findings = json!([{"validity": validity, "detail": detail}]);
            violation_time(&json!({"findings": findings}), &history)
        };
        assert_eq!(at("invalid", "called at event 1 and more"), Some(7));
        assert_eq!(at("invalid", "not every voter is led"), None);
        assert_eq!(at("valid", "event 1"), None);
    }
}
