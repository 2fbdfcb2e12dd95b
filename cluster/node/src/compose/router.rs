//! Routes incoming messages to the node's components.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use riftmesh_base::{BlobHash, Role, Term};
use riftmesh_membership::Membership;
use riftmesh_raft::RaftNode;
use riftmesh_transport::link::{BoxFuture, Handler, JoinHandler, Lane, Peer, Refused};
use tokio::io::AsyncReadExt;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::files::BlobAccess;
use crate::monitoring::inspector::Inspector;
use crate::peers::client::{Caller, LocalService};
use crate::peers::protocol::{BlobRight, Request, Response, call};
use crate::trust::{Issuer, RightsSource};
use crate::workload::Workload;

/// The leading bytes of a blob from which the workload tells whether it is public.
const START_BYTES: u64 = 32;

/// Answers client calls on a node that does not vote.
pub struct NonVoterService;

impl LocalService for NonVoterService {
    fn handle(&self, _caller: Caller, _request: Request) -> BoxFuture<'_, Response> {
        let (hint, term) = (None, Term(0));
        Box::pin(std::future::ready(Response::NotLeader { hint, term }))
    }
}

pub struct NodeHandler {
    pub raft: Option<RaftNode>,
    pub service: Arc<dyn LocalService>,
    pub inspector: Arc<Inspector>,
    pub membership: Membership,
    pub blobs: Arc<BlobAccess>,
    pub rights: RightsSource,
    pub workload: Arc<dyn Workload>,
    /// Handles join requests, if this node holds the certificate authority.
    pub issuer: Option<Arc<Issuer>>,
    /// The runtime for client requests. They can be slow, and arrive on the threads that carry heartbeats and gossip.
    pub work: Handle,
}

impl NodeHandler {
    /// The one check that keeps tenants' files and the archive from the workers that may not have them.
    async fn may_fetch(&self, from: Peer, hash: BlobHash) -> anyhow::Result<bool> {
        if from.role == Role::Voter || self.inspector.restarts.offers(hash) {
            return Ok(true);
        }
        let right = self.rights.blob_right(from.node, hash).await?;
        match (right, self.blobs.local(&hash)) {
            (BlobRight::Open | BlobRight::Entrusted, _) => Ok(true),
            (BlobRight::Unnamed, Some(path)) => {
                let (file, mut start) = (tokio::fs::File::open(path).await?, Vec::new());
                file.take(START_BYTES).read_to_end(&mut start).await?;
                Ok(self.workload.is_public(&start))
            }
            (BlobRight::Unnamed, None) | (BlobRight::Refused, _) => Ok(false),
        }
    }

    async fn answer(&self, from: Peer, request: Bytes) -> Result<Bytes, Refused> {
        let (service, inspector) = (Arc::clone(&self.service), Arc::clone(&self.inspector));
        let respond = async move {
            let answer = call::answer(&request, |request| match request {
                Request::Inspect(what) => inspector.answer(from.role, what).boxed(),
                request => service.handle(Caller::Peer(from), request),
            });
            answer.await
        };
        // The `JoinSet` aborts the tokio task if the call is dropped.
        let mut answering = JoinSet::new();
        answering.spawn_on(respond, &self.work);
        match answering.join_next().await {
            Some(Ok(answer)) => answer,
            Some(Err(_)) | None => Err(Refused("this node is stopping".to_owned())),
        }
    }
}

impl Handler for NodeHandler {
    fn call(
        &self,
        from: Peer,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        // Each lane has its own box, because Raft's future is large and a waiting worker keeps its own for seconds.
        match (lane, &self.raft) {
            (Lane::Mesh, _) => Box::pin(self.membership.handle_call(from, request)),
            (Lane::Raft, Some(raft)) => Box::pin(raft.handle(from.node, request)),
            (Lane::Raft, None) => {
                Box::pin(async { Err(Refused("this node does not vote".to_owned())) })
            }
            (Lane::Client | Lane::Inspect | Lane::Poll, _) => Box::pin(self.answer(from, request)),
        }
    }

    fn datagram(&self, from: Peer, payload: Bytes) {
        self.membership.handle_datagram(from, payload);
    }

    fn permit_blob(&self, from: Peer, hash: BlobHash) -> BoxFuture<'_, Result<(), Refused>> {
        Box::pin(async move {
            Err(Refused(match self.may_fetch(from, hash).await {
                Ok(true) => return Ok(()),
                Ok(false) => format!("no blob {hash} here that {} may have", from.node),
                Err(error) => format!("cannot check the right to a blob: {error:#}"),
            }))
        })
    }

    fn blob(&self, _from: Peer, hash: BlobHash) -> Option<PathBuf> {
        self.blobs.local(&hash)
    }

    fn join_handler(&self) -> Option<&dyn JoinHandler> {
        Some(self.issuer.as_deref()?)
    }
}
