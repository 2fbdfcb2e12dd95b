//! The worker agent: opens a session, claims jobs for its free slots, runs them in runners (child processes) and
//! reports the results.
//!
//! Only the log grants work. If no keep-alive is acked for a TTL, the jobs may be granted to others, so the agent kills
//! their processes.

mod devices;
mod grant;
pub mod handler;
mod job_trace;
pub mod offer;
mod process;
mod report;
mod runner_output;
mod stall;
mod supervise;
#[cfg(test)]
mod tests;
mod warm;
#[cfg(test)]
mod warm_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::limits::{KEEPALIVE_EVERY, SESSION_TTL};
use riftmesh_base::{FencingToken, JobId, Millis, SessionId};
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::{GrantedJob, JobKind, JobOwner};
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_statemachine::roster::NodeRecord;
use riftmesh_statemachine::terms::Offer;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

pub use self::devices::{JOBS_PER_GPU, MATCHES_PER_GPU, WorkerDevices};
use self::grant::{FINAL_REPORT_TIMEOUT, GrantRunner, GrantSignal};
use self::handler::JobHandler;
pub use self::process::JobProgram;
pub use self::warm::WarmRunner;
use super::blobs::BlobAccess;
use super::client::{NodeClient, deadlines};
use super::protocol::{Request, Response, WORK_WAIT_MAX};
use riftmesh_api::client::CallFailure;

/// The backoff after an empty or failed claim.
const CLAIM_PAUSE: Duration = Duration::from_millis(500);

/// The interval at which a waiting claim checks whether a GPU has room for other kinds of jobs.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// The total timeout for closing the session at shutdown.
const LEAVE_MAX: Duration = Duration::from_secs(1);
/// The part of [`LEAVE_MAX`] reserved for proposing the session's end.
const GOODBYE_MIN: Duration = Duration::from_millis(200);
const _: () =
    assert!(FINAL_REPORT_TIMEOUT.as_millis() + GOODBYE_MIN.as_millis() < LEAVE_MAX.as_millis());

/// The settings of a [`WorkerAgent`].
pub struct AgentConfig {
    /// The node's roster record.
    pub record: NodeRecord,
    /// Its generation in the mesh.
    pub generation: u64,
    /// Slots it offers.
    pub slots: u16,
    /// The kinds of jobs to claim.
    pub kinds: Vec<JobKind>,
    /// The memory in MiB that jobs may reserve on the GPUs, or zero.
    pub gpu_memory_mib: u32,
    /// Labels it offers.
    pub labels: BTreeSet<String>,
    /// True if the devices are GPUs.
    pub cuda: bool,
    /// The devices that run jobs.
    pub devices: Arc<WorkerDevices>,
    /// The node's data directory.
    pub dir: PathBuf,
    /// The workload's part of each job.
    pub handler: Arc<dyn JobHandler>,
    /// The minimum time without output before a job counts as hung.
    pub silence: Millis,
    /// The time that jobs get to save their work when the node stops.
    pub save_within: Duration,
}

/// Claims and runs jobs for one node.
pub struct WorkerAgent {
    config: AgentConfig,
    /// The client for session commands, which must not queue behind the jobs' slow commands.
    session_client: Arc<NodeClient>,
    job_clients: Box<dyn Fn() -> NodeClient + Send + Sync>,
    blobs: Arc<BlobAccess>,
}

/// A job that the session holds.
struct Held {
    token: FencingToken,
    slots: u16,
    signal: watch::Sender<GrantSignal>,
}

/// One session and what it holds.
struct Session {
    id: SessionId,
    ttl: Duration,
    /// When the last acknowledged keep-alive was *sent*.
    acked: Instant,
    held: BTreeMap<JobId, Held>,
    jobs: JoinSet<(JobId, FencingToken)>,
}

/// The reason why a session ended.
enum SessionEnd {
    /// The session expired, or no leader responded for a whole TTL.
    Over,
    /// The node is stopping.
    Stopping,
}

