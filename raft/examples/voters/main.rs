//! Benchmarks three voter processes with QUIC on loopback and logs synced to disk under the current directory. Prints
//! one JSON object per measurement. `cargo xtask bench raft` runs it.
//!
//! Each voter has Raft, the state machine, the log and a QUIC endpoint, but no gossip, HTTP or workers. The callers are
//! tasks of this process on the same cores. If `etcd` is on the PATH, three etcd members get the same workload on the
//! same disk, alternating with the voters; see `etcd.rs` for how its client differs.
//!
//! `cargo run --release -p riftmesh-raft --example voters -- [--seconds S] [--rounds N] [--kills N] [--jobs N]
//! [--commands N] [--callers N,N] [--only PART] [--engine sled|segments] [--note TEXT]`; parts are `commit`, `kill`,
//! `restart` and `disk`. `--engine` is the `--log-engine` of a node.

mod etcd;
mod figures;
mod group;
mod jobs;
mod load;
mod parts;
mod process;
mod voter;

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use figures::Figures;
use group::Group;
use riftmesh_storage::LogKind;

pub struct Plan {
    /// The duration of one run of a workload.
    pub seconds: Duration,
    /// The number of runs per workload, alternating with etcd.
    pub rounds: usize,
    /// The numbers of concurrent writers. One writer represents an idle group.
    pub callers: Vec<usize>,
    pub kills: usize,
    /// Jobs in the state when everything is restarted.
    pub jobs: usize,
    /// The number of commands written before disk usage is measured.
    pub commands: usize,
    pub engine: LogKind,
    only: Option<String>,
    note: Option<String>,
}

impl Plan {
    fn from_arguments(arguments: &[String]) -> Result<Self, Box<dyn Error>> {
        let mut plan = Self {
            seconds: Duration::from_secs(5),
            rounds: 3,
            callers: vec![1, 8, 64, 512],
            kills: 50,
            jobs: 100_000,
            commands: 1_000_000,
            engine: LogKind::Sled,
            only: None,
            note: None,
        };
        for pair in arguments.chunks(2) {
            let [name, value] = pair else {
                return Err(format!("{pair:?} lacks a value").into());
            };
            match name.as_str() {
                "--seconds" => plan.seconds = Duration::from_secs_f64(value.parse()?),
                "--rounds" => plan.rounds = value.parse()?,
                "--callers" => {
                    plan.callers = value.split(',').map(str::parse).collect::<Result<_, _>>()?;
                }
                "--kills" => plan.kills = value.parse()?,
                "--jobs" => plan.jobs = value.parse()?,
                "--commands" => plan.commands = value.parse()?,
                "--engine" => {
                    plan.engine = LogKind::named(value).ok_or("there is no such engine")?;
                }
                "--only" => plan.only = Some(value.clone()),
                "--note" => plan.note = Some(value.clone()),
                other => return Err(format!("there is no option {other}").into()),
            }
        }
        Ok(plan)
    }

    fn wants(&self, part: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == part)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == "voter") {
        return voter::run(voter::Identity::from_arguments(&arguments)?).await;
    }
    let plan = Plan::from_arguments(&arguments)?;
    let figures = Figures::new(plan.note.clone());
    let directory = tempfile::tempdir_in(".")?;
    if plan.wants("commit") {
        commits(&plan, &figures, directory.path()).await?;
    }
    let mut group = Group::start(&directory.path().join("work"), plan.engine).await?;
    if plan.wants("kill") {
        parts::kill_leaders(&plan, &figures, &mut group).await?;
    }
    if plan.wants("restart") {
        parts::restart(&plan, &figures, &mut group).await?;
    }
    if plan.wants("disk") {
        parts::disk(&plan, &figures, &group).await?;
    }
    Ok(())
}

/// Measures commits and reads on a fresh group, alternating with a fresh etcd cluster.
async fn commits(plan: &Plan, figures: &Figures, directory: &Path) -> Result<(), Box<dyn Error>> {
    let group = Group::start(&directory.join("voters"), plan.engine).await?;
    let etcd = etcd::Etcd::start(&directory.join("etcd")).await?;
    parts::commits_and_reads(plan, figures, &group, etcd.as_ref()).await
}
