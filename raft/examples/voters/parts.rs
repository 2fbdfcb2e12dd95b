//! The benchmark's parts: commits and reads compared with etcd, leader failover, full restart and disk usage.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use riftmesh_statemachine::Body;
use riftmesh_statemachine::setting::{Expected, SettingWrite};
use tokio::sync::mpsc;

use crate::etcd::Etcd;
use crate::figures::{Figures, number};
use crate::group::{Clients, Group, VOTERS, bytes_below};
use crate::load::{self, LoadStats, median, quantile};
use crate::voter::{Request, Response};
use crate::{Plan, jobs, process};

const READERS: [usize; 2] = [1, 64];
/// Workers at each voter while leaders are killed.
const WORKERS: usize = 4;
/// The retry delay of a worker whose voter is not the leader.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// The number of concurrent commands while filling the disk.
const FILLERS: usize = 512;
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn key(caller: usize) -> String {
    format!("bench/{caller}")
}

fn write(caller: usize) -> Body {
    Body::WriteSetting(SettingWrite {
        key: key(caller),
        value: Some(VALUE.to_owned()),
        expected: Expected::Any,
        author: "bench".to_owned(),
        guard: None,
    })
}

async fn commits(clients: &Arc<Clients>, leader: usize, callers: usize, plan: &Plan) -> LoadStats {
    let clients = Arc::clone(clients);
    load::run(callers, plan.seconds, move |caller| {
        let clients = Arc::clone(&clients);
        async move {
            clients
                .propose(caller, leader, write(caller))
                .await
                .map(drop)
        }
    })
    .await
}

