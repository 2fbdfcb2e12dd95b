//! The persistent record of a campaign's runs, used to write the summary and to resume.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::Campaign;
use crate::attempt::Attempt;
use crate::checker::{Outage, coverage, outages};
use crate::plan::RunPlan;
use crate::report::{self, RESULTS_FILE};

const NAME: &str = "campaign.json";

/// Recorded in place of a verdict when the harness failed.
pub const HARNESS_ERROR: &str = "harness error";

#[derive(Debug, Clone, PartialEq)]
pub struct Ledger {
    /// The parameters that must match on resume: fault time per run, first seed and isolation.
    pub terms: Value,
    /// The version and digest of the binary under test.
    pub subject: String,
    pub impossible: BTreeMap<String, String>,
    /// The total running time so far.
    pub seconds: u64,
    /// One row per run, oldest first.
    pub runs: Vec<Value>,
}

impl Ledger {
    /// Returns an empty ledger if the store has none, and fails if the store holds a different campaign.
    pub fn open(
        campaign: &Campaign,
        subject: String,
        impossible: BTreeMap<String, String>,
    ) -> anyhow::Result<Self> {
        let terms = json!({
            "net": campaign.net.to_string(),
            "time": campaign.time.as_secs(),
            "seed": campaign.seed,
        });
        let path = campaign.store.join(NAME);
        if !path.exists() {
            return Ok(Self {
                terms,
                subject,
                impossible,
                seconds: 0,
                runs: Vec::new(),
            });
        }
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let found = Self::from_json(&serde_json::from_str(&text)?)
            .with_context(|| format!("{} is not a campaign ledger", path.display()))?;
        ensure!(
            found.terms == terms && found.subject == subject && found.impossible == impossible,
            "{} holds a campaign of {} with {}, without {:?}; resume with the same options, or use another --store",
            campaign.store.display(),
            found.subject,
            found.terms,
            found.impossible
        );
        Ok(found)
    }

    pub fn write(&self, store: &Path) -> anyhow::Result<()> {
        let text = format!("{:#}\n", self.to_json());
        // Replace atomically, so that a campaign killed here resumes from the previous ledger.
        let (path, aside) = (store.join(NAME), store.join("campaign.new"));
        std::fs::write(&aside, text)
            .and_then(|()| std::fs::rename(&aside, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    fn to_json(&self) -> Value {
        json!({
            "terms": self.terms,
            "subject": self.subject,
            "impossible": self.impossible,
            "seconds": self.seconds,
            "runs": self.runs,
        })
    }

    fn from_json(value: &Value) -> Option<Self> {
        Some(Self {
            terms: value["terms"].clone(),
            subject: value["subject"].as_str()?.to_owned(),
            impossible: serde_json::from_value(value["impossible"].clone()).ok()?,
            seconds: value["seconds"].as_u64()?,
            runs: value["runs"].as_array()?.clone(),
        })
    }
}

pub fn row(store: &Path, plan: &RunPlan, attempt: &Attempt) -> Value {
    let word = attempt.validity.map(|of| of.to_string());
    let mut row = json!({
        "seed": plan.seed,
        "command": plan.command(),
        "verdict": word.unwrap_or_else(|| HARNESS_ERROR.to_owned()),
    });
    let details = attempt.folder.as_ref().and_then(|name| {
        row["folder"] = json!(name);
        details(&store.join(name), plan).ok()
    });
    if let (Some(row), Some(Value::Object(details))) = (row.as_object_mut(), details) {
        row.extend(details);
    }
    row
}

/// Reads a run's non-valid findings, fault counts, operation counts and write outages from its folder.
fn details(folder: &Path, plan: &RunPlan) -> anyhow::Result<Value> {
    let history = report::read_history(folder)?;
    let results = std::fs::read_to_string(folder.join(RESULTS_FILE))?;
    let results: Value = serde_json::from_str(&results)?;
    let findings = results["findings"].as_array().into_iter().flatten();
    let wrong: Vec<_> = findings
        .filter(|finding| finding["validity"] != "valid")
        .collect();
    let faults: BTreeMap<String, _> = plan
        .faults
        .iter()
        .map(|fault| {
            let fired = coverage::fired(&history, *fault);
            let counts = json!([fired.installed, fired.indeterminate, fired.skipped]);
            (fault.to_string(), counts)
        })
        .collect();
    let ms = |ns: i64| ns / 1_000_000;
    let outage = |outage: &Outage| {
        json!([
            outage.fault,
            ms(outage.longest_ns),
            outage.recovery_ns.map(ms)
        ])
    };
    Ok(json!({
        "wrong": wrong,
        "faults": faults,
        "operations": coverage::operations(&history, &plan.workloads),
        "outages": outages(&history).iter().map(outage).collect::<Vec<_>>(),
    }))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use super::*;
    use crate::cluster::Binaries;
    use crate::net::Isolation;

    #[test]
    fn stopped_campaign_resumes() {
        let store = tempfile::tempdir().unwrap();
        let mut campaign = Campaign {
            binaries: Binaries {
                tested: PathBuf::new(),
                other: None,
                old: None,
            },
            store: store.path().to_owned(),
            net: Isolation::Loopback,
            time: Duration::from_secs(60),
            seed: 1,
            length: Duration::from_secs(7_200),
        };
        let open = |campaign: &Campaign, build: &str| {
            Ledger::open(campaign, build.to_owned(), BTreeMap::new())
        };
        let mut ledger = open(&campaign, "one").unwrap();
        assert_eq!((ledger.seconds, ledger.runs.len()), (0, 0));
        ledger.seconds = 77;
        ledger.runs.push(json!({"seed": 1, "verdict": "valid"}));
        ledger.write(store.path()).unwrap();
        assert_eq!(open(&campaign, "one").unwrap(), ledger);
        let error = open(&campaign, "two").unwrap_err().to_string();
        assert!(error.contains("holds a campaign of one"), "{error}");
        campaign.seed = 2;
        assert!(open(&campaign, "one").is_err());
    }
}
