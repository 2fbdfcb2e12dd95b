//! Renders a campaign's summary as Markdown. Does no I/O.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;

use super::ledger::Ledger;
use crate::nemesis::{FAULTS, Fault};

/// The target for write outages caused by a fault, in milliseconds on an otherwise idle machine. The p99 target is
/// compared with the longest outage.
struct OutageTarget {
    fault: Fault,
    median: Option<i64>,
    longest: i64,
}

const OUTAGE_TARGETS: &[OutageTarget] = &[
    OutageTarget {
        fault: Fault::KillLeader,
        median: Some(800),
        longest: 1_500,
    },
    OutageTarget {
        fault: Fault::Bridge,
        median: None,
        longest: 2_500,
    },
    OutageTarget {
        fault: Fault::SingleLink,
        median: None,
        longest: 2_500,
    },
];

#[derive(Default)]
struct FaultStats {
    /// Installed, indeterminate, skipped.
    counts: [u64; 3],
    outages: Vec<i64>,
    recoveries: Vec<i64>,
}

pub fn page(ledger: &Ledger) -> Result<String, std::fmt::Error> {
    let mut text = String::new();
    let runs = &ledger.runs;
    let count = |verdict: &str| runs.iter().filter(|run| run["verdict"] == verdict).count();
    writeln!(text, "# Campaign\n\n{}\n", ledger.subject)?;
    writeln!(
        text,
        "{} runs of {} s of faults each, in {}, seeds {} to {}, in {:.1} hours: {} valid, {} invalid, {} unknown, {} without \
         a verdict because the harness failed.\n",
        runs.len(),
        ledger.terms["time"],
        ledger.terms["net"].as_str().unwrap_or_default(),
        ledger.terms["seed"],
        runs.last().map_or(&Value::Null, |run| &run["seed"]),
        ledger.seconds as f64 / 3_600.0,
        count("valid"),
        count("invalid"),
        count("unknown"),
        count("harness error"),
    )?;
    wrong(&mut text, runs)?;
    faults(&mut text, runs, &ledger.impossible)?;
    operations(&mut text, runs)?;
    text.push_str("\n## Runs\n\n| seed | verdict | command |\n|---|---|---|\n");
    for run in runs {
        let of = |field: &str| run[field].as_str().unwrap_or_default();
        writeln!(
            text,
            "| {} | {} | `{}` |",
            run["seed"],
            of("verdict"),
            of("command")
        )?;
    }
    Ok(text)
}

fn list<'a>(run: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    run[field].as_array().into_iter().flatten()
}

fn wrong(text: &mut String, runs: &[Value]) -> std::fmt::Result {
    let mut rows = String::new();
    for run in runs {
        for finding in list(run, "wrong") {
            let of = |field: &str| finding[field].as_str().unwrap_or_default();
            // The full detail is in the run's folder.
            let detail: String = of("detail").chars().take(300).collect();
            writeln!(
                rows,
                "| {} | {} | {} | {} |",
                run["seed"],
                of("validity"),
                of("property"),
                detail.replace('|', "/").replace('\n', " ")
            )?;
        }
    }
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(
        text,
        "## Invalid and unknown findings\n\n| seed | | property | detail |\n|---|---|---|---|\n{rows}"
    )
}

fn faults(
    text: &mut String,
    runs: &[Value],
    impossible: &BTreeMap<String, String>,
) -> std::fmt::Result {
    let mut tried: BTreeMap<&str, FaultStats> = BTreeMap::new();
    for run in runs {
        for (fault, counts) in run["faults"].as_object().into_iter().flatten() {
            let sums = &mut tried.entry(fault).or_default().counts;
            for (sum, count) in sums.iter_mut().zip(counts.as_array().into_iter().flatten()) {
                *sum += count.as_u64().unwrap_or(0);
            }
        }
        for outage in list(run, "outages") {
            let tried = tried
                .entry(outage[0].as_str().unwrap_or_default())
                .or_default();
            tried.outages.extend(outage[1].as_i64());
            tried.recoveries.extend(outage[2].as_i64());
        }
    }
    let never: Vec<_> = FAULTS
        .iter()
        .map(|(_, name, ..)| *name)
        .filter(|name| tried.get(name).is_none_or(|tried| tried.counts[0] == 0))
        .map(|name| match impossible.get(name) {
            Some(why) => format!("{name} ({why})"),
            None => name.to_owned(),
        })
        .collect();
    text.push_str(
        "## Faults\n\nOutcomes of each fault. Outage is the time without an acknowledged write, as median / \
         maximum in ms. Recovery is the time from healing to the next acknowledged write.\n\n\
         | fault | installed | indeterminate | skipped | outage | target | recovery |\n|---|---|---|---|---|---|---|\n",
    );
    for (fault, mut tried) in tried {
        let [installed, indeterminate, skipped] = tried.counts;
        let (outage, back) = (spread(&mut tried.outages), spread(&mut tried.recoveries));
        let target = judged(fault, &tried.outages);
        writeln!(
            text,
            "| {fault} | {installed} | {indeterminate} | {skipped} | {outage} | {target} | {back} |"
        )?;
    }
    match never.as_slice() {
        [] => writeln!(text, "\nEvery fault took effect at least once."),
        never => writeln!(text, "\nNever took effect: {}.", never.join(", ")),
    }
}

