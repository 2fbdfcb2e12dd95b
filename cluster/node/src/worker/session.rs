//! What a worker's session holds: running jobs, jobs that wait for a slot, and endings to report.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use riftmesh_api::client::CallFailure;
use riftmesh_base::limits::KEEPALIVE_EVERY;
use riftmesh_base::{FencingToken, JobId, Millis, SessionId};
use riftmesh_statemachine::command::{Body, Loss};
use riftmesh_statemachine::job::{GrantedJob, SlotGroup};
use riftmesh_statemachine::task::{TaskResult, TaskVerb};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::ahead::Lookahead;
use super::devices::BoundDevice;
use super::endings::Endings;
use super::executor::{JobExecutor, ProgressCell, StartedJob};
use super::grant::GrantSignal;
use crate::peers::client::NodeClient;
use crate::peers::protocol::Response;
use crate::peers::protocol::exchange::{Exchange, Exchanged, Room};

/// The longest that an exchange waits for short jobs.
const GATHER_MAX: Duration = Duration::from_millis(40);

struct Running {
    job: JobId,
    /// The name of its task, or `None` for a built-in job.
    task: Option<String>,
    /// True for a user's task, which runs on while no leader answers.
    runs_on: bool,
    /// The jobs that may inherit its slot.
    group: Option<SlotGroup>,
    slots: u16,
    device: Arc<BoundDevice>,
    since: Instant,
    /// True if it is part of a run of short jobs.
    is_short: bool,
    signal: watch::Sender<GrantSignal>,
    progress: ProgressCell,
}

impl Running {
    /// Sends a request to save, unless the job has been told something already.
    fn ask(&self, signal: GrantSignal) -> bool {
        let is_first = *self.signal.borrow() == GrantSignal::Continue;
        if is_first {
            self.signal.send_replace(signal);
        }
        is_first
    }
}

pub struct Session {
    pub id: SessionId,
    ttl: Duration,
    /// When the last acknowledged keep-alive was *sent*.
    pub acked: Instant,
    /// The newest grant so far.
    seen: FencingToken,
    extra_wait: Millis,
    /// Keyed by token, because a job that was taken back may be granted here again before it has stopped.
    running: BTreeMap<FencingToken, Running>,
    pub jobs: JoinSet<(FencingToken, Option<Body>)>,
    pub ahead: Lookahead,
    /// The group of each job that ended without a successor since the last exchange was sent.
    vacated: Vec<SlotGroup>,
    pub endings: Endings,
    /// True once the worker is stopping, and starts nothing new.
    is_closing: bool,
}

impl Session {
    /// Creates a session whose opening was sent at `acked`.
    pub fn new(id: SessionId, ttl: Duration, acked: Instant) -> Self {
        Self {
            id,
            ttl,
            acked,
            seen: FencingToken(0),
            extra_wait: Millis(0),
            running: BTreeMap::new(),
            jobs: JoinSet::new(),
            ahead: Lookahead::default(),
            vacated: Vec::new(),
            endings: Endings::default(),
            is_closing: false,
        }
    }

    pub fn used_slots(&self) -> u16 {
        let slots = self.running.values().map(|running| running.slots);
        slots.fold(0, u16::saturating_add)
    }

    pub fn has_endings(&self) -> bool {
        !self.endings.is_empty()
    }

    /// Returns the time until which the next exchange waits for the short jobs that run now, to carry their endings.
    pub fn gathers_until(&self) -> Option<Instant> {
        let short = self.running.values().find(|running| running.is_short)?;
        let until = self.endings.since().unwrap_or(short.since) + GATHER_MAX;
        (Instant::now() < until).then_some(until)
    }

    pub fn is_idle(&self) -> bool {
        self.running.is_empty() && !self.has_endings()
    }

    /// Records that the leader has answered a keep-alive, or an exchange that stands for one.
    pub fn acknowledge(&mut self, sent: Instant) {
        self.acked = self.acked.max(sent);
    }

    pub fn has_expired(&self) -> bool {
        self.acked.elapsed() >= self.ttl
    }