impl WorkerAgent {
    /// Creates an agent. `job_clients` creates a client per job, so that their commands do not queue behind one
    /// another.
    pub fn new(
        config: AgentConfig,
        session_client: Arc<NodeClient>,
        job_clients: Box<dyn Fn() -> NodeClient + Send + Sync>,
        blobs: Arc<BlobAccess>,
    ) -> Self {
        Self {
            config,
            session_client,
            job_clients,
            blobs,
        }
    }

    /// Runs until `stop` is cancelled. On return all jobs have ended.
    ///
    /// # Errors
    /// Fails if the scratch directory is unusable.
    pub async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        grant::clear_work_dir(&self.config.dir.join(grant::WORK_DIR))?;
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
                    return Ok(());
                }
            };
            match opened {
                Ok(session) => {
                    tracing::info!(session = %session.id, slots = self.config.slots, "session open");
                    if let SessionEnd::Stopping = self.serve(session, &stop).await {
                        return Ok(());
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "no session yet");
                    tokio::select! {
                        () = sleep(Duration::from_secs(1)) => {}
                        () = stop.cancelled() => {}
                    }
                }
            }
        }
        Ok(())
    }

    async fn open_session(&self) -> Result<Session, CallFailure> {
        let sent = Instant::now();
        self.session_client
            .propose(
                Body::AdmitNode(self.config.record.clone()),
                deadlines::COMMAND,
            )
            .await?;
        let open = self.opening();
        match self
            .session_client
            .propose(open, deadlines::COMMAND)
            .await?
        {
            Reply::Session { session, ttl } => Ok(Session {
                id: session,
                ttl: ttl.duration(),
                acked: sent,
                held: BTreeMap::new(),
                jobs: JoinSet::new(),
            }),
            other => Err(CallFailure::Unknown(format!("unexpected answer {other:?}"))),
        }
    }

    /// Returns the command that opens a session.
    fn opening(&self) -> Body {
        let config = &self.config;
        let (node, generation) = (config.record.id, config.generation);
        let gpus = usize::from(config.cuda) * config.devices.jobs().len();
        let given = Offer {
            gpu_memory_mib: config.gpu_memory_mib,
            labels: config.labels.iter().cloned().collect(),
            ..Offer::plain(config.slots, config.cuda)
        };
        let mut offer = offer::with_abilities(given, &config.kinds, gpus);
        offer.abilities.tasks = config.handler.tasks();
        Body::OpenSession {
            node,
            generation,
            offer,
        }
    }

    async fn serve(&self, mut session: Session, stop: &CancellationToken) -> SessionEnd {
        let mut beat = interval(KEEPALIVE_EVERY.duration());
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut beats: JoinSet<(Instant, Result<Response, CallFailure>)> = JoinSet::new();
        let mut claims: JoinSet<Result<Option<Vec<GrantedJob>>, CallFailure>> = JoinSet::new();
        let mut saving: Option<Instant> = None;
        let end = loop {
            if saving.is_some() && session.held.is_empty() {
                break SessionEnd::Stopping;
            }
            if session.silence() >= session.ttl {
                tracing::warn!("no leader for a whole TTL: giving up the session and its jobs");
                break SessionEnd::Over;
            }
            if saving.is_none() && claims.is_empty() && self.may_claim(&session) {
                claims.spawn(self.claim(&session));
            }
            tokio::select! {
                () = stop.cancelled(), if saving.is_none() => {
                    if !session.has_leader() {
                        break SessionEnd::Stopping;
                    }
                    claims.shutdown().await;
                    session.ask_to_save();
                    saving = Some(Instant::now() + self.config.save_within);
                }
                () = sleep_until(saving.unwrap_or_else(Instant::now)), if saving.is_some() => {
                    tracing::warn!(jobs = session.held.len(), "some jobs have not saved their work in time");
                    break SessionEnd::Stopping;
                }
                _ = beat.tick() => {
                    if beats.is_empty() {
                        beats.spawn(keep_alive(Arc::clone(&self.session_client), session.request()));
                    }
                }
                Some(Ok((sent, answer))) = beats.join_next() => {
                    if session.beat(sent, answer).is_err() {
                        tracing::warn!(session = %session.id, "the session is over");
                        break SessionEnd::Over;
                    }
                }
                Some(Ok(granted)) = claims.join_next() => match granted {
                    Ok(Some(grants)) if grants.is_empty() => { claims.spawn(pause()); }
                    Ok(grants) => grants.into_iter().flatten().for_each(|granted| self.launch(&mut session, granted)),
                    Err(CallFailure::Refused(Refusal::SessionOver(_))) => break SessionEnd::Over,
                    Err(CallFailure::Unknown(error)) => {
                        tracing::warn!(error, "a claim was never answered: giving up the session and what it may hold");
                        break SessionEnd::Over;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "claim failed");
                        claims.spawn(pause());
                    }
                },
                Some(ended) = session.jobs.join_next() => match ended {
                    Ok((job, token)) => session.ended(job, token),
                    Err(error) => tracing::error!(%error, "a job's task was lost"),
                },
            }
        };
        // Abort pending claims: they would block the client, and their grants would belong to a closed session.
        claims.shutdown().await;
        let (id, deadline) = (session.id, Instant::now() + LEAVE_MAX);
        let reason = match end {
            SessionEnd::Stopping => Loss::Left,
            SessionEnd::Over => Loss::Silent,
        };
        self.leave(session, reason).await;
        if let SessionEnd::Stopping = end {
            self.close_session(id, deadline).await;
        }
        end
    }

    /// Closes the session, so that the leader need not wait for it to expire.
    async fn close_session(&self, session: SessionId, deadline: Instant) {
        let within = (deadline - Instant::now()).max(GOODBYE_MIN);
        let reason = Loss::Left;
        let end = Body::ExpireSession { session, reason };
        if let Err(error) = self.session_client.propose(end, within).await {
            tracing::info!(%session, %error, "cannot close the session; it will expire");
        }
    }

    /// Stops all jobs and waits for their processes. Aborts runners that do not finish in time.
    async fn leave(&self, mut session: Session, reason: Loss) {
        for held in session.held.values() {
            held.signal.send_replace(GrantSignal::Leaving(reason));
        }
        let ended = async { while session.jobs.join_next().await.is_some() {} };
        if timeout(LEAVE_MAX - GOODBYE_MIN, ended).await.is_err() {
            session.jobs.shutdown().await;
        }
    }

    fn may_claim(&self, session: &Session) -> bool {
        let fit = self.config.devices.any_available(Instant::now().into_std());
        fit && self.free_slots(session) > 0 && session.may_launch()
    }

    fn free_slots(&self, session: &Session) -> u16 {
        let used: u16 = session.held.values().map(|held| held.slots).sum();
        self.config.slots.saturating_sub(used)
    }

    fn claim(
        &self,
        session: &Session,
    ) -> impl Future<Output = Result<Option<Vec<GrantedJob>>, CallFailure>> + use<> {
        claim(
            Arc::clone(&self.session_client),
            Arc::clone(&self.config.devices),
            session.id,
            self.free_slots(session),
            self.config.cuda,
            self.config.kinds.clone(),
            !self.config.handler.tasks().is_empty(),
        )
    }

    fn launch(&self, session: &mut Session, granted: GrantedJob) {
        let grant = &granted.grant;
        let now = Instant::now().into_std();
        let is_planned = granted.owner == JobOwner::Planner;
        let device = self
            .config
            .devices
            .bind(grant.token, &grant.spec, is_planned, now);
        let (kind, task) = (grant.spec.kind(), grant.spec.task.name());
        let kind = kind.map(tracing::field::display);
        tracing::info!(job = %grant.job, kind, task, token = %grant.token, device = device.name(), "granted");
        let (signal, signalled) = watch::channel(GrantSignal::Continue);
        session.held.insert(
            grant.job,
            Held {
                token: grant.token,
                slots: grant.spec.needs.slots,
                signal,
            },
        );
        let runner = GrantRunner {
            client: Arc::new((self.job_clients)()),
            blobs: Arc::clone(&self.blobs),
            node: self.config.record.id,
            handler: Arc::clone(&self.config.handler),
            dir: self.config.dir.clone(),
            device,
            silence: self.config.silence,
        };
        let ended = (grant.job, grant.token);
        let span = job_trace::span(Arc::clone(&runner.client), grant.job);
        session.jobs.spawn(async move {
            runner.run(granted, signalled).instrument(span).await;
            ended
        });
    }
}

