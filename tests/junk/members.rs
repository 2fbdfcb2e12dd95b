//! Runs mesh members in this process, in real time and over QUIC on loopback. Each has its own runtime, so that the
//! sender of the junk does not hold it up.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use riftmesh_base::time::wall_clock;
use riftmesh_base::{ClusterId, Millis, NodeId, Role};
use riftmesh_membership::{
    Generations, Membership, MembershipSettings, MembershipView, NodeMetadata, NodeState,
};
use riftmesh_transport::{
    BoxFuture, ClusterAuthority, CredentialError, Handler, Lane, Link, NodeCredential, Peer,
    QuicLink, QuicSettings, Refused, SharedLink,
};
use tokio::runtime::Runtime;
use tokio::time::timeout;

const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

struct LiveMember {
    link: Arc<QuicLink>,
    membership: Membership,
    handler: Arc<MeshHandler>,
    /// `None` only during `drop`.
    runtime: Option<Runtime>,
}

impl Drop for LiveMember {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub struct LiveMembers {
    authority: ClusterAuthority,
    members: BTreeMap<NodeId, LiveMember>,
}

/// Passes incoming calls and datagrams to the membership.
#[derive(Default)]
struct MeshHandler {
    membership: OnceLock<Membership>,
    calls: AtomicU64,
}

impl Handler for MeshHandler {
    fn call(
        &self,
        from: Peer,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            match (lane, self.membership.get()) {
                (Lane::Mesh, Some(membership)) => membership.handle_call(from, request).await,
                _ => Err(Refused("nobody answers here".to_owned())),
            }
        })
    }

    fn datagram(&self, from: Peer, payload: Bytes) {
        if let Some(membership) = self.membership.get() {
            membership.handle_datagram(from, payload);
        }
    }
}

/// A generation counter without storage, for nodes that never restart.
struct NoRestarts;

impl Generations for NoRestarts {
    fn advance(&mut self, floor: u64) -> io::Result<u64> {
        Ok(floor.max(1))
    }
}

impl LiveMembers {
    /// Starts the nodes 1 to `count`.
    pub fn start(count: u64) -> Result<Self, Box<dyn Error>> {
        let mut all = Self {
            authority: ClusterAuthority::create(ClusterId([5; 16]), wall_clock())?,
            members: BTreeMap::new(),
        };
        for node in 1..=count {
            all.join(NodeId(node))?;
        }
        Ok(all)
    }

    fn join(&mut self, node: NodeId) -> Result<(), Box<dyn Error>> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let seeds = self.addresses();
        let (link, membership, handler) = {
            let _inside = runtime.enter();
            let address = (Ipv4Addr::LOCALHOST, 0).into();
            let link = QuicLink::bind(address, &self.credential(node)?, QuicSettings::default())?;
            let handler = Arc::new(MeshHandler::default());
            let membership = Membership::start(
                MembershipSettings::default(),
                Arc::clone(&link) as SharedLink,
                node,
                link.local_address(),
                NoRestarts,
                NodeMetadata {
                    name: format!("node-{}", node.0),
                    role: Role::Worker,
                    advertised: Vec::new(),
                },
                seeds,
            )?;
            // Cannot fail, because the cell was just created.
            handler.membership.set(membership.clone()).ok();
            link.serve(Arc::clone(&handler) as Arc<dyn Handler>);
            (link, membership, handler)
        };
        let member = LiveMember {
            link,
            membership,
            handler,
            runtime: Some(runtime),
        };
        self.members.insert(node, member);
        Ok(())
    }

    /// Waits until every member sees all others and has their metadata.
    pub async fn settle(&self) -> Result<(), Box<dyn Error>> {
        let knows = |view: &MembershipView, node| {
            view.get(node).is_some_and(|seen| {
                matches!(seen.state, NodeState::Alive | NodeState::Suspect)
                    && seen.metadata.is_some()
            })
        };
        for (observer, member) in &self.members {
            let mut views = member.membership.subscribe();
            let knows_all = views.wait_for(|view| self.nodes().all(|node| knows(view, node)));
            if !matches!(timeout(WAIT_TIMEOUT, knows_all).await, Ok(Ok(_))) {
                return Err(format!("{observer} does not see everybody").into());
            }
        }
        Ok(())
    }

    pub fn credential(&self, node: NodeId) -> Result<NodeCredential, CredentialError> {
        let lasting = Millis::from_secs(3_600);
        self.authority
            .issue(node, Role::Worker, lasting, wall_clock())
    }

    pub fn cluster(&self) -> ClusterId {
        self.authority.cluster()
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.keys().copied()
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        let members = self.members.values();
        members.map(|member| member.link.local_address()).collect()
    }

    pub fn views(&self) -> impl Iterator<Item = (NodeId, Arc<MembershipView>)> + '_ {
        let members = self.members.iter();
        members.map(|(node, member)| (*node, member.membership.view()))
    }

    pub fn calls(&self) -> u64 {
        let members = self.members.values();
        members
            .map(|member| member.handler.calls.load(Ordering::Relaxed))
            .sum()
    }

    pub fn refusals(&self) -> u64 {
        let counts = self.members.values().map(|member| member.link.refusals());
        counts.map(|counts| counts.values().sum::<u64>()).sum()
    }
}
