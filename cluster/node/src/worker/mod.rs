//! The worker agent: opens a session, claims jobs for its free slots, runs them in runners (child processes) and
//! reports the results.
//!
//! Only the log grants work. If no keep-alive is acked for a TTL, the jobs may be granted to others, so the agent kills
//! the built-in ones. Users' tasks may be hours of work. They run on until the leader says that they are no longer this
//! node's, and the next session asks for their leases.

mod ahead;
mod devices;
mod endings;
pub mod executor;
mod grant;
pub mod handler;
pub mod offer;
mod process;
pub mod programs;
mod session;
mod supervisor;
#[cfg(test)]
mod tests;
mod warm;
#[cfg(test)]
mod warm_tests;
pub mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_api::client::CallFailure;
use riftmesh_base::SessionId;
use riftmesh_base::limits::KEEPALIVE_EVERY;
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::{GrantedJob, JobKind, JobOwner};
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::roster::abilities::{Abilities, memory_label};
use riftmesh_statemachine::terms::Offer;
use riftmesh_transport::link::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

pub use self::devices::{BoundJob, ENDED_JOB_TIME, GpuSharing, WorkerDevices};
use self::endings::Endings;
use self::executor::JobExecutor;
pub use self::process::JobProgram;
use self::session::{Beat, Session};
pub use self::warm::WarmRunner;
use crate::peers::client::{NodeClient, deadlines};
use crate::peers::protocol::WORK_WAIT;
use crate::peers::protocol::exchange::{Exchanged, Room};
use crate::runtime::background::ticks;

const EXCHANGE_PAUSE: Duration = Duration::from_millis(500);

/// The time that an exchange normally takes at most beyond its wait.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);

/// The interval at which a waiting claim checks whether a GPU has room for other kinds of jobs.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// The total timeout for closing the session at shutdown.
const LEAVE_MAX: Duration = Duration::from_secs(1);
/// The part of [`LEAVE_MAX`] reserved for proposing the session's end.
const GOODBYE_MIN: Duration = Duration::from_millis(200);

pub struct AgentConfig {
    pub record: NodeRecord,
    pub generation: u64,
    pub slots: u16,
    pub kinds: Vec<JobKind>,
    /// The memory in MiB that jobs may reserve on the GPUs, or zero.
    pub gpu_memory_mib: u32,
    /// The memory in MiB that tasks may reserve.
    pub memory_mib: u32,
    pub labels: BTreeSet<String>,
    pub cuda: bool,
    pub devices: Arc<WorkerDevices>,
    /// The time that jobs get to save their work when the node stops.
    pub save_within: Duration,
}

pub struct WorkerAgent {
    config: AgentConfig,
    client: Arc<NodeClient>,
    executor: Box<dyn JobExecutor>,
    /// True if it offers tasks, for which it claims even without room for a built-in job.
    has_tasks: bool,
}

/// The session's one exchange in flight.
struct OpenExchange {
    answer: BoxFuture<'static, Result<Exchanged, CallFailure>>,
    room: Option<Room>,
    /// Ends its wait for work.
    hurry: CancellationToken,
    /// The time at which it was sent, if it stands for a keep-alive. It does so while the session has no jobs.
    keep_alive: Option<Instant>,
    /// The time within which it is normally answered.
    answer_max: Duration,
}

impl WorkerAgent {
    pub fn new(config: AgentConfig, client: NodeClient, executor: impl JobExecutor) -> Self {
        let mut abilities = Abilities::default();
        executor.offer(&mut abilities);
        Self {
            config,
            client: Arc::new(client),
            executor: Box::new(executor),
            has_tasks: !abilities.tasks.is_empty(),
        }
    }

