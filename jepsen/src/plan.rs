//! The parameters of a run, saved in its folder so that the run can be rechecked and replayed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum as _;
use serde_json::{Value, json};

use crate::nemesis::{Fault, Planned, Schedule};
use crate::net::Isolation;
use crate::site::SiteLayout;
use crate::workload::WorkloadKind;

pub const PLAN_FILE: &str = "plan.json";

#[derive(Debug, Clone)]
pub struct RunPlan {
    pub layout: SiteLayout,
    /// The duration of fault injection.
    pub time: Duration,
    /// The seed for clients and nemesis. It does not determine the timing of processes.
    pub seed: u64,
    pub workloads: Vec<WorkloadKind>,
    /// The number of client threads per workload.
    pub clients: usize,
    pub faults: Vec<Fault>,
    /// An exact fault schedule. If empty, a schedule is generated from the seed.
    pub schedule: Vec<Planned>,
    pub configuration: String,
    /// A second build for mixed-version clusters.
    pub other: Option<PathBuf>,
    /// The build from which the cluster is upgraded, or which one worker runs.
    pub old: Option<PathBuf>,
}

impl RunPlan {
    /// Returns the `riftmesh-jepsen` arguments that repeat this run, except `--binary` and `--store`.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["run".to_owned()];
        let layout = &self.layout;
        for (name, value) in [
            ("net", layout.net.to_string()),
            ("workload", listed(&self.workloads)),
            ("nodes", layout.voters.to_string()),
            ("workers", layout.workers.to_string()),
            ("clients", self.clients.to_string()),
            ("time", self.time.as_secs().to_string()),
            ("seed", self.seed.to_string()),
            ("port", layout.port.to_string()),
            ("configuration", self.configuration.clone()),
        ] {
            arguments.extend([format!("--{name}"), value]);
        }
        let (name, value) = match self.schedule.as_slice() {
            [] => ("--nemesis", listed(&self.faults)),
            given => ("--schedule", listed(given)),
        };
        arguments.extend([name.to_owned(), value]);
        if let Some(other) = &self.other {
            arguments.extend(["--binary-other".to_owned(), other.display().to_string()]);
        }
        if let Some(old) = &self.old {
            arguments.extend(["--binary-old".to_owned(), old.display().to_string()]);
        }
        arguments
    }

    /// Returns the run's fault schedule.
    pub fn schedule(&self) -> Schedule {
        match self.schedule.as_slice() {
            [] => Schedule::new(&self.faults, self.seed),
            given => Schedule::given(given),
        }
    }

    /// True if the last worker runs the old build throughout, beside at least one of the tested build.
    pub fn has_old_worker(&self) -> bool {
        // These faults expect the tested build on every node in the end.
        let replaces = |fault: &Fault| matches!(fault, Fault::Upgrade | Fault::Rollout);
        self.old.is_some() && self.layout.workers > 1 && !self.faults.iter().any(replaces)
    }

    pub fn command(&self) -> String {
        format!("riftmesh-jepsen {}", self.arguments().join(" "))
    }

    /// Validates the parameters that are not checked elsewhere.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.workloads.is_empty(), "--workload needs at least one");
        ensure!((1..=64).contains(&self.clients), "--clients takes 1 to 64");
        ensure!(
            (1..=86_400).contains(&self.time.as_secs()),
            "--time takes 1 to 86400 seconds"
        );
        let works = |of: &&WorkloadKind| of.learns() || **of == WorkloadKind::Tasks;
        if let Some(workload) = self.workloads.iter().find(works) {
            ensure!(
                self.layout.workers > 0,
                "the {workload} workload needs --workers"
            );
        }
        ensure!(
            self.layout.workers > 0 || !self.faults.contains(&Fault::Upgrade),
            "the upgrade fault needs --workers: the old build must show a job that is done"
        );
        let votes_move = self.workloads.contains(&WorkloadKind::Members);
        ensure!(
            !votes_move || self.layout.voters >= 5,
            "the members workload needs --nodes 5 or more: one voter is removed most of the time"
        );
        ensure!(
            !votes_move || !self.faults.iter().any(|fault| fault.replaces()),
            "the members workload and disk-destroying faults both change the voter set; leave one of them out"
        );
        Ok(())
    }

    pub fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let layout = &self.layout;
        let plan = json!({
            "net": layout.net.to_string(),
            "workload": listed(&self.workloads),
            "nemesis": listed(&self.faults),
            "nodes": layout.voters,
            "workers": layout.workers,
            "clients": self.clients,
            "time": self.time.as_secs(),
            "seed": self.seed,
            "port": layout.port,
            "schedule": listed(&self.schedule),
            "configuration": self.configuration,
            "binary_other": self.other,
            "binary_old": self.old,
            "command": self.command(),
        });
        let path = folder.join(PLAN_FILE);
        std::fs::write(&path, format!("{plan:#}\n"))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(PLAN_FILE);
        let text = crate::report::read(&path)?;
        let plan = serde_json::from_str(&text).map_err(anyhow::Error::from);
        plan.and_then(|plan| Self::from_json(&plan))
            .with_context(|| path.display().to_string())
    }

    fn from_json(plan: &Value) -> anyhow::Result<Self> {
        let lacks = |name: &str, kind: &str| format!("`{name}` is not a {kind}");
        let text = |name: &str| plan[name].as_str().with_context(|| lacks(name, "string"));
        let number = |name: &str| plan[name].as_u64().with_context(|| lacks(name, "number"));
        let named = |name: &str| anyhow::anyhow!("`{name}` is not known");
        let net = text("net")?;
        let workloads = text("workload")?.split(',');
        Ok(Self {
            layout: SiteLayout {
                voters: number("nodes")?.try_into()?,
                workers: number("workers")?.try_into()?,
                net: Isolation::from_str(net, false).map_err(|_| named(net))?,
                port: number("port")?.try_into()?,
            },
            time: Duration::from_secs(number("time")?),
            seed: number("seed")?,
            workloads: workloads
                .map(|name| WorkloadKind::from_str(name, false).map_err(|_| named(name)))
                .collect::<anyhow::Result<_>>()?,
            clients: number("clients")?.try_into()?,
            faults: Fault::parse_list(text("nemesis")?)?,
            schedule: read_schedule(text("schedule").unwrap_or_default())?,
            configuration: text("configuration")?.to_owned(),
            other: text("binary_other").ok().map(PathBuf::from),
            old: text("binary_old").ok().map(PathBuf::from),
        })
    }
}

