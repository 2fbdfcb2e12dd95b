//! Jobs: submitted in batches, claimed and completed one by one by workers.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, Millis, NodeId, SessionId};
use riftmesh_statemachine::job::{Grant, JobKind, JobSpec, Output, RetryPolicy, SegmentRecord};
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Reply};

use crate::Plan;
use crate::figures::{Figures, number};
use crate::group::{Clients, Group};
use crate::load::{self, LoadStats};

/// The number of concurrent submit commands.
const SUBMITTERS: usize = 16;
/// Workers, and the jobs that each claims at a time.
const WORKERS: [(usize, u16); 3] = [(1, 1), (64, 1), (64, 16)];
const SLOTS: u16 = 64;

fn job(configuration: &ConfigurationName) -> JobSpec {
    JobSpec {
        retry: RetryPolicy {
            attempts_max: 3,
            backoff: Millis(100),
            backoff_max: Millis(1_000),
        },
        ..JobSpec::plain(JobKind::Selfplay, configuration.clone(), "x".repeat(64))
    }
}

/// Submits at least `jobs` jobs in full batches and returns the actual number.
pub async fn fill(group: &Group, leader: usize, jobs: usize) -> Result<usize, Box<dyn Error>> {
    let left = Arc::new(AtomicUsize::new(jobs.div_ceil(SUBMIT_JOBS_MAX)));
    let job = job(&"hex8_2p".parse()?);
    let submitters: Vec<_> = (0..SUBMITTERS)
        .map(|caller| {
            let (clients, left) = (Arc::clone(&group.clients), Arc::clone(&left));
            let job = job.clone();
            tokio::spawn(async move {
                let take = |n: usize| n.checked_sub(1);
                while left
                    .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
                    .is_ok()
                {
                    let jobs = vec![job.clone(); SUBMIT_JOBS_MAX];
                    clients.propose(caller, leader, Body::submit(jobs)).await?;
                }
                Ok::<_, String>(())
            })
        })
        .collect();
    for submitter in submitters {
        submitter.await??;
    }
    Ok(jobs.div_ceil(SUBMIT_JOBS_MAX) * SUBMIT_JOBS_MAX)
}

/// Batched submissions, then claims and completions.
pub async fn measure(plan: &Plan, figures: &Figures, group: &Group) -> Result<(), Box<dyn Error>> {
    let leader = group.settled().await?;
    let began = Instant::now();
    let jobs = fill(group, leader, plan.jobs).await?;
    figures.print(
        "jobs submitted in batches",
        [
            (
                "per_second",
                number(jobs as f64 / began.elapsed().as_secs_f64()),
            ),
            ("jobs", jobs.into()),
            ("jobs_per_command", SUBMIT_JOBS_MAX.into()),
        ],
    )?;
    let workers = WORKERS.iter().map(|(workers, _)| *workers).max();
    let sessions = open(&group.clients, leader, workers.unwrap_or(1)).await?;
    for (workers, at_a_time) in WORKERS {
        let mut seen = LoadStats::default();
        for _ in 0..plan.rounds {
            let leader = group.settled().await?;
            let (clients, sessions) = (Arc::clone(&group.clients), Arc::clone(&sessions));
            let round = load::run(workers, plan.seconds, move |worker| {
                let (clients, session) = (Arc::clone(&clients), sessions[worker]);
                async move { cycle(&clients, leader, worker, session, at_a_time).await }
            });
            seen.add(round.await);
            // Refill the queue, so that every round starts with about as many jobs.
            fill(
                group,
                leader,
                seen.count() * usize::from(at_a_time) / plan.rounds.max(1),
            )
            .await?;
        }
        figures.print(
            "claim and complete",
            [
                ("workers", workers.into()),
                ("jobs_per_claim", at_a_time.into()),
                (
                    "jobs_per_second",
                    number(seen.per_second() * f64::from(at_a_time)),
                ),
                ("cycle_p50_ms", number(seen.at(0.5))),
                ("cycle_p99_ms", number(seen.at(0.99))),
                ("cycles", seen.count().into()),
                ("failures", seen.failures.into()),
                ("last_failure", seen.last_failure.clone().into()),
            ],
        )?;
    }
    Ok(())
}

fn node(worker: usize) -> NodeId {
    NodeId(10_000 + worker as u64)
}

/// Opens a session for each worker.
pub async fn open(
    clients: &Clients,
    leader: usize,
    workers: usize,
) -> Result<Arc<[SessionId]>, Box<dyn Error>> {
    let mut sessions = Vec::new();
    for worker in 0..workers {
        let record = NodeRecord {
            id: node(worker),
            name: format!("worker-{worker}"),
            role: Role::Worker,
            address: "127.0.0.1:1".to_owned(),
        };
        clients
            .propose(worker, leader, Body::AdmitNode(record))
            .await?;
        let open = Body::OpenSession {
            node: node(worker),
            generation: 1,
            offer: Offer::plain(SLOTS, false),
        };
        match clients.propose(worker, leader, open).await? {
            Reply::Session { session, .. } => sessions.push(session),
            other => return Err(format!("{other:?}").into()),
        }
    }
    Ok(sessions.into())
}

/// Submits one job.
pub async fn submit_one(clients: &Clients, voter: usize, caller: usize) -> Result<(), String> {
    let configuration = "hex8_2p".parse().map_err(|e| format!("{e}"))?;
    let jobs = vec![job(&configuration)];
    let submitted = clients.propose(caller, voter, Body::submit(jobs)).await;
    submitted.map(drop)
}

/// Claims jobs and completes them, one after the other.
pub async fn cycle(
    clients: &Clients,
    leader: usize,
    worker: usize,
    session: SessionId,
    jobs_max: u16,
) -> Result<(), String> {
    let claim = Body::Claim {
        session,
        kinds: vec![JobKind::Selfplay],
        jobs_max,
        ahead: Default::default(),
    };
    let grants = match clients.propose(worker, leader, claim).await? {
        Reply::Granted { grants } if grants.len() == usize::from(jobs_max) => grants,
        other => return Err(format!("wanted {jobs_max} jobs: {other:?}")),
    };
    for grant in grants {
        clients
            .propose(worker, leader, completion(&grant, worker))
            .await?;
    }
    Ok(())
}

fn completion(grant: &Grant, worker: usize) -> Body {
    let segment = SegmentRecord {
        hash: BlobHash::of(format!("{} {}", grant.job, grant.token).as_bytes()),
        bytes: 1_000,
        games: 4,
        rows: 200,
        model: None,
        holder: node(worker),
    };
    Body::Complete {
        job: grant.job,
        token: grant.token,
        outputs: vec![Output::Segment(segment)],
    }
}
