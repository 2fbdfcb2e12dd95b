//! Batches commands into log entries: one command per entry when idle, hundreds when busy.
//!
//! With no entry in flight, a command is proposed immediately. Behind one entry, commands accumulate until they are as
//! many as it has, and behind two until one completes. A full batch never waits. Slower disks thus lead to larger
//! batches, without a timer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use riftmesh_base::limits::{
    BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, CLOCK_STEP_MAX, ENTRIES_IN_FLIGHT_MAX,
};
use riftmesh_base::time::wall_clock;
use riftmesh_base::{Clock, LogIndex, Millis, Term};
use riftmesh_statemachine::{Batch, Command, Reply, form};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::applier::Applier;
use crate::error::{ProposeError, SHUTTING_DOWN};
use crate::types::{Core, Payload};

/// The maximum size of an encoded command, chosen so that its entry still fits in the log and in a message.
pub(crate) const COMMAND_BYTES_MAX: usize = 5 << 20;
const QUEUE_MAX: usize = 8_192;
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Cluster time moves at least this often while leading.
const CLOCK_TURN: Duration = Duration::from_millis(250);
const RETRY_AFTER: Millis = Millis(100);

type Outcome = Result<(LogIndex, Vec<Reply>), ProposeError>;

/// A command's stage, so that a caller whose deadline passes knows whether it may have been carried out.
const QUEUED: u8 = 0;
const PACKED: u8 = 1;
const ABANDONED: u8 = 2;

/// Commands that go into one entry, in their order.
struct Ticket {
    commands: usize,
    bytes: Vec<u8>,
    stage: Arc<AtomicU8>,
    reply: oneshot::Sender<Outcome>,
    _room: OwnedSemaphorePermit,
}

/// The handle to the batching task. Clones share the task.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Ticket>,
    room: Arc<Semaphore>,
}

impl Proposer {
    /// Spawns the batching task on the current runtime. It ends when all handles are dropped.
    pub fn start(core: Core, applier: Applier, clock: Arc<dyn Clock>) -> Self {
        let (queue, tickets) = mpsc::channel(QUEUE_MAX);
        let packer = Packer {
            core,
            applier,
            clock,
            cluster_clock: ClusterClock::default(),
            in_flight: Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX)),
            finished: Arc::new(Notify::new()),
            tickets,
            held_over: None,
            last_commands: 0,
        };
        tokio::spawn(packer.run());
        Self {
            queue,
            room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)),
        }
    }

    /// Proposes commands for one entry and waits for their replies.
    pub async fn propose(&self, commands: &[Command], deadline: Duration) -> Outcome {
        assert!(commands.len() <= BATCH_COMMANDS_MAX);
        let until = Instant::now() + deadline;
        let mut encoded = commands.iter().map(form::encode);
        // Most proposals have one command, whose bytes need no copy.
        let mut bytes = encoded.next().unwrap_or_default();
        for more in encoded {
            bytes.extend(more);
        }
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge {
                bytes: bytes.len(),
                max: COMMAND_BYTES_MAX,
            });
        }
        let overloaded = ProposeError::Overloaded {
            retry_after: RETRY_AFTER,
        };
        let weight = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let Ok(room) = Arc::clone(&self.room).try_acquire_many_owned(weight) else {
            return Err(overloaded);
        };
        let stopped = || ProposeError::Stopped(SHUTTING_DOWN.to_owned());
        let stage = Arc::new(AtomicU8::new(QUEUED));
        let (reply, wait) = oneshot::channel();
        let ticket = Ticket {
            commands: commands.len(),
            bytes,
            stage: Arc::clone(&stage),
            reply,
            _room: room,
        };
        match self.queue.try_send(ticket) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Err(overloaded),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(stopped()),
        }
        match timeout_at(until, wait).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) if leave_queue(&stage, ABANDONED) => Err(stopped()),
            Ok(Err(_)) => Err(ProposeError::Unknown(
                "the node stopped before the commit".to_owned(),
            )),
            Err(_) if leave_queue(&stage, ABANDONED) => Err(overloaded),
            Err(_) => Err(ProposeError::Unknown(format!(
                "not committed within {}",
                Millis::from(deadline)
            ))),
        }
    }
}

/// Moves a queued command to the stage `next`. Returns false if it has been packed or abandoned already.
fn leave_queue(stage: &AtomicU8, next: u8) -> bool {
    let swap = stage.compare_exchange(QUEUED, next, Ordering::AcqRel, Ordering::Acquire);
    swap.is_ok()
}