impl Session {
    /// Removes a finished grant, unless the job has since been granted here again with a new token.
    fn ended(&mut self, job: JobId, token: FencingToken) {
        if self.held.get(&job).is_some_and(|held| held.token == token) {
            self.held.remove(&job);
        }
    }

    fn silence(&self) -> Duration {
        self.acked.elapsed()
    }

    /// False after two keep-alives without an answer. Saved work could then hardly be recorded.
    fn has_leader(&self) -> bool {
        self.silence() < 3 * KEEPALIVE_EVERY.duration()
    }

    fn ask_to_save(&self) {
        let running = self
            .held
            .values()
            .filter(|held| *held.signal.borrow() == GrantSignal::Continue);
        for held in running {
            held.signal.send_replace(GrantSignal::Save);
        }
    }

    /// Past 60 % of the TTL without an acknowledgement nothing new is started, because the jobs may be granted to
    /// others soon.
    fn may_launch(&self) -> bool {
        self.silence() < self.ttl * 6 / 10
    }

    fn request(&self) -> Request {
        let held = self
            .held
            .iter()
            .map(|(job, held)| (*job, held.token))
            .collect();
        Request::KeepAlive {
            session: self.id,
            held,
        }
    }

    /// Handles the response to a keep-alive sent at `sent`. Fails if the session has expired.
    fn beat(&mut self, sent: Instant, answer: Result<Response, CallFailure>) -> Result<(), ()> {
        match answer {
            Ok(Response::KeptAlive { stop }) => {
                self.acked = self.acked.max(sent);
                for job in stop {
                    if let Some(held) = self.held.get(&job) {
                        held.signal.send_replace(GrantSignal::Over);
                    }
                }
                Ok(())
            }
            Ok(Response::SessionOver) => Err(()),
            Ok(other) => {
                tracing::warn!(?other, "unexpected answer to a keep-alive");
                Ok(())
            }
            Err(error) => {
                tracing::debug!(%error, "keep-alive failed");
                Ok(())
            }
        }
    }
}

