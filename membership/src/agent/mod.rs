//! The membership protocol as a pure state machine: it takes inputs and the current time, and returns effects.
//!
//! All inputs go through [`Agent::step`]. The driver performs each [`MeshEffect`] and owns the sockets, timers and
//! disk. The agent is deterministic given its seed, its inputs and their times.
//!
//! foca does the probing and gossip. The agent adds joining and anti-entropy by push-pull, node metadata, graceful
//! leaving, closed-port detection, and protection against false positives after a local stall.

mod admission;
mod closed_ports;
mod exchange;
mod fetch;
mod local_health;
mod neighbour;
#[cfg(test)]
mod recompute;
mod refute;
mod relay;
mod suspicion;
mod view_update;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use foca::{AccumulatingRuntime, Foca, Member, OwnedNotification, State, Timer};
use rand::SeedableRng;
use rand::rngs::StdRng;
use riftmesh_base::{BlobHash, Millis, NodeId, Seed, decode, encode};
use riftmesh_transport::Target;

use self::closed_ports::PortReports;
use self::local_health::LocalHealth;
use self::neighbour::WATCH_EVERY;
use self::view_update::DigestKey;
use crate::bodies::Bodies;
use crate::config::MembershipSettings;
use crate::effect::{Input, MeshEffect, MeshEvent, TimerId};
use crate::identity::NodeIdentity;
use crate::member_changes::MemberChanges;
use crate::message::{MeshReply, MeshRequest};
use crate::metadata::{Announcement, Announcements, MetadataError, NodeMetadata};
use crate::peers::Seeds;
use crate::track::Tracker;
use crate::view::NodeState;

pub(crate) use self::refute::max_plausible_generation;

/// A timer that fires this late means that this process was stalled, so missed acks are not the peers' fault.
const STALL: Millis = Millis::from_secs(2);
/// No member is declared down for this long after a stall, because queued acks and refutations are still being read.
const STALL_GRACE: Millis = Millis::from_secs(3);
/// The approximate number of members that check each suspect every `INVESTIGATE_EVERY`.
const INVESTIGATORS: usize = 6;
const INVESTIGATE_EVERY: Millis = Millis::from_secs(4);
/// Added to the suspicion timeout on nodes that did not probe the suspect themselves.
const GOSSIP_GRACE: Millis = Millis(500);
/// The maximum backoff between join attempts, as a multiple of `seek_every`.
const SEEK_SLOWDOWN_MAX: u64 = 5;

type Core = Foca<NodeIdentity, MemberChanges, StdRng, Announcements>;
type CoreRuntime = AccumulatingRuntime<NodeIdentity>;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Alarm {
    Core(Timer<NodeIdentity>),
    Seek {
        tries: u64,
    },
    Repair,
    SeekRelay,
    Fetch,
    Recover,
    Watch,
    NeighbourLate(Member<NodeIdentity>),
    Investigate,
    /// The timeout of a suspicion that may have been learned only through gossip.
    SuspicionTimeout(Member<NodeIdentity>),
    ClosedPortTimeout(Member<NodeIdentity>),
}

