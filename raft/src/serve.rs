//! Serves Raft requests from other voters.

use std::fmt::Display;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use futures::{FutureExt as _, poll};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::RaftError;
use openraft::raft::{SnapshotResponse, VoteRequest};
use riftmesh_base::{NodeId, encode};
use riftmesh_transport::Refused;

use crate::copy_detection::{OtherRun, RunHeader, RunMatch, judge};
use crate::epoch;
use crate::lost_writes::Acknowledged;
use crate::node::RaftNode;
use crate::pipeline::{Append, Reached};
use crate::types::{Snapshot, SnapshotMeta, TypeConfig};
use crate::wire::{
    Appended, Request, Response, SnapshotPart, check_commit, malformed_message, read_request,
};

impl RaftNode {
    /// Serves a request on the Raft lane from `peer`, whom the transport has authenticated.
    pub async fn handle(&self, peer: NodeId, request: Bytes) -> Result<Bytes, Refused> {
        let (to, header, request) = read_request(&request).map_err(Refused)?;
        let (own, to) = (self.0.node, NodeId(to));
        if to != own {
            return Err(Refused(format!("this is node {own}, not {to}")));
        }
        let malformed = |reason: &dyn Display| Refused(malformed_message(reason));
        let (epoch, request) = request.unwrap_epoch().map_err(|e| malformed(&e))?;
        if !epoch::is_possible(epoch) {
            return Err(malformed(&format!("no cluster reaches epoch {epoch}")));
        }
        request.check_numbers().map_err(|e| malformed(&e))?;
        check_sender(peer, &request)?;
        if let Some(given_up) = self.check_epoch(epoch)? {
            return Ok(encode(&given_up).into());
        }
        let response = match header {
            Some(header) => self.answer_run(peer, &header, request).await?,
            // Only tests and the mutant `copied-voter` send no header. The mutant must be served to break its rule.
            None => encode(&self.answer_if_ready(request).await?),
        };
        Ok(response.into())
    }

    /// Serves a request if this node accepts the sender's run.
    async fn answer_run(
        &self,
        peer: NodeId,
        header: &RunHeader,
        request: Request,
    ) -> Result<Vec<u8>, Refused> {
        let runs = &self.0.network.runs;
        if let Some(other) = self.check_run(peer, header).await? {
            return Ok(encode(&Response::OtherRun(other)));
        }
        if matches!(request, Request::Greet) {
            let noted = runs.note_turn(peer.0, header.from).await;
            noted.map_err(unwritten)?;
        }
        let response = self.answer_if_ready(request).await?;
        Ok(match runs.own() {
            Some(own) => encode(&(Response::FromRun(own), response)),
            None => encode(&response),
        })
    }

    /// Checks the sender's run. Returns `None` if it is accepted, or else the run that this node accepts instead.
    async fn check_run(
        &self,
        peer: NodeId,
        header: &RunHeader,
    ) -> Result<Option<OtherRun>, Refused> {
        let (network, runs) = (&self.0.network, &self.0.network.runs);
        if header.to.is_some_and(|meant| !runs.is_in_history(meant)) {
            // A single request must not stop this node, so it checks with the other voters itself.
            runs.greeting_requests.notify_one();
            let reason = format!("{peer} accepts a different run of {}", self.0.node);
            return Err(Refused(reason));
        }
        match judge(runs.of(peer.0), header) {
            RunMatch::Known => Ok(None),
            RunMatch::Unrelated(known) => Ok(Some(OtherRun::of(known, runs.places(peer.0)))),
            RunMatch::Next(known) => {
                let members = self.metrics().membership_config;
                let address = members.membership().get_node(&peer.0);
                if let Some(Ok(place)) = address.map(|address| address.0.parse()) {
                    runs.note_peer_address(peer.0, place);
                }
                let other = network.switch_run(peer.0, known, header.from).await;
                other.map_err(unwritten)
            }
        }
    }

    /// Serves a request unless this process is a copy or is still sending its startup greetings.
    async fn answer_if_ready(&self, request: Request) -> Result<Response, Refused> {
        let is_greeting = matches!(request, Request::Greet | Request::WhichRun);
        match self.0.network.runs.blocked_reason() {
            Some(reason) if !is_greeting || self.0.network.runs.copied().is_some() => {
                Err(Refused(reason))
            }
            _ => self.answer(request).await,
        }
    }

