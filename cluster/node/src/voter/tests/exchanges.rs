//! Tests of the exchange between workers and real voters.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use rand::{RngExt, SeedableRng};
use riftmesh_api::client::CallFailure;
use riftmesh_base::{FencingToken, JobId, Millis, NodeId, SessionId};

use riftmesh_statemachine::job::{GrantedJob, JobKind, JobOwner, JobPhase, JobSpec};
use riftmesh_statemachine::purpose::JobPurpose;
use riftmesh_statemachine::roster::{NodeRecord, Role};
use riftmesh_statemachine::terms::Offer;
use riftmesh_statemachine::{Body, Refusal, Reply};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{ALL, Machines, SOON, address, command};
use crate::peers::client::NodeClient;
use crate::peers::protocol::exchange::{Exchange, Exchanged, Room};

const SLOTS: u16 = 3;

pub async fn admit(client: &NodeClient, node: u64, role: Role) {
    let record = NodeRecord {
        id: NodeId(node),
        name: node.to_string(),
        role,
        address: address(node).to_string(),
    };
    client.propose(Body::AdmitNode(record), SOON).await.unwrap();
}

pub async fn open_session(client: &NodeClient, node: u64) -> SessionId {
    admit(client, node, Role::Worker).await;
    let open = Body::OpenSession {
        node: NodeId(node),
        generation: 1,
        offer: Offer::plain(SLOTS, false),
    };
    match client.propose(open, SOON).await {
        Ok(Reply::Session { session, .. }) => session,
        other => panic!("{other:?}"),
    }
}

pub async fn submit(user: &NodeClient, jobs: usize) {
    let spec = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), "{}");
    let submission = Body::submit(vec![spec; jobs]);
    user.propose(submission, SOON).await.unwrap();
}

pub fn ending(granted: &GrantedJob) -> Body {
    Body::Fail {
        job: granted.grant.job,
        token: granted.grant.token,
        error: "it has run".to_owned(),
        retry: false,
    }
}

pub struct Worker {
    pub client: NodeClient,
    pub session: SessionId,
    seen: FencingToken,
    extra_wait: Millis,
}

impl Worker {
    pub async fn open(machines: &Machines, node: u64) -> Self {
        let client = machines.client(node);
        let session = open_session(&client, node).await;
        Self {
            client,
            session,
            seen: FencingToken(0),
            extra_wait: Millis(0),
        }
    }

    /// Calls without taking note of the answer.
    async fn call(&self, endings: Vec<Body>) -> Result<Exchanged, CallFailure> {
        let room = Room {
            kinds: JobKind::ALL.to_vec(),
            slots: SLOTS,
            cuda: false,
            ahead: Default::default(),
        };
        let exchange = Exchange {
            session: self.session,
            endings,
            room: Some(room),
            seen: self.seen,
            extra_wait: self.extra_wait,
        };
        let never = CancellationToken::new();
        self.client.exchange(exchange, &never).await
    }

    pub async fn exchange(&mut self, endings: Vec<Body>) -> Result<Exchanged, CallFailure> {
        let answer = self.call(endings).await?;
        let newest = answer.jobs.last().map(|granted| granted.grant.token);
        self.seen = newest.unwrap_or(self.seen);
        self.extra_wait = answer.extra_wait;
        Ok(answer)
    }
}

#[tokio::test(start_paused = true)]
async fn an_exchange_is_one_entry_and_waiting_is_none() {
    let (machines, user) = Machines::serving().await;
    let leader = machines.raft(machines.leader(&ALL).await);
    let applied = || leader.read(|index, _| index.0);
    let mut worker = Worker::open(&machines, 9).await;
    let idle = applied();
    assert_eq!(worker.exchange(Vec::new()).await.unwrap().jobs, []);
    assert_eq!(applied(), idle);

    let later = async {
        sleep(Duration::from_millis(300)).await;
        submit(&user, 7).await;
    };
    let (lost, ()) = tokio::join!(worker.call(Vec::new()), later);
    let first = worker.exchange(Vec::new()).await.unwrap();
    // The claim shares the submission's entry.
    assert_eq!((first.jobs.len(), applied()), (3, idle + 1));
    assert_eq!(first, lost.unwrap(), "a lost answer loses no grant");

    let mut endings: Vec<_> = first.jobs.iter().map(ending).collect();
    let (job, token) = (JobId(7), first.jobs[0].grant.token);
    endings.insert(1, Body::TimedOut { job, token });
    let second = worker.exchange(endings).await.unwrap();
    assert_eq!(second.refused, [(1, Refusal::Fenced { job })]);
    assert_eq!((second.jobs.len(), applied()), (3, idle + 2));

    worker.seen = FencingToken(u64::MAX);
    let ahead_of_the_log = worker.exchange(Vec::new()).await;
    assert_matches!(
        ahead_of_the_log,
        Err(CallFailure::Refused(Refusal::SessionOver(_)))
    );
}

