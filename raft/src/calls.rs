//! Sends one request to another voter and reads the response. Both sides identify their run; see
//! [`crate::copy_detection`].

use std::future::ready;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use riftmesh_base::codec::decode_first;
use riftmesh_base::{DecodeError, NodeId, decode};
use riftmesh_storage::StorageError;
use riftmesh_transport::{Lane, Target};
use tokio::time::Instant;

use crate::copy_detection::{Copied, OtherRun, RunId};
use crate::network::{Network, WireError};
use crate::wire::{Request, Response, write_request};

/// The maximum attempts per request. A retry follows when the peer names the run of this node that it accepts.
const TRIES_MAX: usize = 4;
/// The timeout for checking whether a run is still alive.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

impl Network {
    /// Sends one request and returns the response. Every Raft request is safe to deliver twice.
    pub async fn call(
        &self,
        to: u64,
        address: &str,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, WireError> {
        match self.runs.blocked_reason() {
            Some(reason) => Err(WireError::Refused(reason)),
            None => self.call_unchecked(to, address, request, deadline).await,
        }
    }

    /// Like [`Network::call`], but also works before this node has finished its startup greetings.
    pub async fn call_unchecked(
        &self,
        to: u64,
        address: &str,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, WireError> {
        let end = Instant::now() + deadline;
        let request = request.within(self.epoch.get());
        let target = self.target(to, address).await?;
        for _ in 0..TRIES_MAX {
            let header = self.runs.header_for(to);
            let (link, bytes) = (&self.link, write_request(to, header, &request).into());
            let left = end.saturating_duration_since(Instant::now());
            let reply = link.call_repeatable(target, Lane::Raft, bytes, left).await;
            self.note_outcome(target, &reply);
            let answer = reply?;
            let asked = header.and_then(|header| header.to);
            if let Some(response) = self.decode_response(target, to, asked, &answer).await? {
                return Ok(response);
            }
        }
        let reason = format!("{} accepts a different run of this node", NodeId(to));
        Err(WireError::Unreachable(reason))
    }

    /// Decodes a response from voter `from` and checks that it comes from an accepted run. Returns `None` if the
    /// request must be retried.
    async fn decode_response(
        &self,
        target: Target,
        from: u64,
        asked: Option<RunId>,
        answer: &[u8],
    ) -> Result<Option<Response>, WireError> {
        let wrong = |e: DecodeError| WireError::Protocol(format!("reply of node {from:016x}: {e}"));
        let (first, rest) = decode_first::<Response>(answer).map_err(wrong)?;
        match first {
            Response::GivenUp { epoch } => Err(self.note_superseded(from, epoch)),
            Response::OtherRun(other) => self.handle_other_run(from, other).await.map(|()| None),
            Response::FromRun(run) => {
                self.runs.note_peer_address(from, target.address);
                self.accept_responder(from, asked, run).await?;
                decode(rest).map(Some).map_err(wrong)
            }
            response if rest.is_empty() => Ok(Some(response)),
            _ => Err(wrong(DecodeError::Trailing(rest.len()))),
        }
    }

    /// Checks that the responding run is the accepted run of `node`, or switches to it. The request was addressed to
    /// the run `asked`, which the responder has found in its history.
    async fn accept_responder(
        &self,
        node: u64,
        asked: Option<RunId>,
        run: RunId,
    ) -> Result<(), WireError> {
        let known = self.runs.of(node);
        if known.is_some_and(|known| known.is_same_run(run)) {
            return Ok(());
        }
        let other = if asked == known {
            self.switch_run(node, known, run).await
        } else {
            Ok(known.map(|run| OtherRun::of(run, Vec::new())))
        };
        let reason = match other {
            Ok(None) => return Ok(()),
            Ok(Some(_)) => format!("another process with the id of {} answered", NodeId(node)),
            Err(error) => format!("could not record the responder's run: {error}"),
        };
        Err(WireError::Unreachable(reason))
    }

    /// Switches the accepted run of a voter from `known` to `to`. If `known` is still alive, or a third run was
    /// accepted concurrently, returns that run instead.
    pub async fn switch_run(
        &self,
        node: u64,
        known: Option<RunId>,
        to: RunId,
    ) -> Result<Option<OtherRun>, StorageError> {
        let places = self.runs.places(node);
        if let Some(known) = known
            && let Some(place) = self.find(node, known, places.clone()).await
        {
            return Ok(Some(OtherRun {
                run: known,
                is_alive: true,
                places: vec![place],
            }));
        }
        let now = self.runs.replace(node, known, to).await?;
        let other = now.filter(|now| !now.is_same_run(to));
        Ok(other.map(|run| OtherRun::of(run, places)))
    }

    /// Handles a response saying that the voter accepts another run of this node. An earlier run of this directory is
    /// normal after a restart. Any other run means that the directory was copied.
    async fn handle_other_run(&self, from: u64, other: OtherRun) -> Result<(), WireError> {
        let runs = &self.runs;
        if !other.is_alive && runs.is_in_history(other.run) {
            runs.note_accepted_by(from, other.run);
            return Ok(());
        }
        let own = runs.node;
        let copied = Copied {
            there: self.find(own.0, other.run, other.places).await,
            here: self.link.local_address(),
        };
        runs.copied.send_replace(Some(copied));
        Err(WireError::Refused(copied.explain(own)))
    }

    /// Returns the address at which the given run of `node` responds, if any.
    async fn find(&self, node: u64, run: RunId, places: Vec<SocketAddr>) -> Option<SocketAddr> {
        let asked = places.into_iter().map(|place| async move {
            let found = self.run_at(node, place).await;
            found.filter(|found| found.is_same_run(run)).map(|_| place)
        });
        let asked: FuturesUnordered<_> = asked.collect();
        let mut found = pin!(asked.filter_map(ready));
        found.next().await
    }

    pub async fn run_at(&self, node: u64, place: SocketAddr) -> Option<RunId> {
        let request = Request::WhichRun.within(self.epoch.get());
        let bytes = write_request(node, None, &request).into();
        let target = Target::any_node_at(place);
        let call = self
            .link
            .call_repeatable(target, Lane::Raft, bytes, PROBE_TIMEOUT);
        match decode(&call.await.ok()?) {
            Ok(Response::FromRun(run)) => Some(run),
            _ => None,
        }
    }
}