pub struct Agent {
    settings: MembershipSettings,
    seeds: Seeds,
    core: Core,
    announcements: Announcements,
    own: Announcement,
    bodies: Bodies,
    tracker: Tracker,
    member_changes: MemberChanges,
    /// Down nodes that foca has removed since the view was last updated.
    forgotten: Vec<NodeId>,
    /// True once any node has been forgotten.
    has_forgotten: bool,
    /// This node's identity and state as last written to the view.
    shown: Option<(NodeIdentity, NodeState)>,
    last_digest: Option<(DigestKey, BlobHash)>,
    alarms: BTreeMap<TimerId, (Millis, Alarm)>,
    timers_made: u64,
    rng: StdRng,
    effects: Vec<MeshEffect>,
    health: LocalHealth,
    /// True while [`Alarm::Recover`] is scheduled.
    recovering: bool,
    /// True while [`Alarm::Investigate`] is scheduled.
    investigating: bool,
    /// No member is declared down before this time.
    grace_until: Millis,
    /// The time of the last message from another member.
    heard: Millis,
    /// The time of the last incoming datagram or request. Moved into the future after [`MeshEvent::Unreached`].
    reached: Millis,
    /// Relays through which no other member reached this node. Other relays are tried first.
    useless_relays: BTreeSet<SocketAddr>,
    /// The last mismatching pause tolerance that was reported.
    other_tolerance: Option<Millis>,
    /// The neighbours with unanswered pings.
    asked: Vec<Member<NodeIdentity>>,
    /// Recent closed-port reports for each member.
    port_reports: BTreeMap<NodeIdentity, PortReports>,
    /// The generation and incarnation in which this node was last suspected, used to ignore repeats of that suspicion.
    suspected: Option<(u64, u16)>,
    seeking: bool,
    /// True while [`Alarm::Fetch`] is scheduled.
    fetching: bool,
    /// The number of body requests since the last successful one.
    failed_fetches: u64,
    left: bool,
    /// The address at which another generation of this node was last reported. The report may be stale, forged, or from
    /// a process started from a copy of this node's data directory.
    pub(crate) twin_address: Option<SocketAddr>,
}

impl Agent {
    /// Creates an agent. The generation of `identity` must already be durable. The agent contacts `seeds` while it
    /// knows no other member.
    pub fn new(
        settings: MembershipSettings,
        identity: NodeIdentity,
        metadata: NodeMetadata,
        seeds: impl Into<Seeds>,
        seed: Seed,
    ) -> Result<Self, MetadataError> {
        metadata.check()?;
        let announcements = Announcements::default();
        let member_changes = MemberChanges::default();
        let core = Foca::with_custom_broadcast(
            identity,
            settings.protocol(settings.pause_tolerance),
            StdRng::seed_from_u64(seed.derive("foca", 0).0),
            member_changes.clone(),
            announcements.clone(),
        );
        let own = Announcement {
            node: identity.node,
            generation: identity.generation,
            version: 0,
            left: false,
            relay: None,
            metadata: Arc::new(metadata),
            body: None,
        };
        Ok(Self {
            settings,
            seeds: seeds.into(),
            core,
            announcements,
            own,
            bodies: Bodies::default(),
            tracker: Tracker::default(),
            member_changes,
            forgotten: Vec::new(),
            has_forgotten: false,
            shown: None,
            last_digest: None,
            alarms: BTreeMap::new(),
            timers_made: 0,
            rng: StdRng::seed_from_u64(seed.derive("agent", 0).0),
            effects: Vec::new(),
            health: LocalHealth::default(),
            recovering: false,
            investigating: false,
            grace_until: Millis(0),
            heard: Millis(0),
            reached: Millis(0),
            useless_relays: BTreeSet::new(),
            other_tolerance: None,
            asked: Vec::new(),
            port_reports: BTreeMap::new(),
            suspected: None,
            seeking: false,
            fetching: false,
            failed_fetches: 0,
            left: false,
            twin_address: None,
        })
    }

    /// Starts joining the mesh. Call this once, before the first step.
    pub fn start(&mut self, now: Millis) -> Vec<MeshEffect> {
        self.publish(now);
        self.seek_relay();
        self.seek(now, 0);
        self.schedule(now, self.settings.repair_every, Alarm::Repair);
        self.schedule(now, WATCH_EVERY, Alarm::Watch);
        self.finish(now)
    }