struct Packer {
    core: Core,
    applier: Applier,
    clock: Arc<dyn Clock>,
    cluster_clock: ClusterClock,
    /// One permit for each entry that may be in flight. The message size limits their number further.
    in_flight: Arc<Semaphore>,
    finished: Arc<Notify>,
    tickets: mpsc::Receiver<Ticket>,
    /// The ticket that did not fit into the last entry, and starts the next.
    held_over: Option<Ticket>,
    last_commands: usize,
}

#[derive(Default)]
struct PendingBatch {
    tickets: Vec<Ticket>,
    commands: usize,
    bytes: usize,
}

impl Packer {
    async fn run(mut self) {
        let mut turn = interval(CLOCK_TURN);
        turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if let Some(ticket) = self.held_over.take() {
                self.fill_and_send(ticket).await;
                continue;
            }
            tokio::select! {
                ticket = self.tickets.recv() => match ticket {
                    Some(ticket) => self.fill_and_send(ticket).await,
                    None => return,
                },
                _ = turn.tick() => {
                    self.cluster_time();
                }
            }
        }
    }

    async fn fill_and_send(&mut self, first: Ticket) {
        let mut pending = PendingBatch::default();
        self.add(&mut pending, first);
        let Ok(permit) = Arc::clone(&self.in_flight).acquire_owned().await else {
            return;
        };
        self.take_waiting(&mut pending);
        let mut role = self.core.server_metrics();
        while !self.is_due(&pending) {
            tokio::select! {
                ticket = self.tickets.recv() => match ticket {
                    Some(ticket) => self.add(&mut pending, ticket),
                    None => break,
                },
                () = self.finished.notified() => {}
                Ok(()) = role.changed() => {}
            }
            self.take_waiting(&mut pending);
        }
        self.last_commands = pending.commands;
        self.send(pending, permit).await;
    }

    fn is_due(&self, pending: &PendingBatch) -> bool {
        // The pending batch has its permit already.
        match ENTRIES_IN_FLIGHT_MAX - self.in_flight.available_permits() - 1 {
            _ if self.is_full(pending) => true,
            0 => true,
            // A deposed leader's entries may stay in flight for long, and its callers should go elsewhere at once.
            _ if self.leading_term().is_none() => true,
            // Callers return in bursts. The first of a burst would otherwise cost every voter a sync of its own.
            1 => pending.commands >= self.last_commands,
            _ => false,
        }
    }

    fn take_waiting(&mut self, pending: &mut PendingBatch) {
        while !self.is_full(pending)
            && let Ok(ticket) = self.tickets.try_recv()
        {
            self.add(pending, ticket);
        }
    }

    fn add(&mut self, pending: &mut PendingBatch, ticket: Ticket) {
        if pending.commands + ticket.commands > BATCH_COMMANDS_MAX {
            self.held_over = Some(ticket);
            return;
        }
        pending.commands += ticket.commands;
        pending.bytes += ticket.bytes.len();
        pending.tickets.push(ticket);
    }

    fn is_full(&self, pending: &PendingBatch) -> bool {
        self.held_over.is_some()
            || pending.commands >= BATCH_COMMANDS_MAX
            || pending.bytes >= BATCH_BYTES_MAX
    }

    fn leading_term(&self) -> Option<Term> {
        let metrics = self.core.server_metrics();
        let metrics = metrics.borrow_watched();
        let term = Term(metrics.vote.leader_id().term);
        metrics.state.is_leader().then_some(term)
    }

    fn cluster_time(&mut self) -> Millis {
        let leading = self.leading_term();
        let replicated = self.applier.read(|_, state| state.now());
        self.cluster_clock
            .turn(leading, self.clock.now(), replicated)
    }

    /// Passes an entry to openraft and spawns a task that delivers the outcome to the callers.
    async fn send(&mut self, pending: PendingBatch, permit: OwnedSemaphorePermit) {
        let mut tickets = pending.tickets;
        tickets.retain(|ticket| leave_queue(&ticket.stage, PACKED));
        if tickets.is_empty() {
            return;
        }
        let count = commands_in(&tickets);
        let mut bytes = Batch::head(self.cluster_time(), Some(wall_clock()), count);
        for ticket in &tickets {
            bytes.extend_from_slice(&ticket.bytes);
        }
        let payload = Payload(bytes.into());
        let (responder, outcome) = ProgressResponder::complete_only();
        let sent = self.core.client_write_ff(payload, Some(responder)).await;
        let finished = Arc::clone(&self.finished);
        tokio::spawn(async move {
            let outcome = match sent {
                Ok(()) => outcome.await.map_err(|_| "consensus ended".to_owned()),
                Err(fatal) => Err(fatal.to_string()),
            };
            drop(permit);
            finished.notify_one();
            let outcome = match outcome {
                Ok(Ok(applied)) => Ok((LogIndex(applied.log_id.index), applied.data.0)),
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => {
                    Err(ProposeError::NotLeader { hint: None })
                }
                Ok(Err(other)) => Err(ProposeError::Unknown(other.to_string())),
                Err(reason) => Err(ProposeError::Unknown(reason)),
            };
            deliver(tickets, outcome);
        });
    }
}