    /// Checks the sender's epoch. Returns `None` to serve the request, or the response to send instead.
    fn check_epoch(&self, theirs: u64) -> Result<Option<Response>, Refused> {
        let own = self.0.network.epoch.get();
        if own == theirs {
            return Ok(None);
        }
        match epoch::may_adopt(own, theirs, self.status().initialised) {
            Ok(()) => {
                let taken = self.0.network.epoch.raise(theirs);
                taken.map_err(|e| Refused(format!("the epoch cannot be written: {e}")))?;
                Ok(None)
            }
            Err(_) if epoch::count(theirs) < epoch::count(own) => {
                tracing::warn!(
                    own,
                    theirs,
                    "rejected a raft request from a superseded epoch"
                );
                Ok(Some(Response::GivenUp { epoch: own }))
            }
            Err(reason) => {
                tracing::warn!(own, theirs, "rejected a raft request from another epoch");
                Err(Refused(reason))
            }
        }
    }

    async fn answer(&self, request: Request) -> Result<Response, Refused> {
        if let Request::Append(rpc) | Request::AppendNext(rpc) = &request {
            check_commit(rpc).map_err(Refused)?;
            self.check_against_applied(rpc)?;
        }
        let core = &self.0.core;
        Ok(match request {
            Request::Append(rpc) => self.append(rpc).await.map_err(dead)?,
            Request::AppendNext(rpc) => {
                self.0.order.turn(&rpc).await;
                self.append(rpc).await.map_err(dead)?
            }
            Request::Vote(candidacy) => {
                // The metrics may lag behind the vote.
                let own = core.with_raft_state(|state| *state.vote_ref()).await;
                let rpc = candidacy.for_voter(own.map_err(dead)?);
                Response::Vote(core.vote(rpc).await.map_err(dead)?)
            }
            Request::PreVote(candidacy) => {
                let rpc = VoteRequest::new(candidacy.vote, candidacy.last_log_id);
                Response::Vote(core.pre_vote(rpc).await.map_err(dead)?)
            }
            Request::Transfer(rpc) => {
                let response = core.handle_transfer_leader(rpc).await;
                Response::Transfer(response.map_err(dead)?)
            }
            Request::InEpoch { .. } | Request::Claimed(_) => {
                let reason = "invalid nested request";
                return Err(Refused(reason.to_owned()));
            }
            Request::Greet => Response::Greeted,
            Request::WhichRun => {
                let own = self.0.network.runs.own();
                let none = || Refused("this node has no recorded run".to_owned());
                Response::FromRun(own.ok_or_else(none)?)
            }
            Request::Snapshot(part) => self.receive_part(part).await?,
            Request::SnapshotHeld { vote, image } => {
                let (bytes, hash) = self.0.inbox.held(&vote, &image);
                Response::Held { bytes, hash }
            }
            Request::Remind(known) => self.check_for_lost_writes(known).await?,
            Request::Missed { leader, .. } => Response::Missed(self.misses(leader).await),
            Request::ReadIndex => {
                let answer = self.own_read_index().await;
                Response::ReadIndex(answer.map_err(|e| Refused(e.to_string()))?)
            }
        })
    }

    /// Refuses a current leader whose log has a newer entry in place of one that this voter has applied. Raft rules
    /// that out unless a voter was duplicated, so openraft would skip the entry and the states would diverge unnoticed.
    fn check_against_applied(&self, rpc: &Append) -> Result<(), Refused> {
        let metrics = self.0.core.metrics();
        let metrics = metrics.borrow_watched();
        let Some(applied) = metrics.last_applied.filter(|_| rpc.vote >= metrics.vote) else {
            return Ok(());
        };
        drop(metrics);
        let ids = rpc.entries.iter().map(|entry| entry.log_id);
        let mut ids = ids.chain(rpc.prev_log_id);
        let Some(conflict) = ids.find(|id| id.index <= applied.index && *id > applied) else {
            return Ok(());
        };
        let reason = format!(
            "the leader's log conflicts with committed entry {} of voter {}: the cluster had two leaders, probably \
             because a voter's disk was cloned. Stop the clone, and replace this voter as if its disk were lost",
            conflict.index, self.0.node
        );
        tracing::error!("{reason}");
        Err(Refused(reason))
    }

