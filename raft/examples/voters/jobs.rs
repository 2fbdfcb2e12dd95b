//! Jobs, as a load under which voters are killed and restarted.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use riftmesh_base::limits::SUBMIT_JOBS_MAX;
use riftmesh_base::{BlobHash, ConfigurationName, Millis, NodeId, SessionId};
use riftmesh_statemachine::job::{Grant, JobKind, JobSpec, Output, RetryPolicy, SegmentRecord};
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Reply};

use crate::group::{Clients, Group};

const SUBMITTERS: usize = 16;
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

fn node(worker: usize) -> NodeId {
    NodeId(10_000 + worker as u64)
}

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
    Body::complete(grant.job, grant.token, vec![Output::Segment(segment)])
}