    /// Stops the jobs that must not outlast the session's time to live. Returns true if users' tasks are left.
    pub fn keep_only_tasks(&mut self) -> bool {
        self.give_back_waiting(|_| true);
        for running in self.running.values().filter(|running| !running.runs_on) {
            running.signal.send_if_modified(|signal| {
                let leaving = GrantSignal::Leaving(Loss::Silent);
                std::mem::replace(signal, leaving) != leaving
            });
        }
        self.running.values().any(|running| running.runs_on) || self.endings.has_tasks()
    }

    /// Takes over the tasks of the session before this one, and asks the leader for their leases. Those that were
    /// granted elsewhere stop at the first keep-alive after its answer.
    pub fn inherit(&mut self, ended: Self) {
        (self.running, self.jobs, self.endings) = (ended.running, ended.jobs, ended.endings);
        let tasks = self.running.iter().filter(|(_, running)| running.runs_on);
        let tasks = tasks.map(|(token, running)| (running.job, *token));
        self.endings.resume(self.id, tasks);
        // Their grants are no news, while every new one has a later token.
        self.seen = ended.seen;
    }

    /// False after two keep-alives without an answer. Saved work could then hardly be recorded.
    pub fn has_leader(&self) -> bool {
        self.acked.elapsed() < 3 * KEEPALIVE_EVERY.duration()
    }

    /// Past 60 % of the TTL without an acknowledgement nothing new is claimed, because the jobs may be granted to
    /// others soon.
    pub fn may_claim(&self) -> bool {
        !self.is_closing && self.acked.elapsed() < self.ttl * 6 / 10
    }

    pub fn start(&mut self, granted: GrantedJob, device: BoundDevice, executor: &dyn JobExecutor) {
        let (signal, signalled) = watch::channel(GrantSignal::Continue);
        let (grant, token) = (&granted.grant, granted.grant.token);
        let running = Running {
            job: grant.job,
            task: grant.spec.task.name().map(str::to_owned),
            runs_on: grant.spec.setup.is_some(),
            group: grant.spec.slot_group(),
            slots: grant.spec.needs.slots,
            device: Arc::new(device),
            since: Instant::now(),
            is_short: self.ahead.is_short(grant.spec.task.name()),
            signal,
            progress: ProgressCell::default(),
        };
        let job = StartedJob {
            granted,
            progress: running.progress.clone(),
            device: Arc::clone(&running.device),
            signal: signalled,
        };
        self.running.insert(token, running);
        // A panic must not keep the job leased and its slots taken.
        let work = AssertUnwindSafe(executor.run(job)).catch_unwind();
        self.jobs.spawn(async move { (token, work.await.ok()) });
    }

    /// Waits until some jobs have ended, and returns those that take over their slots. Returns `None` if no job runs.
    pub async fn next_ended(&mut self) -> Option<Vec<GrantedJob>> {
        let (mut next, mut successors) = (Some(self.jobs.join_next().await?), Vec::new());
        while let Some(ended) = next {
            successors.extend(ended.ok().and_then(|(token, body)| self.ended(token, body)));
            next = self.jobs.try_join_next();
        }
        Some(successors)
    }

    fn ended(&mut self, token: FencingToken, body: Option<Body>) -> Option<GrantedJob> {
        let ended = self.running.remove(&token)?;
        if *ended.signal.borrow() == GrantSignal::Preempt {
            ended.device.record_preemption();
            // A waiting job would inherit the slot that is meant for the urgent job.
            self.give_back_waiting(|_| true);
        }
        let (job, reason) = (ended.job, Loss::Process);
        let body = body.unwrap_or(Body::Release { job, token, reason });
        // The record keeps the last report, by which the planner and the health checks measure the work.
        let was_short = ended.is_short && ended.since.elapsed() < KEEPALIVE_EVERY.duration();
        if let Some(progress) = ended.progress.get().filter(|_| !was_short) {
            let report = Body::progress(job, token, progress);
            self.endings.push(job, token, report);
        }
        match &ended.task {
            Some(task) if is_success(&body) => {
                self.ahead.record_success(task, ended.since.elapsed())
            }
            // They go back before this ending, or the state would pass its slot to one of them.
            Some(task) => {
                for granted in self.ahead.record_failure(task) {
                    self.give_back(&granted);
                }
            }
            None => {}
        }
        self.endings.push(job, token, body);
        let group = ended.group?;
        let next = self.ahead.successor(&group);
        self.vacated.extend(next.is_none().then_some(group));
        next
    }