fn commands_in(tickets: &[Ticket]) -> usize {
    tickets.iter().map(|ticket| ticket.commands).sum()
}

/// Gives each caller its part of an entry's outcome.
fn deliver(tickets: Vec<Ticket>, outcome: Outcome) {
    let mut outcome = outcome.and_then(|(index, replies)| {
        let lacking = || ProposeError::Unknown(format!("entry {} lacks replies", index.0));
        (replies.len() == commands_in(&tickets)).ok_or_else(lacking)?;
        Ok((index, replies.into_iter()))
    });
    for ticket in tickets {
        let own = match &mut outcome {
            Ok((index, replies)) => Ok((*index, replies.take(ticket.commands).collect())),
            Err(error) => Err(error.clone()),
        };
        // Fails when the caller has gone.
        drop(ticket.reply.send(own));
    }
}

/// The leader's source of cluster time. It continues from the replicated value and follows the monotonic clock, by at
/// most `CLOCK_STEP_MAX` per tick of the proposer. Time without a leader or with a paused leader does not count, so
/// leases may last longer than requested but never shorter.
#[derive(Debug, Default)]
struct ClusterClock(Option<Leadership>);

#[derive(Debug, Clone, Copy)]
struct Leadership {
    term: Term,
    now: Millis,
    turned: Millis,
}

impl ClusterClock {
    /// Advances the clock and returns the cluster time to stamp. `leading` is the term in which this node is the
    /// leader, `monotonic` is its local clock and `replicated` is the cluster time of the applied state.
    fn turn(&mut self, leading: Option<Term>, monotonic: Millis, replicated: Millis) -> Millis {
        let now = match self.0 {
            Some(before) if Some(before.term) == leading => {
                let step = monotonic.since(before.turned).min(CLOCK_STEP_MAX);
                (before.now + step).max(replicated)
            }
            _ => replicated,
        };
        let turned = monotonic;
        self.0 = leading.map(|term| Leadership { term, now, turned });
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T1: Option<Term> = Some(Term(1));

    #[test]
    fn time_flows_under_one_leader() {
        let mut clock = ClusterClock::default();
        let stamps = [0, 300, 900, 1_000].map(|at| clock.turn(T1, Millis(50 + at), Millis(7_000)));
        assert_eq!(stamps, [7_000, 7_300, 7_900, 8_000].map(Millis));
    }

    /// An hour's pause advances cluster time by one step only, so leases do not all expire when the leader resumes.
    #[test]
    fn a_pause_counts_one_step() {
        let mut clock = ClusterClock::default();
        clock.turn(T1, Millis(0), Millis(100));
        assert_eq!(
            clock.turn(T1, Millis(3_600_000), Millis(100)),
            Millis(1_100)
        );
    }

    #[test]
    fn time_between_terms_does_not_count() {
        let mut clock = ClusterClock::default();
        clock.turn(T1, Millis(0), Millis(100));
        assert_eq!(clock.turn(None, Millis(500), Millis(150)), Millis(150));
        assert_eq!(
            clock.turn(Some(Term(3)), Millis(900), Millis(170)),
            Millis(170)
        );
        assert_eq!(
            clock.turn(Some(Term(3)), Millis(950), Millis(170)),
            Millis(220)
        );
        assert_eq!(
            clock.turn(Some(Term(4)), Millis(990), Millis(400)),
            Millis(400)
        );
    }
}