    /// Processes one input and returns the effects to perform. `now` must never decrease.
    pub fn step(&mut self, now: Millis, input: Input) -> Vec<MeshEffect> {
        let caller = input.dialled_by(self.own.node);
        if caller.is_some() || matches!(input, Input::Exchanged { .. }) {
            self.record_contact(now);
        }
        if caller.is_some_and(|by| !self.is_relay(by)) {
            self.reached = now;
        }
        match input {
            Input::Datagram { from, payload } => self.datagram(now, from, &payload),
            Input::Timer(timer) => self.timer(now, timer),
            Input::Request { from, ticket, body } => {
                let body = self.request(now, from, &body);
                self.effects.push(MeshEffect::Reply { ticket, body });
            }
            Input::Exchanged { body } => match decode(&body) {
                Ok(MeshReply::View(view)) => self.merge(now, view),
                Ok(MeshReply::Different(identity)) => self.exchange(self.target(&identity)),
                Ok(MeshReply::Same) => {}
                Ok(MeshReply::Bodies(bodies)) => self.learn_bodies(now, bodies),
                Ok(MeshReply::Here(identity)) => self.asked.retain(|asked| *asked.id() != identity),
                Ok(MeshReply::Tolerance(node, theirs)) => self.compare_tolerance(node, theirs),
                Err(error) => tracing::warn!(%error, "ignored a malformed mesh response"),
            },
            Input::PortRefused { node, generation } => self.port_refused(now, node, generation),
            Input::Undelivered { to } => self.undelivered(to),
            Input::Renewed { generation } => self.renewed(now, generation),
            Input::Relayed { relay } => self.relayed(now, relay),
            // The new seeds are used from the next join or repair round.
            Input::Seeds(addresses) => self.seeds.named = addresses,
            Input::Describe(metadata) => match metadata.check() {
                Ok(()) => {
                    self.own.metadata = Arc::new(metadata);
                    self.own.version += 1;
                    self.publish(now);
                }
                Err(error) => tracing::error!(%error, "rejected a metadata update"),
            },
            Input::Publish(body) => self.publish_body(now, body),
            Input::Leave => self.leave(now),
        }
        self.finish(now)
    }

    pub fn identity(&self) -> NodeIdentity {
        *self.core.identity()
    }

    /// Returns the local health score, from 0 (healthy) to 8 (often stalled or suspected).
    pub fn health(&self) -> u8 {
        self.health.0
    }

    /// Runs `act` on foca and converts foca's output into effects.
    fn run(
        &mut self,
        now: Millis,
        act: impl FnOnce(&mut Core, &mut CoreRuntime) -> Result<(), foca::Error>,
    ) {
        let mut runtime = CoreRuntime::new();
        if let Err(error) = act(&mut self.core, &mut runtime) {
            tracing::debug!(%error, "foca refused an input");
        }
        while let Some((to, payload)) = runtime.to_send() {
            let to = self.target(&to);
            self.effects.push(MeshEffect::Send { to, payload });
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            let after = self.pace(after.into(), &timer);
            self.schedule(now, after, Alarm::Core(timer));
        }
        while let Some(notification) = runtime.to_notify() {
            self.notified(now, &notification);
        }
    }

    /// Tells foca about the state of members, which it then gossips if it is news.
    fn apply(&mut self, now: Millis, members: impl IntoIterator<Item = Member<NodeIdentity>>) {
        let members = members.into_iter();
        self.run(now, |core, runtime| core.apply_many(members, true, runtime));
    }

    fn call(&mut self, to: Target, request: &MeshRequest) {
        let body = encode(request).into();
        self.effects.push(MeshEffect::Exchange { to, body });
    }

    fn notified(&mut self, now: Millis, notification: &OwnedNotification<NodeIdentity>) {
        match notification {
            OwnedNotification::Active => {
                self.reached = self.reached.max(now);
                self.effects.push(MeshEffect::Notify(MeshEvent::Joined));
            }
            OwnedNotification::Idle => {
                self.effects.push(MeshEffect::Notify(MeshEvent::Alone));
                self.seek(now, 0);
            }
            OwnedNotification::Defunct if !self.left => {
                let floor = self.identity().generation;
                self.effects.push(MeshEffect::Renew { floor });
            }
            // These notifications omit suspicions, so member changes are recorded by the codec instead.
            _ => {}
        }
    }

