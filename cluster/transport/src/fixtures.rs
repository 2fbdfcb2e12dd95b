//! The tests of this crate share these fixtures.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId, Role};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use crate::{
    CallError, ClusterAuthority, Lane, Link, NodeCredential, QuicLink, QuicSettings, Target,
};

pub const DEADLINE: Duration = Duration::from_secs(5);
pub const HOUR: Millis = Millis::from_secs(3_600);
pub const CLUSTER: ClusterId = ClusterId([1; 16]);
pub const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

pub fn authority() -> ClusterAuthority {
    ClusterAuthority::create(CLUSTER, wall_clock()).unwrap()
}

pub fn other_cluster() -> ClusterAuthority {
    ClusterAuthority::create(ClusterId([2; 16]), wall_clock()).unwrap()
}

pub fn issue(authority: &ClusterAuthority, node: u64, role: Role) -> NodeCredential {
    let issued = authority.issue(NodeId(node), role, HOUR, wall_clock());
    issued.unwrap()
}

pub fn bind(credential: &NodeCredential) -> Arc<QuicLink> {
    QuicLink::bind(ANY_PORT, credential, QuicSettings::default()).unwrap()
}

/// Returns a runtime for one node. Shutting it down kills the node.
pub fn own_runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
}

pub async fn ask<L: Link + ?Sized>(
    from: &Arc<L>,
    to: Target,
    lane: Lane,
    request: &'static str,
) -> Result<Bytes, CallError> {
    from.call(to, lane, request.into(), DEADLINE).await
}

/// Calls on the client lane.
pub async fn hello<L: Link + ?Sized>(from: &Arc<L>, to: Target) -> Result<Bytes, CallError> {
    ask(from, to, Lane::Client, "hello").await
}

pub async fn until(what: &str, fact: impl Fn() -> bool) {
    let polling = async {
        while !fact() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(2 * DEADLINE, polling).await.expect(what);
}