    /// Runs until `stop` is cancelled. On return all jobs have ended.
    pub async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        self.executor.start()?;
        // The last session, while tasks of it run on.
        let mut ended: Option<Session> = None;
        while !stop.is_cancelled() {
            let mut opening = std::pin::pin!(self.open_session());
            let opened = tokio::select! {
                opened = &mut opening => opened,
                () = stop.cancelled() => {
                    // The log may have the session already. Left open, it would make this node count as failed.
                    let deadline = Instant::now() + LEAVE_MAX;
                    if let Ok(Ok(session)) = timeout(LEAVE_MAX - GOODBYE_MIN, opening).await {
                        self.close_session(session.id, deadline).await;
                    }
                    break;
                }
            };
            match opened {
                Ok(mut session) => {
                    tracing::info!(session = %session.id, slots = self.config.slots, "session open");
                    if let Some(ended) = ended.take() {
                        session.inherit(ended);
                    }
                    ended = self.serve(session, &stop).await;
                }
                Err(error) => {
                    // A node that was revoked or replaced will not get its tasks back.
                    if let Some(mut ended) =
                        ended.take_if(|_| matches!(error, CallFailure::Refused(_)))
                    {
                        ended.jobs.shutdown().await;
                    }
                    tracing::warn!(%error, "no session yet");
                    timeout(Duration::from_secs(1), stop.cancelled()).await.ok();
                }
            }
        }
        if let Some(mut ended) = ended {
            ended.jobs.shutdown().await;
        }
        Ok(())
    }

    /// A known node updates its record only once it has the session, which the log refuses to an older generation.
    /// A process that a newer one has replaced would otherwise overwrite its successor's name and address.
    async fn open_session(&self) -> Result<Session, CallFailure> {
        let sent = Instant::now();
        let open = || self.client.propose(self.opening(), deadlines::COMMAND);
        let admission = Body::AdmitNode(self.config.record.clone());
        let opened = match open().await {
            Err(CallFailure::Refused(Refusal::Unknown(_))) => None,
            opened => Some(opened?),
        };
        if let Err(failure) = self.client.commit(admission).await {
            if let Some(Reply::Session { session, .. }) = opened {
                // A stop before the retry would leave it open. A brief attempt is enough, as the retry replaces it.
                self.close_session(session, Instant::now()).await;
            }
            return Err(failure);
        }
        let opened = match opened {
            Some(opened) => opened,
            None => open().await?,
        };
        match opened {
            Reply::Session { session, ttl } => Ok(Session::new(session, ttl.duration(), sent)),
            other => Err(CallFailure::Unknown(format!("unexpected answer {other:?}"))),
        }
    }

    fn opening(&self) -> Body {
        let config = &self.config;
        let (node, generation) = (config.record.id, config.generation);
        let gpus = usize::from(config.cuda) * config.devices.jobs().len();
        let mut given = Offer {
            gpu_memory_mib: config.gpu_memory_mib,
            labels: config.labels.iter().cloned().collect(),
            ..Offer::plain(config.slots, config.cuda)
        };
        given
            .labels
            .extend(self.has_tasks.then(|| memory_label(config.memory_mib)));
        let mut offer = offer::with_abilities(given, &config.kinds, gpus);
        self.executor.offer(&mut offer.abilities);
        Body::OpenSession {
            node,
            generation,
            offer,
        }
    }

    /// Runs a session until the node stops, the session expires, or no leader has responded for a whole TTL and no task
    /// runs. Returns it if the next one is to take over its tasks.
    async fn serve(&self, mut session: Session, stop: &CancellationToken) -> Option<Session> {
        let [mut beat, mut cleanup] = [KEEPALIVE_EVERY.duration(); 2].map(ticks);
        let mut beats: JoinSet<Beat> = JoinSet::new();
        let mut exchange: Option<OpenExchange> = None;
        let (mut saving, began) = (None::<Instant>, Instant::now());
        let reason = loop {
            if saving.is_some() && session.is_idle() {
                break Loss::Left;
            }
            if session.has_expired() && !session.keep_only_tasks() {
                tracing::warn!("no leader for a whole TTL: giving up the session and its jobs");
                break Loss::Silent;
            }
            let gathering = session.gathers_until();
            match &exchange {
                _ if gathering.is_some() => {}
                // A claim that waits would hold up the endings, or be granted what no longer fits.
                Some(open) if session.has_endings() || open.room != self.room(&session) => {
                    open.hurry.cancel()
                }
                Some(_) => {}
                // It also asks without room, because an earlier claim may have been granted after all.
                None if session.has_endings() || self.free_slots(&session) > 0 => {
                    let room = self.room(&session);
                    let open = exchange.insert(self.exchange(&mut session, room));
                    // Exchanges that get no answer must not put off the keep-alive for ever.
                    if open.keep_alive.is_some() && session.acked.elapsed() < open.answer_max {
                        beat.reset_after(open.answer_max);
                    }
                }
                None => {}
            }
            tokio::select! {
                () = stop.cancelled(), if saving.is_none() => {
                    if !session.has_leader() {
                        break Loss::Left;
                    }
                    session.ask_to_save();
                    saving = Some(Instant::now() + self.config.save_within);
                }
                () = sleep_until(saving.unwrap_or_else(Instant::now)), if saving.is_some() => {
                    tracing::warn!(jobs = session.jobs.len(), "some jobs have not saved their work in time");
                    break Loss::Left;
                }
                _ = cleanup.tick() => {
                    session.give_back_waiting(|_| false);
                    self.executor.release_idle();
                }
                _ = beat.tick() => {
                    if beats.is_empty() {
                        beats.spawn(session.keep_alive(Arc::clone(&self.client)));
                    }
                }
                Some(Ok(answered)) = beats.join_next() => {
                    if session.beat(answered).is_err() {
                        tracing::warn!(session = %session.id, "the session is over");
                        break Loss::Silent;
                    }
                }
                Some(answer) = async { Some((&mut exchange.as_mut()?.answer).await) } => {
                    let open = exchange.take();
                    let has_jobs = answer.as_ref().is_ok_and(|answer| !answer.jobs.is_empty());
                    if let Some(sent) = open.as_ref().and_then(|open| open.keep_alive).filter(|_| has_jobs) {
                        // A long wait has put off the keep-alive, from which the new jobs learn when to stop.
                        beat.reset_at(sent + KEEPALIVE_EVERY.duration());
                    }
                    // The answer to a hurried exchange may not be the leader's.
                    let answered = open.filter(|open| !open.hurry.is_cancelled());
                    match answer {
                        Ok(answer) => {
                            if let Some(sent) = answered.and_then(|open| open.keep_alive) {
                                session.acknowledge(sent);
                            }
                            let grants = session.exchanged(answer);
                            self.launch(&mut session, grants);
                        }
                        Err(CallFailure::Refused(over @ Refusal::SessionOver(_))) => {
                            tracing::warn!(session = %session.id, why = over.to_string(), "the session is over");
                            break Loss::Silent;
                        }
                        Err(error) => {
                            tracing::debug!(%error, "the exchange failed; retrying");
                            exchange = Some(OpenExchange::pause(&mut session));
                        }
                    }
                }
                Some(successors) = session.next_ended() => self.launch(&mut session, successors),
                () = sleep_until(gathering.unwrap_or_else(Instant::now)), if gathering.is_some() => {}
                () = sleep(ROOM_INTERVAL), if self.config.cuda => {}
            }
        };
        // The grants of a pending claim would belong to a closed session.
        drop(exchange);
        // A session that ends at once has not expired. The log may have lost its grants, and would refuse the next too.
        if reason == Loss::Silent
            && began.elapsed() >= KEEPALIVE_EVERY.duration()
            && saving.is_none()
            && session.keep_only_tasks()
            && self.can_resume().await
        {
            return Some(session);
        }
        let (id, deadline) = (session.id, Instant::now() + LEAVE_MAX);
        self.leave(session, reason, deadline - GOODBYE_MIN).await;
        if reason == Loss::Left {
            self.close_session(id, deadline).await;
        }
        None
    }

    async fn can_resume(&self) -> bool {
        let level = self.client.level(10, deadlines::KEEPALIVE).await;
        level.is_ok_and(|level| level >= 10)
    }

    /// Closes the session, so that the leader need not wait for it to expire.
    async fn close_session(&self, session: SessionId, deadline: Instant) {
        let within = (deadline - Instant::now()).max(GOODBYE_MIN);
        let reason = Loss::Left;
        let end = Body::ExpireSession { session, reason };
        if let Err(error) = self.client.propose(end, within).await {
            tracing::info!(%session, %error, "cannot close the session; it will expire");
        }
    }

    /// Stops all jobs, waits for their processes and reports how they ended, until `deadline`.
    async fn leave(&self, mut session: Session, reason: Loss, deadline: Instant) {
        session.leave(reason);
        let reported = async {
            while !session.is_idle() {
                if !session.has_endings() {
                    session.next_ended().await;
                    continue;
                }
                match self.exchange(&mut session, None).answer.await {
                    Ok(answer) => drop(session.exchanged(answer)),
                    // The end of the session returns the jobs whose endings no leader takes.
                    Err(_) => session.endings = Endings::default(),
                }
            }
        };
        if timeout_at(deadline, reported).await.is_err() {
            session.jobs.shutdown().await;
        }
    }

    fn free_slots(&self, session: &Session) -> u16 {
        self.config.slots.saturating_sub(session.used_slots())
    }

    fn room(&self, session: &Session) -> Option<Room> {
        let (config, now) = (&self.config, Instant::now().into_std());
        let slots = self.free_slots(session);
        if slots == 0 || !session.may_claim() || !config.devices.any_available(now) {
            return None;
        }
        let kinds = config.devices.kinds_with_room(&config.kinds, now);
        (self.has_tasks || !kinds.is_empty()).then(|| Room {
            kinds,
            slots,
            cuda: config.cuda,
            ahead: session.ahead.wanted(slots),
        })
    }

    fn exchange(&self, session: &mut Session, room: Option<Room>) -> OpenExchange {
        let (client, hurry) = (Arc::clone(&self.client), CancellationToken::new());
        let (exchange, hurried) = (session.exchange(room.clone()), hurry.clone());
        OpenExchange {
            answer_max: WORK_WAIT.duration() + exchange.extra_wait() + ROUND_TRIP_MAX,
            answer: Box::pin(async move { client.exchange(exchange, &hurried).await }),
            room,
            hurry,
            keep_alive: session.is_idle().then(Instant::now),
        }
    }

    fn launch(&self, session: &mut Session, jobs: Vec<GrantedJob>) {
        for granted in jobs {
            let (grant, is_planned) = (&granted.grant, granted.owner == JobOwner::Planner);
            let (devices, now) = (&self.config.devices, Instant::now().into_std());
            let device = devices.bind(grant.token, &grant.spec, is_planned, now);
            session.start(granted, device, &*self.executor);
        }
    }
}

impl OpenExchange {
    /// Returns a backoff in place of an exchange. The endings of the failed one go with the next.
    fn pause(session: &mut Session) -> Self {
        session.endings.keep();
        let pause = async {
            sleep(EXCHANGE_PAUSE).await;
            Ok(Exchanged::default())
        };
        Self {
            answer: Box::pin(pause),
            room: None,
            hurry: CancellationToken::new(),
            keep_alive: None,
            answer_max: EXCHANGE_PAUSE,
        }
    }
}