    /// Returns the next exchange, with the endings so far.
    pub fn exchange(&mut self, room: Option<Room>) -> Exchange {
        self.vacated.clear();
        let endings = self.endings.send();
        Exchange {
            session: self.id,
            endings,
            // On a slow link, new jobs would add endings faster than they leave.
            room: room.filter(|_| !self.endings.filled_exchange()),
            seen: self.seen,
            extra_wait: self.extra_wait,
        }
    }

    /// Takes the answer to the last exchange, and returns the jobs to start now.
    pub fn exchanged(&mut self, answer: Exchanged) -> Vec<GrantedJob> {
        self.endings.answered(answer.refused);
        self.extra_wait = answer.extra_wait;
        let mut starting = Vec::new();
        for granted in answer.jobs {
            self.seen = self.seen.max(granted.grant.token);
            if self.is_closing {
                self.give_back(&granted);
            } else if granted.grant.spec.is_ahead() {
                self.ahead.waiting.push_back((granted, Instant::now()));
            } else {
                starting.push(granted);
            }
        }
        // The state will pass these slots on when it gets their endings, so no claim would fill them.
        let vacated = self.vacated.drain(..);
        starting.extend(vacated.filter_map(|group| self.ahead.successor(&group)));
        starting
    }

    /// Gives back the waiting jobs that are overdue or `is_unwanted`.
    pub fn give_back_waiting(&mut self, is_unwanted: impl Fn(JobId) -> bool) {
        for granted in self.ahead.take(|grant| is_unwanted(grant.job)) {
            self.give_back(&granted);
        }
    }

    /// Releases a job that has not started, which counts as no loss.
    fn give_back(&mut self, granted: &GrantedJob) {
        let (job, token, reason) = (granted.grant.job, granted.grant.token, Loss::Left);
        self.endings
            .push(job, token, Body::Release { job, token, reason });
    }

    pub fn ask_to_save(&mut self) {
        self.close();
        for running in self.running.values() {
            running.ask(GrantSignal::Save);
        }
    }

    /// Stops the running jobs at once.
    pub fn leave(&mut self, reason: Loss) {
        self.close();
        for running in self.running.values() {
            running.signal.send_replace(GrantSignal::Leaving(reason));
        }
    }

    fn close(&mut self) {
        self.is_closing = true;
        self.give_back_waiting(|_| true);
    }

    /// Returns the jobs for a keep-alive. Only a job's newest grant is named, because the answer names no tokens.
    fn held(&self) -> Vec<(JobId, FencingToken)> {
        let running = self.running.iter().map(|(token, one)| (one.job, *token));
        let running = running.filter(|(_, token)| !self.endings.resumes(*token));
        let waiting = self.ahead.waiting.iter();
        let waiting = waiting.map(|(it, _)| (it.grant.job, it.grant.token));
        let newest: BTreeMap<_, _> = running.chain(waiting).collect();
        newest.into_iter().collect()
    }

    /// Returns the call of a keep-alive for the jobs that the session holds now.
    pub fn keep_alive(&self, client: Arc<NodeClient>) -> impl Future<Output = Beat> + use<> {
        let (session, held, sent) = (self.id, self.held(), Instant::now());
        let of = |token: FencingToken| Some((token, self.running.get(&token)?.progress.get()?));
        let progress = held.iter().filter_map(|(_, token)| of(*token)).collect();
        async move {
            let answer = client.keep_alive(session, &held, progress).await;
            Beat { sent, held, answer }
        }
    }