/// Returns the distinct faults in a schedule.
pub fn faults_of(schedule: &[Planned]) -> Vec<Fault> {
    let kinds: BTreeSet<_> = schedule.iter().map(|planned| planned.fault).collect();
    kinds.into_iter().collect()
}

/// Parses comma-separated `QUIET:FAULT:HOLD:SEED` items.
pub fn read_schedule(text: &str) -> anyhow::Result<Vec<Planned>> {
    let faults = text.split(',').filter(|fault| !fault.is_empty());
    faults.map(str::parse).collect()
}

pub fn listed(names: &[impl ToString]) -> String {
    Vec::from_iter(names.iter().map(ToString::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_round_trip() {
        let plan = RunPlan {
            layout: SiteLayout {
                voters: 5,
                workers: 2,
                net: Isolation::Namespaces,
                port: 17_700,
            },
            time: Duration::from_secs(60),
            seed: u64::MAX,
            workloads: vec![WorkloadKind::Register, WorkloadKind::Lock],
            clients: 8,
            faults: Fault::parse_list("bridge,loss").unwrap(),
            schedule: Schedule::new(&[Fault::Loss], 1).take(2).collect(),
            configuration: "hex8_2p".to_owned(),
            other: Some("/other/riftmesh".into()),
            old: Some("/old/riftmesh".into()),
        };
        let folder = tempfile::tempdir().unwrap();
        plan.write(folder.path()).unwrap();
        let read = RunPlan::read(folder.path()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{plan:?}"));
        assert!(plan.command().contains("--nodes 5"));
        let schedule = format!("{},{}", plan.schedule[0], plan.schedule[1]);
        let end = format!("{schedule} --binary-other /other/riftmesh --binary-old /old/riftmesh");
        assert!(plan.command().ends_with(&end), "{}", plan.command());
        std::fs::write(folder.path().join(PLAN_FILE), "{}").unwrap();
        let error = RunPlan::read(folder.path()).unwrap_err();
        assert!(format!("{error:#}").ends_with("`net` is not a string"));
    }

    #[test]
    fn an_upgrade_needs_workers() {
        let check = |workers: u16| {
            let plan = json!({
                "net": "loopback", "workload": "register", "nemesis": "upgrade", "nodes": 3, "workers": workers,
                "clients": 1, "time": 60, "seed": 1, "port": 17_700, "configuration": "hex8_2p",
            });
            RunPlan::from_json(&plan).unwrap().check()
        };
        check(1).unwrap();
        assert!(check(0).unwrap_err().to_string().contains("--workers"));
    }
}