    async fn append(&self, rpc: Append) -> Result<Response, RaftError<TypeConfig>> {
        let reached = Reached::from(&rpc);
        let mut answer = pin!(self.0.core.append_entries(rpc));
        // The first poll queues the append in openraft, so the next one can follow while this one is being synced.
        let early = poll!(answer.as_mut());
        self.0.order.advance(reached);
        let result = match early {
            Poll::Ready(response) => response,
            Poll::Pending => answer.await,
        }?;
        let response = Appended::from(result);
        if response == Appended::Conflict {
            self.0.order.forget();
        }
        if !matches!(response, Appended::HigherVote(_)) {
            let now = self.0.clock.now().0.saturating_add(1);
            self.0.leader_heard.store(now, Ordering::Relaxed);
            self.0.inbox.drop_older(|| self.read(|applied, _| applied));
        }
        Ok(Response::Append(response))
    }

    /// Stops Raft permanently if this log lacks an entry that it acknowledged to its leader.
    async fn check_for_lost_writes(&self, known: Acknowledged) -> Result<Response, Refused> {
        let core = &self.0.core;
        let loss = core.with_raft_state(move |state| known.missing_from(state));
        let loss = loss.await.map_err(dead)?;
        let loss = loss.ok_or_else(|| Refused("nothing is missing here".to_owned()))?;
        let reason = loss.explain(self.0.node);
        if let Err(error) = self.0.amnesia.note(self.0.network.epoch.get(), loss) {
            tracing::error!(%error, "could not record the lost writes; this voter may vote again after a restart");
        }
        self.0.dying.send_replace(Some(reason));
        self.halt().await;
        Ok(Response::Forgotten)
    }

    async fn receive_part(&self, part: SnapshotPart) -> Result<Response, Refused> {
        let (core, vote) = (self.0.core.clone(), part.vote);
        // Reject a stale leader immediately, so that its parts cannot displace the current leader's transfer.
        let known = self.metrics().vote;
        if known > vote {
            return Ok(Response::Installed(SnapshotResponse::new(known)));
        }
        let meta = SnapshotMeta {
            last_log_id: part.last_log_id,
            last_membership: part.membership.clone(),
        };
        // Spawn a task, so that the installation continues if the sender times out and retries.
        let install = move |snapshot| {
            let snapshot = Snapshot { meta, snapshot };
            let task =
                tokio::spawn(async move { core.install_full_snapshot(vote, snapshot).await });
            let outcome = task.map(|joined| match joined {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(fatal)) => Err(dead(fatal).0),
                Err(ended) => Err(format!("installing the snapshot ended early: {ended}")),
            });
            outcome.boxed()
        };
        let node = self.clone();
        let taken = move || node.0.inbox.take(&part, install);
        let taken = self.0.disk.run(taken).await;
        let taken = taken.map_err(|e| Refused(format!("could not store a snapshot part: {e}")))?;
        match taken.map_err(Refused)? {
            None => Ok(Response::PartTaken),
            Some(installed) => installed.await.map(Response::Installed).map_err(Refused),
        }
    }
}

/// Checks that the sender named in a request is the authenticated `peer`.
fn check_sender(peer: NodeId, request: &Request) -> Result<(), Refused> {
    let speaker = match request {
        Request::Missed { by, .. } => Some(*by),
        other => other.vote().map(|vote| vote.leader_id.node_id),
    };
    match speaker.map(NodeId) {
        Some(speaker) if speaker != peer => Err(Refused(format!(
            "the request speaks for node {speaker} and came from {peer}"
        ))),
        _ => Ok(()),
    }
}

fn dead(error: impl Display) -> Refused {
    Refused(format!("consensus has died here: {error}"))
}

fn unwritten(error: impl Display) -> Refused {
    Refused(format!("could not record the sender's run: {error}"))
}