async fn keep_alive(
    client: Arc<NodeClient>,
    request: Request,
) -> (Instant, Result<Response, CallFailure>) {
    let sent = Instant::now();
    (sent, client.ask_leader(request, deadlines::KEEPALIVE).await)
}

/// Backs off in place of a claim.
async fn pause() -> Result<Option<Vec<GrantedJob>>, CallFailure> {
    sleep(CLAIM_PAUSE).await;
    Ok(None)
}

/// Long-polls for work, then claims it. Returns `None` if no claim was made.
async fn claim(
    client: Arc<NodeClient>,
    devices: Arc<WorkerDevices>,
    session: SessionId,
    slots: u16,
    cuda: bool,
    taken: Vec<JobKind>,
    has_tasks: bool,
) -> Result<Option<Vec<GrantedJob>>, CallFailure> {
    let room = || devices.kinds_with_room(&taken, Instant::now().into_std());
    let kinds = room();
    let room_changed = async {
        while room() == kinds {
            sleep(ROOM_INTERVAL).await;
        }
    };
    let wait = Request::WaitWork {
        kinds: kinds.clone(),
        slots,
        cuda,
    };
    let deadline = WORK_WAIT_MAX.duration() + Duration::from_secs(1);
    let answer = tokio::select! {
        answer = client.ask_leader(wait, deadline), if has_tasks || !kinds.is_empty() => answer?,
        () = room_changed, if cuda => return Ok(None),
        else => return pause().await,
    };
    // A cooldown may have started during the poll.
    if !matches!(answer, Response::Work { ready: true }) || room() != kinds {
        return Ok(None);
    }
    // Retry for the whole TTL, because grants in a lost response would stay leased to this session.
    let claim = Body::Claim {
        session,
        kinds,
        // Each grant changes the kinds that a GPU has room for.
        jobs_max: if cuda { 1 } else { slots },
        ahead: Default::default(),
    };
    client.claim(claim, SESSION_TTL.duration()).await.map(Some)
}