/// Writes the counts of client operations between the first and the last fault of each run.
fn operations(text: &mut String, runs: &[Value]) -> std::fmt::Result {
    let mut sums: BTreeMap<&str, [u64; 3]> = BTreeMap::new();
    for run in runs {
        for (f, counts) in run["operations"].as_object().into_iter().flatten() {
            let sums = sums.entry(f).or_default();
            for (sum, count) in sums.iter_mut().zip(counts.as_array().into_iter().flatten()) {
                *sum += count.as_u64().unwrap_or(0);
            }
        }
    }
    text.push_str("\n## Operations under faults\n\n| operation | ok | failed | unknown |\n|---|---|---|---|\n");
    for (f, [ok, failed, unknown]) in sums {
        writeln!(text, "| {f} | {ok} | {failed} | {unknown} |")?;
    }
    Ok(())
}

/// Formats a fault's outage target and whether the sorted `outages` meet it.
fn judged(fault: &str, outages: &[i64]) -> String {
    let named = |target: &&OutageTarget| target.fault.to_string() == fault;
    let (Some(target), Some(longest)) = (OUTAGE_TARGETS.iter().find(named), outages.last()) else {
        return "-".to_owned();
    };
    let median = outages.get(outages.len() / 2);
    let below =
        target.median.is_none_or(|most| median <= Some(&most)) && *longest <= target.longest;
    let word = if below { "met" } else { "missed" };
    let most = target
        .median
        .map_or("-".to_owned(), |most| most.to_string());
    format!("{most} / {}: {word}", target.longest)
}

fn spread(values: &mut [i64]) -> String {
    values.sort_unstable();
    match (values.get(values.len() / 2), values.last()) {
        (Some(median), Some(most)) => format!("{median} / {most}"),
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Both the median and the longest outage must meet the target.
    #[test]
    fn outages_are_compared_with_targets() {
        assert_eq!(judged("kill-leader", &[300, 700, 1_500]), "800 / 1500: met");
        assert_eq!(
            judged("kill-leader", &[300, 900, 1_500]),
            "800 / 1500: missed"
        );
        assert_eq!(judged("bridge", &[2_501]), "- / 2500: missed");
        assert_eq!(judged("bridge", &[]), "-");
        assert_eq!(judged("pause", &[9_000]), "-");
        assert_eq!(spread(&mut [3, 1, 2]), "2 / 3");
    }

    /// The summary totals the runs and lists violations, faults that never took effect, and each run's command.
    #[test]
    fn summary_totals_all_runs() {
        let run = |seed: u64, verdict: &str, wrong: Value| {
            json!({
                "seed": seed, "verdict": verdict, "command": format!("riftmesh-jepsen run --seed {seed}"),
                "wrong": wrong, "faults": {"pause": [2, 1, 0]}, "operations": {"read": [10, 1, 2]},
                "outages": [["pause", 100 * seed, 5]],
            })
        };
        let broken = json!([{"property": "heals", "validity": "invalid", "detail": "a | b"}]);
        let failed = json!({"seed": 3, "verdict": "harness error", "command": "riftmesh-jepsen run --seed 3"});
        let ledger = Ledger {
            terms: json!({"net": "namespaces", "time": 60, "seed": 1}),
            subject: "riftmesh 0.1.0".to_owned(),
            impossible: BTreeMap::from([("slow-sync".to_owned(), "no strace".to_owned())]),
            seconds: 7_200,
            runs: vec![
                run(1, "valid", json!([])),
                run(2, "invalid", broken),
                failed,
            ],
        };
        let page = page(&ledger).unwrap();
        for line in [
            "seeds 1 to 3, in 2.0 hours: 1 valid, 1 invalid, 0 unknown, 1 without",
            "| 2 | invalid | heals | a / b |",
            "| pause | 4 | 2 | 0 | 200 / 200 | - | 5 / 5 |",
            "| read | 20 | 2 | 4 |",
            "| 3 | harness error | `riftmesh-jepsen run --seed 3` |",
            "Never took effect: kill-leader,",
            "slow-sync (no strace)",
        ] {
            assert!(page.contains(line), "{line}\n{page}");
        }
    }
}
