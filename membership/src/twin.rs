//! Detects a twin: another process with this node's id, started from a copy of its data directory.
//!
//! Gossip cannot distinguish a twin from stale or forged updates, but only a twin has a certificate with this node's
//! id. A node that learns of another generation of itself therefore calls that generation's address and identifies its
//! own process.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use riftmesh_base::{decode, encode};
use riftmesh_transport::{Lane, Refused, SharedLink, Target};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::identity::NodeIdentity;
use crate::message::MeshRequest;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// One of several processes with the same node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Twin {
    /// The generation at startup, which is higher for a process that started later.
    pub began: u64,
    /// A random number chosen at startup.
    pub drawn: u64,
    /// The advertised address of the process.
    pub address: SocketAddr,
}

impl Twin {
    pub fn is_later_than(&self, other: &Self) -> bool {
        (self.began, self.drawn) > (other.began, other.drawn)
    }
}

/// This process and the most recently detected twin.
#[derive(Debug)]
pub(crate) struct Twins {
    pub(crate) own: Twin,
    pub(crate) met: watch::Sender<Option<Twin>>,
}

impl Twins {
    pub(crate) fn new(identity: NodeIdentity) -> Self {
        let own = Twin {
            began: identity.generation,
            drawn: rand::rng().random(),
            address: identity.address,
        };
        let met = watch::Sender::new(None);
        Self { own, met }
    }

    /// Records a twin unless it is this process, which can reach itself at an address that it does not recognise.
    fn meet(&self, other: Twin) {
        if other.drawn != self.own.drawn {
            self.met.send_replace(Some(other));
        }
    }

    pub(crate) async fn ask(&self, link: &SharedLink, address: SocketAddr) {
        if let Some(other) = ask(link, address, Some(self.own)).await {
            self.meet(other);
        }
    }

    /// Answers a call that came with this node's own certificate.
    pub(crate) fn answer(&self, request: &[u8]) -> Result<Bytes, Refused> {
        let Ok(MeshRequest::Twin(caller)) = decode(request) else {
            return Err(Refused("a node does not call itself".to_owned()));
        };
        if let Some(caller) = caller {
            self.meet(caller);
        }
        Ok(encode(&self.own).into())
    }
}

async fn ask(link: &SharedLink, address: SocketAddr, own: Option<Twin>) -> Option<Twin> {
    let request = encode(&MeshRequest::Twin(own));
    let target = Target::any_node_at(address);
    let call = link.call_repeatable(target, Lane::Mesh, request.into(), ANSWER_WITHIN);
    let answer = call.await;
    let answer = answer
        .inspect_err(|error| tracing::debug!(%error, "found no other process with this node's id"));
    decode(&answer.ok()?).ok()
}

/// Returns the process at `address` if it has this node's id. That process does not record the caller as a twin.
pub async fn twin_at(link: &SharedLink, address: SocketAddr) -> Option<Twin> {
    ask(link, address, None).await
}