    /// Handles the response to a keep-alive. Fails if the session has expired.
    pub fn beat(&mut self, beat: Beat) -> Result<(), ()> {
        match beat.answer {
            Ok(Response::KeptAlive { stop, save }) => {
                self.acknowledge(beat.sent);
                let is_over = |job: JobId, token: FencingToken| {
                    let named = beat.held.iter().find(|(held, _)| *held == job);
                    named.is_some_and(|(_, named)| {
                        token < *named || (token == *named && stop.contains(&job))
                    })
                };
                for (token, running) in &self.running {
                    if is_over(running.job, *token) {
                        running.signal.send_replace(GrantSignal::Over);
                    } else if save.contains(&running.job)
                        && beat.held.contains(&(running.job, *token))
                        && running.ask(GrantSignal::Preempt)
                    {
                        tracing::info!(job = %running.job, "asked to save its work, for a more urgent job or a drain");
                    }
                }
                self.give_back_waiting(|job| stop.contains(&job) || save.contains(&job));
            }
            Ok(Response::SessionOver) => return Err(()),
            Ok(other) => tracing::warn!(?other, "unexpected answer to a keep-alive"),
            Err(error) => tracing::debug!(%error, "keep-alive failed"),
        }
        Ok(())
    }
}

fn is_success(ending: &Body) -> bool {
    match ending {
        Body::Task(TaskVerb::End { ending, .. }) => matches!(ending.result, TaskResult::Done(_)),
        other => matches!(other, Body::Complete { .. }),
    }
}

/// A keep-alive and its answer.
pub struct Beat {
    sent: Instant,
    held: Vec<(JobId, FencingToken)>,
    answer: Result<Response, CallFailure>,
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use riftmesh_statemachine::bounds::FAULTS_BEFORE_COOLDOWN;
    use riftmesh_statemachine::job::{JobKind, Work, WorkSpec};
    use riftmesh_statemachine::roster::abilities::Abilities;
    use riftmesh_statemachine::task::{ArrayMember, TaskSetup};
    use riftmesh_transport::link::BoxFuture;

    use super::*;
    use crate::worker::tests::granted;
    use crate::worker::warm::WarmRunner;
    use crate::worker::{JobProgram, WorkerDevices};

    struct UntilSignalled;

    impl JobExecutor for UntilSignalled {
        fn offer(&self, _: &mut Abilities) {}