/// One job must not wake all idle workers, because every claim is written to the log.
#[tokio::test(start_paused = true)]
async fn one_new_job_brings_few_claims() {
    let (machines, _) = Machines::serving().await;
    let leader = machines.raft(machines.leader(&ALL).await);
    for mut worker in join_all((100..200).map(|node| Worker::open(&machines, node))).await {
        tokio::spawn(async move { while worker.exchange(Vec::new()).await.is_ok() {} });
    }
    sleep(Duration::from_secs(3)).await;
    let spec = JobSpec::plain(JobKind::Selfplay, "hex8_2p".parse().unwrap(), "{}");
    let submission = command(Body::submit(vec![spec]));
    let (submitted, _) = leader.propose(submission, SOON).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    let (applied, held) = leader.read(|index, state| (index, state.jobs_in(JobPhase::Leased)));
    assert_eq!((applied.0 - submitted.0, held), (1, 1));
}

/// Workers abandon calls at random, packets are lost, and leaders are killed.
#[tokio::test(start_paused = true)]
async fn every_job_is_granted_once_under_faults() {
    const JOBS: usize = 120;
    for seed in 0..3 {
        let (mut machines, user) = Machines::serving().await;
        let workers = join_all([9, 10, 11].map(|node| Worker::open(&machines, node))).await;
        submit(&user, JOBS).await;
        machines.network.set_loss(0.05);
        let stop = CancellationToken::new();
        let work = |(number, mut worker): (u64, Worker)| {
            let stop = stop.clone();
            tokio::spawn(async move {
                let mut random = rand::rngs::StdRng::seed_from_u64(seed * 10 + number);
                let (mut granted, mut endings) = (Vec::new(), Vec::new());
                while !stop.is_cancelled() {
                    let patience = Duration::from_millis(1 << random.random_range(0..12));
                    let call = timeout(patience, worker.exchange(endings.clone()));
                    if let Ok(Ok(answer)) = call.await {
                        endings = answer.jobs.iter().map(ending).collect();
                        granted.extend(answer.jobs.iter().map(|one| one.grant.job));
                    }
                    sleep(Duration::from_millis(200)).await;
                }
                granted
            })
        };
        let working: Vec<_> = (0..).zip(workers).map(work).collect();
        for _ in 0..2 {
            sleep(Duration::from_millis(900 + 70 * seed)).await;
            let leader = machines.leader(&ALL).await;
            machines.kill(leader).await;
            machines.start(leader).await;
        }
        let raft = machines.raft(1);
        let ended = || raft.read(|_, state| state.jobs_in(JobPhase::Dead)) == JOBS as u64;
        super::until("all jobs end", || ended().then_some(())).await;
        stop.cancel();
        let granted = join_all(working).await.into_iter();
        let granted: Vec<_> = granted.flat_map(Result::unwrap).collect();
        let distinct: BTreeSet<_> = granted.iter().collect();
        assert_eq!((granted.len(), distinct.len()), (JOBS, JOBS), "seed {seed}");
    }
}

/// A worker binds the planner's jobs to its devices differently, and a key tells nothing about the owner.
#[tokio::test(start_paused = true)]
async fn a_worker_learns_the_owners() {
    let (machines, user) = Machines::serving().await;
    let leader = machines.raft(machines.leader(&ALL).await);
    let training = |key: &str| {
        Body::submit(vec![JobSpec {
            unique_key: Some(key.to_owned()),
            ..JobSpec::plain(JobKind::Train, "hex8_2p".parse().unwrap(), "{}")
        }])
    };
    let own = training("train/resnet/1");
    user.propose(own, SOON).await.unwrap();
    let mut body = training("train/hex8_2p/1");
    if let Body::Submit(submission) = &mut body {
        submission.jobs[0].purpose = Some(JobPurpose::Training);
    }
    leader.propose(command(body), SOON).await.unwrap();
    let mut worker = Worker::open(&machines, 9).await;
    let mut jobs = worker.exchange(Vec::new()).await.unwrap().jobs;
    jobs.sort_by_key(|job| job.grant.job);
    let owners = Vec::from_iter(jobs.iter().map(|job| job.owner));
    assert_eq!(owners, [JobOwner::User, JobOwner::Planner]);
}
