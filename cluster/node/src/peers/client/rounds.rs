//! The client's retry policy. It does no I/O and takes the time as an argument.
//!
//! Voters are tried in turn, the presumed leader first. If a voter does not respond soon, the request is also sent to
//! the next voter (hedging), with the same origin so that it is deduplicated. A redirect to a voter with a request in
//! flight is not followed, so a slow leader gets the request only once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use riftmesh_api::answers::is_confirmed;
use riftmesh_api::client::CallFailure;
use riftmesh_raft::MemberOrder;
use riftmesh_statemachine::reply::{Refusal, Reply};
use riftmesh_transport::link::{Lane, Target};
use tokio::time::Instant;

use crate::peers::protocol::{Request, Response, is_lookup};

/// The timeout for one attempt. Afterwards the same voter may be retried, because the request may have been lost.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The delay before the next voter is also tried: about the duration of an election.
const HEDGE_DELAY: Duration = Duration::from_millis(400);
/// The initial backoff between rounds. It doubles up to [`BACKOFF_MAX`] or an eighth of the deadline, whichever is
/// less, so that a leader elected shortly before the deadline is still found.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(1_000);
/// The limit on redirects per round, because two voters could point at each other.
const HINTS_MAX: u8 = 2;

#[derive(Debug)]
pub(super) enum Attempt {
    Answer(Response),
    /// The request had no effect. Try another voter.
    NotDone(String),
    /// The request may have taken effect. A retry with the same origin is safe.
    Lost(String),
}

#[derive(Debug)]
pub(super) enum Next {
    /// Ask this voter; its answer goes to [`Rounds::take`].
    Ask(Target),
    /// Pass the current voters to [`Rounds::begin`].
    StartRound,
    /// Wait for a response until this time at the latest.
    Wait(Instant),
    Finish(Result<Response, CallFailure>),
}

#[derive(Debug)]
pub(super) struct Rounds {
    has_side_effects: bool,
    /// True if the request names one item, of which a voter without a quorum cannot tell that it is missing.
    is_lookup: bool,
    hedge_delay: Duration,
    end: Instant,
    /// The voters left in this round, as a stack.
    queue: Vec<Target>,
    pub in_flight: Vec<Target>,
    /// The time at which the next voter is tried even though an attempt is in flight.
    turn: Instant,
    /// Voters in backoff, with its end time. Redirects to them are ignored.
    backing_off: BTreeMap<SocketAddr, Instant>,
    /// Hints that may still be followed in this round.
    hints: u8,
    /// The start of the next round, or `None` during a round.
    next_round: Option<Instant>,
    pause: Duration,
    pause_max: Duration,
    /// The error of an earlier attempt that may have taken effect.
    doubt: Option<String>,
    /// The reason for which a voter rejected the request.
    refused: Option<String>,
    /// An answer that no quorum confirmed, kept as a fallback.
    unconfirmed: Option<Response>,
    /// The response of a voter that cannot tell whether the item exists, kept as the last fallback.
    undecided: Option<Response>,
    why: String,
}

/// True if the request has side effects, so that a lost response leaves the outcome unknown.
fn has_side_effects(request: &Request) -> bool {
    matches!(
        request,
        Request::Propose(_)
            | Request::Exchange(_)
            | Request::Members { .. }
            | Request::Renew { .. }
    )
}

pub(super) fn attempt_timeout(request: &Request) -> Duration {
    match request {
        Request::Exchange(exchange) => {
            ATTEMPT_TIMEOUT + exchange.extra_wait() + exchange.upload_time()
        }
        _ => ATTEMPT_TIMEOUT,
    }
}

fn hedge_delay(request: &Request) -> Duration {
    match request {
        // Do not hedge these: each voter would issue a certificate for `Renew`, and a new leader would transfer
        // leadership a second time.
        Request::Renew { .. }
        | Request::Members {
            order: MemberOrder::MoveLeader { to: None },
            ..
        } => ATTEMPT_TIMEOUT,
        _ if request.lane() == Lane::Poll => attempt_timeout(request),
        Request::Exchange(exchange) => HEDGE_DELAY + exchange.upload_time(),
        _ => HEDGE_DELAY,
    }
}

fn is_same(one: &Target, other: &Target) -> bool {
    one.address == other.address || (one.node.is_some() && one.node == other.node)
}

impl Rounds {
    pub fn new(request: &Request, now: Instant, end: Instant) -> Self {
        Self {
            has_side_effects: has_side_effects(request),
            is_lookup: matches!(request, Request::Query(query) if is_lookup(query)),
            hedge_delay: hedge_delay(request),
            end,
            queue: Vec::new(),
            in_flight: Vec::new(),
            turn: now,
            backing_off: BTreeMap::new(),
            hints: 0,
            next_round: Some(now),
            pause: BACKOFF_MIN,
            pause_max: BACKOFF_MAX.min((end - now) / 8),
            doubt: None,
            refused: None,
            unconfirmed: None,
            undecided: None,
            why: "no voter is known".to_owned(),
        }
    }

    /// Begins a round over these voters, the last one first.
    pub fn begin(&mut self, voters: Vec<Target>) {
        self.queue = voters;
        self.hints = HINTS_MAX;
        self.next_round = None;
    }

