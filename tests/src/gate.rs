//! Simulates a paused machine by holding a voter's calls at a gate. While the gate is closed, requests and responses
//! wait in both directions. They are delayed, not lost.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::{BlobHash, NodeId};
use riftmesh_transport::BlobFetch;
use riftmesh_transport::{
    Attachment, BoxFuture, CallError, Handler, Lane, Link, MemoryLink, Peer, Refused, Target,
};
use tokio::sync::watch;
use tokio::time::timeout;

/// Holds calls while it is closed. Clones share the same state.
#[derive(Clone)]
pub struct Gate(Arc<watch::Sender<bool>>);

impl Default for Gate {
    /// Returns an open gate.
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(true)))
    }
}

impl Gate {
    pub fn set_open(&self, open: bool) {
        self.0.send_replace(open);
    }

    pub async fn pass(&self) {
        // The sender lives in `self`, so waiting cannot fail.
        self.0.subscribe().wait_for(|open| *open).await.ok();
    }
}

pub struct GatedLink {
    pub link: Arc<MemoryLink>,
    pub gate: Gate,
}

/// Holds incoming calls and their responses at the gate.
struct GatedHandler {
    handler: Arc<dyn Handler>,
    gate: Gate,
}

impl Handler for GatedHandler {
    fn call(
        &self,
        from: Peer,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        Box::pin(async move {
            self.gate.pass().await;
            let reply = self.handler.call(from, lane, request).await;
            self.gate.pass().await;
            reply
        })
    }

    fn datagram(&self, from: Peer, payload: Bytes) {
        self.handler.datagram(from, payload);
    }

    fn permit_blob(&self, from: Peer, hash: BlobHash) -> BoxFuture<'_, Result<(), Refused>> {
        self.handler.permit_blob(from, hash)
    }

    fn blob(&self, from: Peer, hash: BlobHash) -> Option<PathBuf> {
        self.handler.blob(from, hash)
    }
}

impl Link for GatedLink {
    fn serve(&self, handler: Arc<dyn Handler>) {
        let gate = self.gate.clone();
        self.link.serve(Arc::new(GatedHandler { handler, gate }));
    }

    fn call(
        &self,
        to: Target,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            self.gate.pass().await;
            let reply = self.link.call(to, lane, request, deadline).await;
            self.gate.pass().await;
            reply
        })
    }

    fn datagram(&self, to: Target, payload: Bytes) -> BoxFuture<'_, Result<(), CallError>> {
        self.link.datagram(to, payload)
    }

    fn fetch<'a>(
        &'a self,
        from: Target,
        fetch: BlobFetch<'a>,
    ) -> BoxFuture<'a, Result<u64, CallError>> {
        self.link.fetch(from, fetch)
    }

    fn identify(&self, at: Target, deadline: Duration) -> BoxFuture<'_, Result<NodeId, CallError>> {
        self.link.identify(at, deadline)
    }

    fn prepare(
        &self,
        to: Target,
        lane: Lane,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), CallError>> {
        self.link.prepare(to, lane, deadline)
    }

    fn set_addresses(&self, node: NodeId, addresses: Vec<SocketAddr>) {
        self.link.set_addresses(node, addresses);
    }

    fn port_refused(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // A paused machine cannot probe ports.
            let open = timeout(within, self.gate.pass()).await;
            open.is_ok() && self.link.port_refused(of, within).await
        })
    }

    fn closed_port_reported(&self, of: Target, within: Duration) -> BoxFuture<'_, bool> {
        self.link.closed_port_reported(of, within)
    }

    fn attach(
        &self,
        relay: SocketAddr,
        within: Duration,
    ) -> BoxFuture<'_, Result<Attachment, CallError>> {
        self.link.attach(relay, within)
    }

    fn local_address(&self) -> SocketAddr {
        self.link.local_address()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.link.close()
    }
}
