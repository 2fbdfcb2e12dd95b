//! The measurements that voters ask every node for. Gossip cannot carry them: a clock must be read when it is asked.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::time::wall_clock;
use riftmesh_base::{Millis, Role};
use riftmesh_httpd::certificate_files::ChainValidity;
use riftmesh_raft::RaftNode;
use riftmesh_transport::link::BoxFuture;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::files::BlobAccess;
use crate::peers::client::{Caller, LocalService, NodeClient};
use crate::peers::gossip::MeshMember;
use crate::peers::protocol::{Request, Response, Vitals};
use crate::runtime::disk::DiskSpace;
use crate::trust::CertificateKeeper;

/// The empty file in a voter's data directory that exists from telling of a lost quorum until telling of its return.
pub const OUTAGE_FILE: &str = "outage-told";
/// The deadline of a request, and so the largest error of a measured clock offset.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
pub struct VitalsReading {
    /// The lead of the node's clock over this voter's.
    pub clock_ahead_ms: i64,
    pub vitals: Vitals,
    /// The validity of its `--api-cert`, if it has one.
    pub api_certificate: Option<ChainValidity>,
}

/// Asks a member. Returns `None` if it does not answer.
pub async fn ask(client: &NodeClient, member: &MeshMember) -> Option<VitalsReading> {
    let response = client.ask_one(member.target(), &Request::Vitals, TIMEOUT);
    let Response::Vitals(vitals) = response.await? else {
        return None;
    };
    Some(VitalsReading {
        clock_ahead_ms: vitals.date.0.wrapping_sub(wall_clock().0).cast_signed(),
        vitals,
        api_certificate: None,
    })
}

/// Answers a voter's [`Request::Vitals`] and [`Request::ApiCertificate`] on any node, and passes other requests on.
pub(crate) struct VitalsService {
    pub inner: Arc<dyn LocalService>,
    pub dir: PathBuf,
    pub blobs: Arc<BlobAccess>,
    pub raft: Option<RaftNode>,
    pub keeper: Arc<CertificateKeeper>,
    /// One permit, so that a hung disk blocks one thread and not one per request.
    pub disk: Arc<Semaphore>,
}

impl VitalsService {
    async fn measure(&self) -> anyhow::Result<Vitals> {
        let permit =
            tokio::time::timeout(TIMEOUT, Arc::clone(&self.disk).acquire_owned()).await??;
        let dir = self.dir.clone();
        let measured = spawn_blocking(move || {
            let _permit = permit;
            (DiskSpace::of(&dir), dir.join(OUTAGE_FILE).exists())
        });
        let ((disk, reported_outage), raft) = (measured.await?, self.raft.as_ref());
        Ok(Vitals {
            date: wall_clock(),
            certificate: self.keeper.expires().borrow().certificate,
            disk_free_mib: disk.map(|disk| disk.free >> 20),
            disk_mib: disk.map(|disk| disk.total >> 20),
            sync_median: raft.map(|raft| Millis(raft.status().sync_p50_micros / 1_000)),
            has_quorum: raft.is_some_and(has_quorum),
            reported_outage,
            cannot_list_blobs: self.blobs.cannot_list(),
        })
    }
}

/// True if a quorum has lately confirmed this voter's state. Hearing from a leader is not enough, because a leader
/// without a quorum still sends heartbeats.
pub fn has_quorum(raft: &RaftNode) -> bool {
    /// Long enough to span an election.
    const STALENESS_MAX: Millis = Millis::from_secs(5);
    raft.staleness().is_some_and(|age| age <= STALENESS_MAX)
}

impl LocalService for VitalsService {
    fn handle(&self, caller: Caller, request: Request) -> BoxFuture<'_, Response> {
        let is_worker = matches!(&caller, Caller::Peer(peer) if peer.role != Role::Voter);
        if !is_worker && request == Request::ApiCertificate {
            return Box::pin(async { Response::ApiCertificate(self.keeper.api_certificate()) });
        }
        if is_worker || request != Request::Vitals {
            return self.inner.handle(caller, request);
        }
        Box::pin(async {
            match self.measure().await {
                Ok(vitals) => Response::Vitals(vitals),
                Err(_) => Response::overloaded(TIMEOUT),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_base::{decode, encode};

    use super::*;

    #[test]
    fn golden_bytes() {
        let vitals = Vitals {
            date: Millis(2),
            certificate: Millis(3),
            disk_free_mib: Some(4),
            sync_median: Some(Millis(5)),
            has_quorum: true,
            reported_outage: false,
            disk_mib: None,
            cannot_list_blobs: false,
        };
        let bytes = [2, 3, 1, 4, 1, 5, 1, 0];
        assert_eq!(encode(&vitals), bytes);
        for at in 0..bytes.len() {
            assert!(decode::<Vitals>(&bytes[..at]).is_err());
            let mut flipped = bytes;
            flipped[at] ^= 0xff;
            assert_ne!(decode::<Vitals>(&flipped).ok().as_ref(), Some(&vitals));
        }
    }
}