    fn schedule(&mut self, now: Millis, after: Millis, alarm: Alarm) {
        self.timers_made += 1;
        let timer = TimerId(self.timers_made);
        self.alarms.insert(timer, (now + after, alarm));
        self.effects.push(MeshEffect::Schedule { timer, after });
    }

    fn timer(&mut self, now: Millis, timer: TimerId) {
        let Some((due, alarm)) = self.alarms.remove(&timer) else {
            return;
        };
        if now.since(due) > STALL {
            self.handle_stall(now, now.since(due));
        }
        let is_timeout = matches!(
            alarm,
            Alarm::Core(Timer::ChangeSuspectToDown { .. }) | Alarm::SuspicionTimeout(_)
        );
        let is_verdict = is_timeout || matches!(alarm, Alarm::ClosedPortTimeout(_));
        if is_verdict && self.lacks_relay() || is_timeout && self.is_cut_off(now) {
            return self.schedule(now, STALL_GRACE, alarm);
        }
        if is_verdict && now < self.grace_until {
            return self.schedule(now, self.grace_until.since(now), alarm);
        }
        match alarm {
            // Drop the timer of a refuted suspicion. foca 2.0.0 would keep the member alive but still tell it that it
            // is down, which makes it rejoin with a new generation.
            Alarm::Core(Timer::ChangeSuspectToDown {
                ref member_id,
                incarnation,
                ..
            }) if self.member(member_id.node)
                != Some(Member::new(*member_id, incarnation, State::Suspect)) => {}
            Alarm::Core(Timer::SendIndirectProbe { probed_id, token }) => {
                self.probe_late(now, probed_id, token);
            }
            Alarm::Core(Timer::RemoveDown(identity)) => self.forget(now, identity),
            Alarm::Core(timer) => self.run(now, |core, runtime| core.handle_timer(timer, runtime)),
            Alarm::Seek { tries } => {
                self.seeking = false;
                self.seek(now, tries);
            }
            Alarm::Repair => self.repair(now),
            Alarm::SeekRelay => self.seek_relay(),
            Alarm::Fetch => self.fetch_bodies(now),
            Alarm::Recover => {
                self.recovering = false;
                self.update_health(now, LocalHealth::recover);
            }
            Alarm::Watch => self.watch_neighbour(now),
            Alarm::NeighbourLate(asked) if self.asked.contains(&asked) => {
                self.check_port(*asked.id())
            }
            Alarm::NeighbourLate(_) => {}
            Alarm::Investigate => self.recheck_suspects(now),
            Alarm::ClosedPortTimeout(suspect) | Alarm::SuspicionTimeout(suspect) => {
                self.declare_down(now, &suspect)
            }
        }
    }

    /// Broadcasts this node's announcement.
    fn publish(&mut self, now: Millis) {
        self.announcements.store().own = Some(self.own.clone());
        let bytes = encode(&self.own);
        self.run(now, |core, _| core.add_broadcast(&bytes).map(drop));
    }

    /// Rejoins with a new generation after the mesh declared this node down.
    fn renewed(&mut self, now: Millis, generation: u64) {
        if self.left || generation <= self.identity().generation {
            return;
        }
        let identity = NodeIdentity {
            generation,
            ..self.identity()
        };
        self.run(now, |core, runtime| core.change_identity(identity, runtime));
        self.own.generation = generation;
        self.own.version = 0;
        self.publish(now);
        // An empty update makes foca notice that it is connected again.
        self.apply(now, []);
        match self.random_member() {
            Some(partner) => self.exchange(partner),
            None => self.seek(now, 0),
        }
    }

    fn leave(&mut self, now: Millis) {
        if self.left {
            return;
        }
        self.left = true;
        self.own.left = true;
        self.own.version += 1;
        self.publish(now);
        self.send_goodbyes();
        self.run(now, |core, runtime| core.leave_cluster(runtime));
    }
}

impl From<State> for NodeState {
    fn from(state: State) -> Self {
        match state {
            State::Alive => Self::Alive,
            State::Suspect => Self::Suspect,
            State::Down => Self::Down,
        }
    }
}
