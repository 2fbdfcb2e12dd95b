//! The async driver that performs the agent's effects: timers, datagrams, calls and disk writes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::{Millis, NodeId, Seed, SleepCounter};
use riftmesh_transport::{Attachment, Lane, Peer, Refused, SharedLink, Target, relayed};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::agent::Agent;
use crate::bodies::BODY_BYTES_MAX;
use crate::config::MembershipSettings;
use crate::effect::{Input, MeshEffect, MeshEvent, TimerId};
use crate::identity::{Generations, NodeIdentity};
use crate::metadata::{MetadataError, NodeMetadata, can_advertise, within};
use crate::peers::Seeds;
use crate::twin::{Twin, Twins};
use crate::view::MembershipView;

/// The capacity of the input queue. When it is full, datagrams are dropped and callers wait.
const INPUTS_MAX: usize = 1_024;
/// Maximum sends and calls in flight. Further ones are dropped, as on a congested network.
const IN_FLIGHT_MAX: usize = 512;
const EXCHANGE_WITHIN: Duration = Duration::from_secs(5);
/// The time to wait for a "port unreachable" error after sending a datagram. If it takes longer, the closed port is
/// found when the suspect is checked.
const REFUSED_WITHIN: Duration = Duration::from_millis(200);
/// Maximum datagrams watched for "port unreachable" errors at a time. The rest rely on probe timeouts.
const LISTENING_MAX: usize = 64;
const INVESTIGATE_WITHIN: Duration = Duration::from_secs(1);
const ATTACH_WITHIN: Duration = Duration::from_millis(1_500);
/// After publishing a view, the driver waits this many times as long as building it took. This caps the CPU cost, which
/// grows with the mesh size, when changes are frequent.
const PUBLISH_PAUSE_FACTOR: u32 = 20;
const PUBLISH_PAUSE_MAX: Duration = Duration::from_millis(200);
/// The time that a leaving node waits for its goodbye messages to be sent.
const GOODBYE_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot save this node's generation: {0}")]
    Generation(#[from] io::Error),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// A cloneable handle to a node's membership driver, which runs until the node leaves or the last handle is dropped.
#[derive(Clone)]
pub struct Membership {
    node: NodeId,
    inputs: mpsc::Sender<Command>,
    view: watch::Receiver<Arc<MembershipView>>,
    clock: MeshClock,
    twins: Arc<Twins>,
}

/// The time since membership started. Unlike tokio's clock it includes time spent suspended, so that the agent
/// recognises a suspend as a local stall.
#[derive(Clone)]
struct MeshClock {
    started: Instant,
    sleep: Arc<SleepCounter>,
}

impl MeshClock {
    fn now(&self) -> Millis {
        Millis::from(self.started.elapsed()) + self.sleep.slept()
    }
}

enum Command {
    Input(Input),
    Call(NodeId, Bytes, oneshot::Sender<Result<Bytes, Refused>>),
    Leave(oneshot::Sender<()>),
    Ping(oneshot::Sender<()>),
    /// A peer with this node's certificate called from this address.
    Twin(SocketAddr),
}

impl Membership {
    /// Starts a new generation and joins the mesh through `seeds`. Peers dial `advertised`, which is ignored for a
    /// dial-out node. The driver runs on the current tokio runtime, which should be free of heavy work. After an error,
    /// nothing has been announced.
    pub fn start(
        settings: MembershipSettings,
        link: SharedLink,
        node: NodeId,
        advertised: SocketAddr,
        mut generations: impl Generations,
        metadata: NodeMetadata,
        seeds: impl Into<Seeds>,
    ) -> Result<Self, StartError> {
        let advertised = if settings.dial_out {
            relayed::nowhere(node)
        } else {
            can_advertise(advertised).map(|()| advertised)?
        };
        metadata.check()?;
        let identity = NodeIdentity {
            node,
            generation: generations.advance(0)?,
            address: advertised,
        };
        // Each generation gets its own random stream, which is reproducible from the identity.
        let seed = Seed(node.0).derive("membership", identity.generation);
        let agent = Agent::new(settings, identity, metadata, seeds, seed)?;
        let twins = Arc::new(Twins::new(identity));
        let clock = MeshClock {
            started: Instant::now(),
            sleep: Arc::new(SleepCounter::start()),
        };
        let (inputs, commands) = mpsc::channel(INPUTS_MAX);
        let (results_in, results) = mpsc::channel(IN_FLIGHT_MAX);
        let (publish, view) = watch::channel(Arc::new(agent.view(Millis(0))));
        let driver = Driver {
            agent,
            link,
            generations: Box::new(generations),
            clock: clock.clone(),
            timers: BinaryHeap::new(),
            calls: BTreeMap::new(),
            tickets: 0,
            in_flight: JoinSet::new(),
            listening: JoinSet::new(),
            relay: JoinSet::new(),
            results: results_in,
            publish,
            view_changed: false,
            next_publish: Instant::now(),
            twins: Arc::clone(&twins),
        };
        tokio::spawn(driver.run(commands, results));
        Ok(Self {
            node,
            inputs,
            view,
            clock,
            twins,
        })
    }

    /// Returns the description of this process that is sent to another process with the same node id.
    pub fn own_process(&self) -> Twin {
        self.twins.own
    }

    /// Watches for another process with this node's id. Both processes have verified each other's certificate.
    pub fn twin(&self) -> watch::Receiver<Option<Twin>> {
        self.twins.met.subscribe()
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    pub fn view(&self) -> Arc<MembershipView> {
        self.view.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<MembershipView>> {
        self.view.clone()
    }

    /// Returns the current time on the mesh clock, which the view's timestamps use.
    pub fn now(&self) -> Millis {
        self.clock.now()
    }

    pub async fn update_seeds(&self, addresses: Vec<SocketAddr>) {
        // The send fails only after leaving, when seeds are no longer needed.
        let seeds = Command::Input(Input::Seeds(addresses));
        self.inputs.send(seeds).await.ok();
    }

    /// Replaces this node's metadata body. Other members fetch it within seconds. An unchanged body causes no traffic,
    /// and one longer than [`BODY_BYTES_MAX`] fails without changing anything.
    pub async fn publish(&self, body: Bytes) -> Result<(), MetadataError> {
        within("body", body.len(), BODY_BYTES_MAX)?;
        // The send fails only after leaving, when the update no longer matters.
        let publish = Command::Input(Input::Publish(body));
        self.inputs.send(publish).await.ok();
        Ok(())
    }

    /// Waits for one turn of the driver's loop. Returns false if the driver has stopped.
    pub async fn is_running(&self) -> bool {
        let (done, answer) = oneshot::channel();
        self.inputs.send(Command::Ping(done)).await.is_ok() && answer.await.is_ok()
    }

    /// Leaves the mesh gracefully. Returns once the goodbye messages have been sent.
    pub async fn leave(&self) {
        let (done, left) = oneshot::channel();
        if self.inputs.send(Command::Leave(done)).await.is_ok() {
            left.await.ok();
        }
    }

    /// Handles a gossip datagram from the link. Never blocks: the datagram is dropped if the queue is full.
    pub fn handle_datagram(&self, from: Peer, payload: Bytes) {
        let input = Input::Datagram {
            from: from.node,
            payload,
        };
        if self.inputs.try_send(Command::Input(input)).is_err() {
            tracing::debug!(from = %from.node, "a datagram was dropped");
        }
    }

    /// Answers a call on the mesh lane. Calls are refused after leaving.
    pub async fn handle_call(&self, from: Peer, request: Bytes) -> Result<Bytes, Refused> {
        if from.node == self.node {
            return self.twins.answer(&request).inspect_err(|_| {
                // The caller is this process itself, or a duplicate that mistook this one for another node. If the
                // queue is full, its next call triggers the check.
                self.inputs.try_send(Command::Twin(from.address)).ok();
            });
        }
        let gone = || Refused("membership has stopped on this node".to_owned());
        let (reply, answer) = oneshot::channel();
        let command = Command::Call(from.node, request, reply);
        self.inputs.send(command).await.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }
}

struct Driver {
    agent: Agent,
    link: SharedLink,
    generations: Box<dyn Generations>,
    clock: MeshClock,
    timers: BinaryHeap<Reverse<(Instant, TimerId)>>,
    calls: BTreeMap<u64, oneshot::Sender<Result<Bytes, Refused>>>,
    tickets: u64,
    in_flight: JoinSet<()>,
    /// Tasks that wait for a "port unreachable" error after a datagram.
    listening: JoinSet<()>,
    /// The task that finds a relay and then waits for its loss.
    relay: JoinSet<()>,
    results: mpsc::Sender<Input>,
    publish: watch::Sender<Arc<MembershipView>>,
    view_changed: bool,
    next_publish: Instant,
    twins: Arc<Twins>,
}

impl Driver {
    async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        mut results: mpsc::Receiver<Input>,
    ) {
        let effects = self.agent.start(self.clock.now());
        self.perform(effects);
        let mut in_a_row = 0;
        loop {
            if in_a_row >= INPUTS_MAX {
                in_a_row = 0;
                self.catch_up(&mut results);
            }
            if self.view_changed && Instant::now() >= self.next_publish {
                self.publish_view();
            }
            let publish_view = self.view_changed.then_some(self.next_publish);
            let due = self.next_timer();
            // Prefer messages to timers, so that acks queued during a stall are handled before their timeouts.
            tokio::select! {
                biased;
                Some(_) = self.in_flight.join_next() => {}
                command = commands.recv() => match command {
                    Some(Command::Leave(done)) => {
                        self.leave().await;
                        // The caller may have stopped waiting.
                        done.send(()).ok();
                        return;
                    }
                    Some(command) => {
                        in_a_row += 1;
                        self.command(command);
                    }
                    None => return,
                },
                Some(result) = results.recv() => {
                    in_a_row = 0;
                    self.step(result);
                }
                () = wait_until(publish_view) => {}
                () = wait_until(due) => {
                    in_a_row = 0;
                    self.timer();
                }
            }
        }
    }

    /// Handles pending call results and due timers, so that a constantly full input queue cannot starve them.
    fn catch_up(&mut self, results: &mut mpsc::Receiver<Input>) {
        for _ in 0..IN_FLIGHT_MAX {
            let Ok(result) = results.try_recv() else {
                break;
            };
            self.step(result);
        }
        let now = Instant::now();
        while self.next_timer().is_some_and(|due| due <= now) {
            self.timer();
        }
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Input(input) => self.step(input),
            Command::Call(from, body, reply) => {
                self.tickets += 1;
                let ticket = self.tickets;
                self.calls.insert(ticket, reply);
                self.step(Input::Request { from, ticket, body });
            }
            Command::Twin(address) => self.ask_twin(address),
            Command::Ping(done) => {
                // The caller may have stopped waiting.
                done.send(()).ok();
            }
            Command::Leave(_) => {}
        }
    }

    fn next_timer(&self) -> Option<Instant> {
        self.timers.peek().map(|Reverse((due, _))| *due)
    }

    fn timer(&mut self) {
        if let Some(Reverse((_, timer))) = self.timers.pop() {
            self.step(Input::Timer(timer));
        }
    }

    fn step(&mut self, input: Input) {
        let effects = self.agent.step(self.clock.now(), input);
        if let Some(address) = self.agent.twin_address.take() {
            self.ask_twin(address);
        }
        self.perform(effects);
    }

    fn perform(&mut self, effects: Vec<MeshEffect>) {
        for effect in effects {
            match effect {
                MeshEffect::Send { to, payload } => self.send(to, payload),
                MeshEffect::Schedule { timer, after } => {
                    let due = Instant::now() + after.duration();
                    self.timers.push(Reverse((due, timer)));
                }
                MeshEffect::Exchange { to, body } => self.exchange(to, body),
                MeshEffect::Reply { ticket, body } => {
                    if let Some(reply) = self.calls.remove(&ticket) {
                        // The caller may have given up.
                        reply.send(body.map_err(Refused)).ok();
                    }
                }
                MeshEffect::Investigate {
                    node,
                    generation,
                    address,
                } => self.investigate(node, generation, address),
                MeshEffect::Renew { floor } => self.renew(floor),
                MeshEffect::SeekRelay { candidates } => self.seek_relay(candidates),
                MeshEffect::Notify(event) => self.notify(&event),
            }
        }
    }

    fn notify(&mut self, event: &MeshEvent) {
        match event {
            // Bodies change whenever a machine's load does, so log them only at debug level.
            MeshEvent::BodyChanged { .. } => tracing::debug!(%event, "mesh"),
            MeshEvent::Unreached | MeshEvent::ToleranceMismatch { .. } => {
                tracing::warn!(%event, "mesh");
            }
            _ => tracing::info!(%event, "mesh"),
        }
        if let MeshEvent::Changed { node, .. }
        | MeshEvent::MetadataChanged { node }
        | MeshEvent::Forgotten { node } = event
        {
            let addresses = self.agent.addresses_of(*node);
            self.link.set_addresses(*node, addresses);
        }
        self.view_changed = true;
    }

    fn publish_view(&mut self) {
        let begin = Instant::now();
        let view = Arc::new(self.agent.view(self.clock.now()));
        self.publish.send_replace(view);
        let pause = (PUBLISH_PAUSE_FACTOR * begin.elapsed()).min(PUBLISH_PAUSE_MAX);
        (self.view_changed, self.next_publish) = (false, Instant::now() + pause);
    }

    fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        if self.in_flight.len() < IN_FLIGHT_MAX {
            self.in_flight.spawn(work);
        } else {
            tracing::warn!("the network is too slow: a message was dropped");
        }
    }

    fn send(&mut self, to: Target, payload: Bytes) {
        let link = self.link.clone();
        self.spawn(async move {
            if let Err(error) = link.datagram(to, payload).await {
                tracing::debug!(%error, "a datagram was not sent");
            }
        });
        self.listen(to);
    }

    /// Reports [`Input::Undelivered`] if the target's machine responds with "port unreachable".
    fn listen(&mut self, to: Target) {
        while self.listening.try_join_next().is_some() {}
        if self.listening.len() >= LISTENING_MAX {
            return;
        }
        let (link, results) = (self.link.clone(), self.results.clone());
        self.listening.spawn(async move {
            if link.closed_port_reported(to, REFUSED_WITHIN).await {
                drop(results.send(Input::Undelivered { to }).await);
            }
        });
    }

    fn exchange(&mut self, to: Target, body: Bytes) {
        let (link, results) = (self.link.clone(), self.results.clone());
        self.spawn(async move {
            let call = link.call_repeatable(to, Lane::Mesh, body, EXCHANGE_WITHIN);
            match call.await {
                // The driver ends before this task only when it leaves.
                Ok(body) => drop(results.send(Input::Exchanged { body }).await),
                Err(error) => tracing::debug!(%error, "a mesh call failed"),
            }
        });
    }

    fn investigate(&mut self, node: NodeId, generation: u64, address: SocketAddr) {
        let (link, results) = (self.link.clone(), self.results.clone());
        self.spawn(async move {
            let suspect = Target {
                node: Some(node),
                address,
            };
            if link.port_refused(suspect, INVESTIGATE_WITHIN).await {
                let evidence = Input::PortRefused { node, generation };
                drop(results.send(evidence).await);
            }
        });
    }

    fn seek_relay(&mut self, candidates: Vec<Target>) {
        let (link, results) = (self.link.clone(), self.results.clone());
        // Dropping the old task cancels its search or detaches from its relay.
        self.relay = JoinSet::new();
        self.relay.spawn(async move {
            let mut tries = JoinSet::new();
            for candidate in candidates {
                let link = link.clone();
                tries.spawn(async move { link.attach(candidate.address, ATTACH_WITHIN).await });
            }
            let found = tries.join_all().await.into_iter().filter_map(|answer| {
                let refused = |error| tracing::debug!(%error, "no relay");
                answer.map_err(refused).ok()
            });
            let say = async |relay| drop(results.send(Input::Relayed { relay }).await);
            if let Some(attachment) = found.min_by_key(Attachment::round_trip) {
                let (relay, round_trip) = (attachment.relay(), attachment.round_trip());
                tracing::info!(%relay, ?round_trip, "reached through a relay from now on");
                say(Some(relay.address)).await;
                attachment.lost().await;
                tracing::warn!(%relay, "the relay is lost");
            } else {
                tracing::warn!("no relay answers: this node is unreachable");
            }
            say(None).await;
        });
    }

    /// Persists a new generation. Blocking on the small file is acceptable because this is rare, and nothing may be
    /// announced until the write is durable.
    fn renew(&mut self, floor: u64) {
        match self.generations.advance(floor.saturating_add(1)) {
            Ok(generation) => self.step(Input::Renewed { generation }),
            Err(error) => {
                tracing::error!(%error, "cannot rejoin the mesh: saving a new generation failed")
            }
        }
    }

    fn ask_twin(&mut self, address: SocketAddr) {
        let (link, twins) = (self.link.clone(), Arc::clone(&self.twins));
        self.spawn(async move { twins.ask(&link, address).await });
    }

    async fn leave(&mut self) {
        self.step(Input::Leave);
        self.publish_view();
        let sent = async { while self.in_flight.join_next().await.is_some() {} };
        if timeout(GOODBYE_WITHIN, sent).await.is_err() {
            tracing::warn!("timed out sending goodbye messages");
        }
    }
}

async fn wait_until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}