        fn run(&self, mut job: StartedJob) -> BoxFuture<'static, Body> {
            Box::pin(async move {
                job.signal.changed().await.unwrap();
                let grant = job.granted.grant;
                Body::complete(grant.job, grant.token, Vec::new())
            })
        }
    }

    fn session() -> Session {
        Session::new(SessionId(1), Duration::MAX, Instant::now())
    }

    fn member(index: u32, slots: u16) -> GrantedJob {
        let mut spec = WorkSpec::plain(Work::Named("t".into()), "{}");
        let member = Some(ArrayMember {
            array: JobId(0),
            index,
            items: None,
        });
        spec.setup = Some(Box::new(TaskSetup {
            member,
            ..TaskSetup::default()
        }));
        spec.needs.slots = slots;
        granted(FencingToken(index.into()), spec)
    }

    /// Runs a member until `signal`, and returns its successor.
    async fn run_member(session: &mut Session, signal: GrantSignal) -> Vec<GrantedJob> {
        let (granted, now) = (member(1, 1), Instant::now().into_std());
        let (devices, token) = (Arc::new(WorkerDevices::new(&[])), granted.grant.token);
        let device = devices.bind(token, &granted.grant.spec, false, now);
        session.start(granted, device, &UntilSignalled);
        session.running[&token].ask(signal);
        session.next_ended().await.unwrap()
    }

    fn answer(jobs: &[GrantedJob]) -> Exchanged {
        Exchanged {
            jobs: jobs.to_vec(),
            ..Exchanged::default()
        }
    }

    #[tokio::test]
    async fn a_slot_is_inherited_until_its_ending_is_sent() {
        let mut session = session();
        run_member(&mut session, GrantSignal::Save).await;
        session.exchange(None);
        run_member(&mut session, GrantSignal::Save).await;
        let starting = session.exchanged(answer(&[member(2, 1), member(3, 0), member(4, 0)]));
        assert_eq!(starting, [member(2, 1), member(3, 1)]);
    }

    #[tokio::test]
    async fn a_slot_is_inherited_only_within_its_task_and_tenant() {
        let mut session = session();
        let (mut other_task, mut other_tenant) = (member(2, 0), member(3, 0));
        other_task.grant.spec.task = Work::Named("other".into());
        other_tenant.grant.spec.setup.as_mut().unwrap().tenant = "other".to_owned();
        session.exchanged(answer(&[other_task, other_tenant, member(4, 0)]));
        let next = run_member(&mut session, GrantSignal::Save).await;
        assert_eq!(next, [member(4, 1)]);
    }

    #[tokio::test]
    async fn a_task_that_keeps_failing_gives_its_waiting_jobs_back() {
        let mut session = session();
        session.ahead.record_success("t", Duration::ZERO);
        let waiting = Vec::from_iter((2..=20).map(|index| member(index, 0)));
        session.exchanged(answer(&waiting));
        let (devices, now) = (Arc::new(WorkerDevices::new(&[])), Instant::now().into_std());
        let (mut next, mut started) = (Some(member(1, 1)), 0);
        while let Some(granted) = next {
            let (job, token) = (granted.grant.job, granted.grant.token);
            let device = devices.bind(token, &granted.grant.spec, false, now);
            session.start(granted, device, &UntilSignalled);
            next = session.ended(token, Some(Body::TimedOut { job, token }));
            started += 1;
        }
        assert_eq!(started, FAULTS_BEFORE_COOLDOWN);
        assert_eq!(session.exchange(None).endings.len(), 20);
        assert!(session.ahead.wanted(1).is_empty());
    }

    #[tokio::test]
    async fn large_endings_go_in_several_exchanges_of_which_the_last_claims() {
        let mut session = session();
        for number in 0..100 {
            let (job, token) = (JobId(number), FencingToken(number));
            let ending = TaskResult::Done("1".repeat(4_096)).into();
            let body = Body::Task(TaskVerb::End { job, token, ending });
            session.endings.push(job, token, body);
        }
        let room = Room {
            kinds: Vec::new(),
            slots: 1,
            cuda: false,
            ahead: BTreeMap::new(),
        };
        let calls = [(); 2].map(|()| {
            let call = session.exchange(Some(room.clone()));
            session.exchanged(answer(&[]));
            (call.endings.len(), call.room.is_some())
        });
        assert_eq!(calls, [(64, false), (36, true)]);
    }

    #[tokio::test]
    async fn the_slot_of_a_preempted_member_is_not_inherited() {
        let mut session = session();
        session.exchanged(answer(&[member(2, 0)]));
        assert_eq!(run_member(&mut session, GrantSignal::Preempt).await, []);
        let endings = session.exchange(None).endings;
        assert_matches!(
            endings[..],
            [Body::Release { job: JobId(2), .. }, Body::Complete { .. }]
        );
    }

    #[tokio::test]
    async fn a_preemption_makes_room_for_every_kind_whatever_ran_the_job() {
        let runner = WarmRunner::new(&JobProgram::own(), "cuda:0", "kernels".as_ref());
        let sharing = crate::worker::devices::ONE_OF_EACH_KIND;
        let devices = Arc::new(WorkerDevices::new(&[runner]).shared_by(sharing));
        let (token, now) = (FencingToken(2), Instant::now());
        let spec = WorkSpec::plain(Work::BuiltIn(JobKind::Train, "test".parse().unwrap()), "{}");
        let _training = devices.bind(FencingToken(1), &spec, true, now.into_std());
        let device = devices.bind(token, &spec, false, now.into_std());
        let mut session = session();
        session.start(granted(token, spec), device, &UntilSignalled);
        let claimed = || devices.kinds_with_room(&[JobKind::Train], now.into_std());
        assert_eq!(claimed(), []);

        session.running[&token].ask(GrantSignal::Preempt);
        session.next_ended().await.unwrap();
        assert_eq!(claimed(), [JobKind::Train]);
        assert_eq!(devices.jobs(), [("cuda:0".to_owned(), 1)]);
    }
}