async fn reads(clients: &Arc<Clients>, leader: usize, callers: usize, plan: &Plan) -> LoadStats {
    let clients = Arc::clone(clients);
    load::run(callers, plan.seconds, move |caller| {
        let clients = Arc::clone(&clients);
        async move {
            match clients
                .ask(caller, leader, &Request::Read(key(caller)))
                .await?
            {
                Response::Value(Some(_)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        }
    })
    .await
}

/// Writes one 64-byte value per command, with one key per caller, then reads the same keys.
pub async fn commits_and_reads(
    plan: &Plan,
    figures: &Figures,
    group: &Group,
    etcd: Option<&Etcd>,
) -> Result<(), Box<dyn Error>> {
    for (figure, sizes, writes) in [
        ("commit", &plan.callers[..], true),
        ("read", &READERS[..], false),
    ] {
        // Each reader needs the key of a writer.
        let has_keys = |callers: &usize| plan.callers.iter().any(|writers| writers >= callers);
        for callers in sizes.iter().copied().filter(has_keys) {
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            for _ in 0..plan.rounds {
                let leader = group.settled().await?;
                let run = match writes {
                    true => commits(&group.clients, leader, callers, plan).boxed(),
                    false => reads(&group.clients, leader, callers, plan).boxed(),
                };
                ours.push(with_cpu_time(&group.processes(), run).await);
                if let Some(etcd) = etcd {
                    let run = of_etcd(etcd, callers, writes, plan);
                    theirs.push(with_cpu_time(&etcd.processes(), run).await);
                }
            }
            print_load(figures, figure, "riftmesh", callers, &ours)?;
            if let Some(etcd) = etcd {
                print_load(figures, figure, &etcd.version, callers, &theirs)?;
                print_ratios(figures, figure, callers, &ours, &theirs)?;
            }
        }
    }
    Ok(())
}

/// Runs a workload and records the CPU time that `processes` used.
async fn with_cpu_time(processes: &[u32], run: impl Future<Output = LoadStats>) -> LoadStats {
    let before = process::seconds(processes);
    let mut seen = run.await;
    seen.processor_seconds = process::seconds(processes) - before;
    seen
}

async fn of_etcd(etcd: &Etcd, callers: usize, writes: bool, plan: &Plan) -> LoadStats {
    let connections: Arc<[_]> = (0..callers).map(|caller| etcd.caller(caller)).collect();
    load::run(callers, plan.seconds, move |caller| {
        let connection = connections[caller].clone();
        async move {
            match writes {
                true => connection.put(&key(caller), VALUE.as_bytes()).await,
                false => connection.get(&key(caller)).await,
            }
        }
    })
    .await
}

fn print_load(
    figures: &Figures,
    figure: &str,
    system: &str,
    callers: usize,
    rounds: &[LoadStats],
) -> io::Result<()> {
    let of = |value: fn(&LoadStats) -> f64| number(median(rounds.iter().map(value)));
    let count: usize = rounds.iter().map(LoadStats::count).sum();
    let failures: usize = rounds.iter().map(|round| round.failures).sum();
    let last_failure = rounds.iter().rev().find_map(|one| one.last_failure.clone());
    figures.print(
        figure,
        [
            ("system", system.into()),
            ("callers", callers.into()),
            ("per_second", of(LoadStats::per_second)),
            ("p50_ms", of(|round| round.at(0.5))),
            ("p99_ms", of(|round| round.at(0.99))),
            ("count", count.into()),
            ("processor_micros_per_call", of(LoadStats::processor_micros)),
            ("rounds", rounds.len().into()),
            ("failures", failures.into()),
            ("last_failure", last_failure.into()),
        ],
    )
}

/// Prints the medians of the ratios within each round, because a host's speed drifts between rounds.
fn print_ratios(
    figures: &Figures,
    figure: &str,
    callers: usize,
    ours: &[LoadStats],
    theirs: &[LoadStats],
) -> io::Result<()> {
    let ratios = |value: fn(&LoadStats) -> f64| {
        let pairs = ours.iter().zip(theirs);
        pairs.map(move |(ours, theirs)| value(ours) / value(theirs))
    };
    let of = |value| number(median(ratios(value)));
    let rates = ratios(LoadStats::per_second).map(number);
    figures.print(
        "ratio to etcd",
        [
            ("of", figure.into()),
            ("callers", callers.into()),
            ("per_second", of(LoadStats::per_second)),
            ("per_second_by_round", rates.collect()),
            ("p50", of(|round| round.at(0.5))),
            ("p99", of(|round| round.at(0.99))),
            ("processor", of(LoadStats::processor_micros)),
        ],
    )
}

/// Kills the leader while workers on every voter submit, claim and complete jobs. Measures the time until a command
/// sent after the kill is committed.
pub async fn kill_leaders(
    plan: &Plan,
    figures: &Figures,
    group: &mut Group,
) -> Result<(), Box<dyn Error>> {
    let (committed, mut news) = mpsc::channel(4_096);
    let over = Arc::new(AtomicBool::new(false));
    let leader = group.settled().await?;
    let sessions = jobs::open(&group.clients, leader, VOTERS * WORKERS).await?;
    let workers: Vec<_> = (0..VOTERS * WORKERS)
        .map(|worker| {
            let (clients, committed) = (Arc::clone(&group.clients), committed.clone());
            let (over, session) = (Arc::clone(&over), sessions[worker]);
            tokio::spawn(async move {
                while !over.load(Ordering::Relaxed) {
                    let sent = Instant::now();
                    let voter = worker % VOTERS;
                    let submitted = jobs::submit_one(&clients, voter, worker).await;
                    if submitted.is_err() {
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                    // A full or closed channel is harmless, because other workers report too.
                    committed.try_send((sent, Instant::now())).ok();
                    // A job may stay leased if its claim or completion is lost with the leader. Sessions have more than
                    // one slot per kill.
                    jobs::cycle(&clients, voter, worker, session, 1).await.ok();
                }
            })
        })
        .collect();
    let mut times = Vec::new();
    for _ in 0..plan.kills {
        let leader = group.settled().await?;
        tokio::time::sleep(Duration::from_millis(300)).await;
        while news.try_recv().is_ok() {}
        let killed = Instant::now();
        group.kill(leader)?;
        while let Some((sent, done)) = news.recv().await {
            if sent > killed {
                times.push(done - killed);
                break;
            }
        }
        group.spawn(leader)?;
    }
    over.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await?;
    }
    times.sort_unstable();
    figures.print(
        "leader kill to first commit",
        [
            ("p50_ms", number(quantile(&times, 0.5))),
            ("p99_ms", number(quantile(&times, 0.99))),
            ("max_ms", number(quantile(&times, 1.0))),
            ("kills", times.len().into()),
            ("workers", (VOTERS * WORKERS).into()),
        ],
    )?;
    Ok(())
}

/// Kills all voters with many jobs in the state, starts them again, and waits for a confirmed read.
pub async fn restart(
    plan: &Plan,
    figures: &Figures,
    group: &mut Group,
) -> Result<(), Box<dyn Error>> {
    let leader = group.settled().await?;
    let jobs = jobs::fill(group, leader, plan.jobs).await?;
    group.settled().await?;
    for round in 0..plan.rounds {
        group.kill_all()?;
        let began = Instant::now();
        for number in 0..VOTERS {
            group.spawn(number)?;
        }
        let leader = group.leader().await?;
        let elected = began.elapsed();
        let read = group.clients.ask(0, leader, &Request::Read(key(0))).await?;
        let ready = began.elapsed();
        if !matches!(read, Response::Value(_)) {
            return Err(format!("the read gave {read:?}").into());
        }
        figures.print(
            "restart of all voters",
            [
                ("jobs", jobs.into()),
                ("round", round.into()),
                ("leader_ms", number(elected.as_secs_f64() * 1e3)),
                ("read_ms", number(ready.as_secs_f64() * 1e3)),
            ],
        )?;
    }
    print_size(figures, group, "size with jobs").await
}

/// Writes many commands, then reports disk and memory usage.
pub async fn disk(plan: &Plan, figures: &Figures, group: &Group) -> Result<(), Box<dyn Error>> {
    let leader = group.settled().await?;
    let left = Arc::new(AtomicUsize::new(plan.commands));
    let began = Instant::now();
    let fillers: Vec<_> = (0..FILLERS)
        .map(|caller| {
            let (clients, left) = (Arc::clone(&group.clients), Arc::clone(&left));
            tokio::spawn(async move {
                let take = |n: usize| n.checked_sub(1);
                let (mut failures, mut last_failure) = (0, None);
                while left
                    .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
                    .is_ok()
                {
                    if let Err(error) = clients.propose(caller, leader, write(caller)).await {
                        (failures, last_failure) = (failures + 1, Some(error));
                    }
                }
                (failures, last_failure)
            })
        })
        .collect();
    let (mut failures, mut last_failure) = (0, None);
    for filler in fillers {
        let (more, last) = filler.await?;
        (failures, last_failure) = (failures + more, last.or(last_failure));
    }
    figures.print(
        "many commands",
        [
            ("commands", (plan.commands - failures).into()),
            ("seconds", number(began.elapsed().as_secs_f64())),
            ("failures", failures.into()),
            ("last_failure", last_failure.into()),
        ],
    )?;
    group.settled().await?;
    print_size(figures, group, "size after many commands").await
}

async fn print_size(figures: &Figures, group: &Group, figure: &str) -> Result<(), Box<dyn Error>> {
    let leader = group.leader().await?;
    let status = group.clients.status(leader).await.ok_or("no status")?;
    let kept = status.last_log.unwrap_or_default().0 - status.purged.unwrap_or_default().0;
    for (number_of, process) in group.processes().into_iter().enumerate() {
        let (now, most) = process::memory(process);
        let (state, log) = match group.clients.ask(0, number_of, &Request::Held).await? {
            Response::Held(state, log) => (state, log),
            other => return Err(format!("{other:?}").into()),
        };
        figures.print(
            figure,
            [
                ("voter", number_of.into()),
                ("leads", (number_of == leader).into()),
                (
                    "disk_mb",
                    number(bytes_below(&group.directory_of(number_of))? as f64 / 1e6),
                ),
                ("state_mb", number(state as f64 / 1e6)),
                ("log_mb", number(log as f64 / 1e6)),
                ("entries_kept", kept.into()),
                ("memory_mb", number(now)),
                ("memory_most_mb", number(most)),
            ],
        )?;
    }
    Ok(())
}