    pub fn next(&mut self, now: Instant) -> Next {
        let waits = self.has_side_effects && !self.in_flight.is_empty();
        if now >= self.end || (self.refused.is_some() && !waits) {
            return Next::Finish(self.outcome());
        }
        if self.refused.is_some() {
            // Ask no more voters, but keep waiting: an attempt in flight may still report success.
            return Next::Wait(self.end);
        }
        if !self.in_flight.is_empty() && now < self.turn {
            return Next::Wait(self.turn.min(self.end));
        }
        while let Some(target) = self.queue.pop() {
            if self.may_ask(&target, now) {
                self.in_flight.push(target);
                self.turn = now + self.hedge_delay;
                return Next::Ask(target);
            }
        }
        if self.unconfirmed.is_some() || self.undecided.is_some() {
            // Only an attempt in flight can still produce a confirmed answer.
            return if self.in_flight.is_empty() {
                Next::Finish(self.outcome())
            } else {
                Next::Wait(self.end)
            };
        }
        match self.next_round {
            Some(begin) if now >= begin => Next::StartRound,
            Some(begin) => Next::Wait(begin.min(self.end)),
            None => {
                let begin = now + self.pause;
                self.next_round = Some(begin);
                self.pause = (self.pause * 2).min(self.pause_max);
                if self.in_flight.is_empty() && begin >= self.end {
                    Next::Finish(self.outcome())
                } else {
                    Next::Wait(begin.min(self.end))
                }
            }
        }
    }

    /// Records the outcome of the attempt at `target`. Returns the response if it is final.
    pub fn take(&mut self, target: Target, attempt: Attempt, now: Instant) -> Option<Response> {
        self.in_flight.retain(|asked| !is_same(asked, &target));
        self.turn = now;
        match attempt {
            Attempt::Answer(Response::NotLeader { hint, .. }) => {
                self.why = format!("{} is not the leader", target.address);
                let hint = hint.map(Target::from);
                if let Some(hint) = hint.filter(|hint| self.hints > 0 && self.may_ask(hint, now)) {
                    self.hints -= 1;
                    self.queue.push(hint);
                }
            }
            Attempt::Answer(Response::Overloaded { retry_after }) => {
                self.why = "the leader is overloaded".to_owned();
                let delay = retry_after.duration().min(BACKOFF_MAX);
                self.pause = self.pause.max(delay);
                self.back_off(target, now, delay);
            }
            Attempt::Answer(answer @ Response::Unknown { .. }) if self.is_lookup => {
                self.undecided = Some(answer);
            }
            Attempt::Answer(Response::Unknown { reason }) => self.lost(reason),
            Attempt::Answer(Response::Invalid { reason }) => self.refused = Some(reason),
            // An earlier attempt may have succeeded, and may be what revoked the key.
            Attempt::Answer(Response::Forbidden { reason })
                if self.doubt.is_some() || !self.in_flight.is_empty() =>
            {
                self.refused = Some(reason)
            }
            Attempt::Answer(Response::Answer { json }) if !is_confirmed(&json) => {
                self.unconfirmed.get_or_insert(Response::Answer { json });
            }
            // The evicted deduplication record may have been that of an earlier, successful attempt.
            Attempt::Answer(Response::Applied {
                reply: Reply::Refused(refusal @ Refusal::Forgotten { .. }),
                ..
            }) if self.doubt.is_some() || !self.in_flight.is_empty() => {
                let doubt = || "an earlier attempt was not answered".to_owned();
                self.doubt.get_or_insert_with(doubt);
                self.refused = Some(refusal.to_string());
            }
            Attempt::Answer(answer) => return Some(answer),
            Attempt::NotDone(reason) => {
                self.why = reason;
                self.back_off(target, now, self.pause);
            }
            Attempt::Lost(reason) => {
                self.lost(reason);
                self.back_off(target, now, self.pause);
            }
        }
        None
    }

    fn lost(&mut self, reason: String) {
        if self.has_side_effects {
            self.doubt = Some(reason);
        } else {
            self.why = reason;
        }
    }

    fn back_off(&mut self, target: Target, now: Instant, delay: Duration) {
        self.backing_off.insert(target.address, now + delay);
    }

    fn may_ask(&self, target: &Target, now: Instant) -> bool {
        let backoff_end = self.backing_off.get(&target.address);
        !self.in_flight.iter().any(|asked| is_same(asked, target))
            && backoff_end.is_none_or(|end| *end <= now)
    }

    fn outcome(&mut self) -> Result<Response, CallFailure> {
        let undecided = self.undecided.take().filter(|_| self.refused.is_none());
        if let Some(fallback) = self.unconfirmed.take().or(undecided) {
            return Ok(fallback);
        }
        let in_flight = self.in_flight.first();
        let in_flight = in_flight.map(|target| format!("{} has not answered", target.address));
        let doubt = self.doubt.take().or_else(|| in_flight.clone());
        let doubt = doubt.filter(|_| self.has_side_effects);
        let why = in_flight.as_ref().unwrap_or(&self.why);
        Err(match (self.refused.take(), doubt) {
            (Some(reason), None) => CallFailure::Refused(Refusal::Invalid(reason)),
            // The retry may have been rejected because the first attempt succeeded.
            (Some(reason), Some(doubt)) => {
                CallFailure::Unknown(format!("{doubt}; the retry was refused: {reason}"))
            }
            (None, Some(doubt)) => CallFailure::Unknown(doubt),
            (None, None) => CallFailure::Unavailable(format!("no leader could be reached: {why}")),
        })
    }
}
